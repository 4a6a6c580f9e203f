CREATE EXTENSION hstore;
CREATE EXTENSION ltree;
CREATE EXTENSION vector;
CREATE TYPE mood AS ENUM ('sad', 'glad');
CREATE TABLE t (a int PRIMARY KEY, b text, c numeric[], d jsonb);
CREATE TABLE u (LIKE t);
INSERT INTO t VALUES (1, E'tab\t"é", ''line\n\\.', '{1.5,NULL}', '{"k": [1]}'), (2, '', NULL, 'null');
ALTER ROLE postgres SET statement_timeout = '60s';
