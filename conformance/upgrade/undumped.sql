-- Up to format 7, a dump lost these options and orders, and version 18 could not restore these parameters.
CREATE ROLE payroll; CREATE ROLE boss SUPERUSER; CREATE ROLE helpdesk; CREATE ROLE clerk NOINHERIT;
GRANT payroll TO helpdesk WITH INHERIT FALSE; GRANT boss TO helpdesk WITH INHERIT FALSE, SET FALSE;
GRANT payroll TO clerk WITH INHERIT TRUE;
CREATE TABLE log (k int) PARTITION BY LIST (k) WITH (fillfactor = 70);
CREATE TABLE log_rest PARTITION OF log DEFAULT; INSERT INTO log VALUES (1), (2);
CREATE COLLATION rds (locale = 'en_US.UTF-8', version = 'glibc-2.26');
CREATE DATABASE moved TEMPLATE template0 LOCALE 'en_US.UTF-8' COLLATION_VERSION 'glibc-2.26';

\c moved
CREATE COLLATION newer (locale = 'en_US.UTF-8', version = 'glibc-2.28');

-- These stems are not those of PostgreSQL.
CREATE TABLE article (words tsvector);
INSERT INTO article VALUES (to_tsvector('french', 'thaïlandaise') || to_tsvector('english', 'added'));
