-- Up to format 7, VALUE had its domain's collation.
CREATE DOMAIN early AS text COLLATE "und-x-icu" CHECK (VALUE < 'b');
CREATE DOMAIN mixed AS text COLLATE "und-x-icu" CHECK (lower(VALUE) = 'é' COLLATE "C" OR VALUE < 'a' COLLATE "C");
CREATE TABLE word (w early, m mixed); INSERT INTO word VALUES ('á', 'É');

-- A domain over an array was joined to a string as text.
CREATE DOMAIN tags AS text[];
CREATE TABLE post (t tags CHECK (t || '!' <> '{}!')); INSERT INTO post VALUES ('{a,b}');
CREATE VIEW joined AS SELECT t || '{c}' AS after, 'x'::text || t AS before FROM post;

-- These domains were not hashed or ordered as their base types inside arrays and rows.
CREATE DOMAIN code AS char(4); CREATE DOMAIN vector AS oidvector; CREATE TYPE pair AS (c code, v vector);
CREATE TABLE spread (p pair PRIMARY KEY) PARTITION BY HASH (p);
CREATE TABLE spread_0 PARTITION OF spread FOR VALUES WITH (MODULUS 2, REMAINDER 0);
CREATE TABLE spread_1 PARTITION OF spread FOR VALUES WITH (MODULUS 2, REMAINDER 1);
INSERT INTO spread SELECT (c, v::oidvector)::pair FROM unnest('{a,b,c,d}'::text[]) c, unnest('{9,1 2,1 1 1}'::text[]) v;
CREATE TABLE coded (c code[]); CREATE INDEX ON coded USING hash (c); INSERT INTO coded VALUES ('{a}'), ('{b}');

-- These locales had the first revision of their orders.
CREATE COLLATION lithuanian (locale = 'lt_LT.UTF-8'); CREATE COLLATION khmer (locale = 'km_KH.UTF-8');
CREATE TABLE zodis (w text COLLATE lithuanian PRIMARY KEY CHECK (w <= 'avis')); INSERT INTO zodis VALUES ('ąsa'), ('avis');
CREATE DATABASE lietuva TEMPLATE template0 LOCALE 'lt_LT.UTF-8';
