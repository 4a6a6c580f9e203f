-- Statements that differ in their values only are planned once; nobody may notice.
CREATE TABLE t (a int NOT NULL, b varchar(3), d date);
INSERT INTO t (a, b, d) VALUES (1, 'one', '2020-01-02');
INSERT INTO t (a, b, d) VALUES (2, 'two', '2020-03-04');
INSERT INTO t (a, b, d) VALUES (3, 'three', '2020-05-06');
INSERT INTO t (a, b, d) VALUES (3, 'x', 'never');
INSERT INTO t (a, b, d) VALUES (3, 'x', '2020-05-06');
INSERT INTO t (a, b, d) VALUES ('4', 'x', '2020-05-06');
INSERT INTO t (a, b, d) VALUES ('five', 'x', '2020-05-06');
INSERT INTO t (a, b, d) VALUES ('5', 'y', '2021-05-06');
SELECT a FROM t WHERE a = 1;
SELECT a FROM t WHERE a = 2;
SELECT a FROM t WHERE a = 3000000000;
SELECT a FROM t WHERE a = 2.0;
SELECT a FROM t WHERE a = 2.5;
SELECT a FROM t WHERE a = '2';
SELECT a FROM t WHERE a = '3';
SELECT a FROM t WHERE a = 'three';
SELECT a FROM t WHERE d > '2020-03-01' ORDER BY a LIMIT 1;
SELECT a FROM t WHERE d > '2020-05-01' ORDER BY a LIMIT 1;
SELECT a FROM t WHERE d > '2020-05-01' ORDER BY a LIMIT 2;
SET datestyle = 'German, DMY';
SELECT a, d FROM t WHERE d > '01.05.2020' ORDER BY a LIMIT 2;
SELECT a, d FROM t WHERE d > '03.01.2020' ORDER BY a LIMIT 2;
SET datestyle = 'ISO, MDY';
SELECT a, d FROM t WHERE d > '01.05.2020' ORDER BY a LIMIT 2;
SELECT a, d FROM t WHERE d > '03.01.2020' ORDER BY a LIMIT 2;
UPDATE t SET a = a + 10 WHERE a = 1;
UPDATE t SET a = a + -10 WHERE a = 11;
UPDATE t SET a = a - 1 WHERE a = 1;
UPDATE t SET a = a - 2 WHERE a = 0;
UPDATE t SET a = a * 2000000000 WHERE a = 2;
UPDATE t SET a = a * 3000000000 WHERE a = 3;
SELECT * FROM t WHERE a < 4 ORDER BY a;
BEGIN;
SELECT count(*) FROM t WHERE a = 3;
SELECT count(*) FROM t WHERE a = 7 / 0;
SELECT count(*) FROM t WHERE a = 4;
ROLLBACK;
CREATE SCHEMA other;
CREATE TABLE other.t (a text);
INSERT INTO other.t VALUES ('2');
SET search_path = other;
SELECT a FROM t WHERE a = '2';
SELECT a FROM t WHERE a = 2;
SET search_path = public;
SELECT a FROM t WHERE a = '2';
SELECT a FROM t WHERE a = 2;
DROP TABLE t;
SELECT a FROM t WHERE a = 2;
CREATE TABLE t (a text);
INSERT INTO t VALUES ('2');
SELECT a FROM t WHERE a = 2;
SELECT a FROM t WHERE a = '2';
SELECT 1 FROM t WHERE a = '2' GROUP BY a;
SELECT 2 FROM t WHERE a = '2' GROUP BY a;
SELECT a, 'x' FROM t WHERE a = '2' ORDER BY 1;
SELECT a, 'y' FROM t WHERE a = '2' ORDER BY 2;
-- A constant that names the present is read again.
CREATE FUNCTION is_now() RETURNS boolean LANGUAGE sql AS $$ SELECT timestamptz 'now' = now() FROM t $$;
SELECT 'SELECT timestamptz ''now'' = now(), is_now()' FROM generate_series(1, 4) \gexec
-- The fields of an interval say what a number means.
CREATE TABLE spans (days interval day, minutes interval minute to second);
SELECT format('INSERT INTO spans VALUES (%L, %L)', n, '1:' || n) FROM generate_series(1, 4) n \gexec
TABLE spans;
-- The least integer is one, lifted or not.
SELECT pg_typeof(-2147483648), pg_typeof(-2147483649), to_hex(-2147483648);
