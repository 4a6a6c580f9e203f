-- Casts without a function give values of the new type wherever they happen, so that these can be stored and read.
CREATE TABLE t (o oid, r regclass);
CREATE DOMAIN whole AS int;
CREATE FUNCTION inlined(int) RETURNS oid LANGUAGE sql AS 'SELECT $1';
CREATE FUNCTION pair(whole, OUT oid, OUT regclass) LANGUAGE sql AS 'SELECT 0; SELECT $1, 1259 ORDER BY 2';
CREATE FUNCTION atomic_body(int) RETURNS regclass RETURN $1;
INSERT INTO t VALUES (inlined(3), atomic_body(1247));
INSERT INTO t SELECT * FROM pair(4);
INSERT INTO t SELECT g::whole, g::whole FROM generate_series(1249, 1249) g;
SELECT * FROM t ORDER BY o;
CREATE CAST (int8 AS time) WITHOUT FUNCTION;
CREATE TABLE u AS SELECT 1000000::int8 AS a, 0 AS n;
ALTER TABLE u ALTER a TYPE time USING a::time;
UPDATE u SET n = 1 RETURNING *;
