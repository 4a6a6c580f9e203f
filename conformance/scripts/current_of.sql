-- UPDATE and DELETE of the row that a cursor stands on.
\set VERBOSITY terse
CREATE TABLE t (a int PRIMARY KEY, b text);
CREATE TABLE child (c int) INHERITS (t);
INSERT INTO t SELECT generate_series(1, 4), 'parent';
INSERT INTO child SELECT generate_series(5, 6), 'child';
BEGIN;
\set ON_ERROR_ROLLBACK on
DECLARE k CURSOR FOR SELECT a FROM t;
DELETE FROM t WHERE CURRENT OF k;
FETCH k;
UPDATE t SET b = b || '!' WHERE CURRENT OF k RETURNING *;
UPDATE t SET a = -a WHERE CURRENT OF k RETURNING *;
MOVE 4 k;
DELETE FROM t WHERE CURRENT OF k RETURNING *;
DELETE FROM t WHERE CURRENT OF k RETURNING *;
MOVE BACKWARD 2 k;
UPDATE t SET b = v.x FROM (VALUES ('back')) v(x) WHERE CURRENT OF k RETURNING a, b;
FETCH LAST k;
UPDATE t SET b = 'last' WHERE CURRENT OF k RETURNING *;
DECLARE s SCROLL CURSOR FOR SELECT b FROM ONLY t;
MOVE ALL s;
MOVE ABSOLUTE 2 s;
UPDATE ONLY t SET b = 'scrolled' WHERE CURRENT OF s RETURNING *;
EXPLAIN (COSTS OFF) DELETE FROM ONLY t WHERE CURRENT OF s;
DECLARE sorted CURSOR FOR SELECT * FROM t ORDER BY b;
DECLARE locked CURSOR FOR SELECT * FROM t ORDER BY b FOR UPDATE;
MOVE sorted;
MOVE 2 locked;
DELETE FROM t WHERE CURRENT OF sorted;
DELETE FROM t WHERE CURRENT OF locked RETURNING *;
DELETE FROM t WHERE CURRENT OF missing;
COMMIT;
-- Through an index alone, whose entries lead to pruned chains; by a variable; without the privilege to read.
VACUUM t;
SET enable_seqscan = off;
SET enable_bitmapscan = off;
DO $$ DECLARE k refcursor; n int; BEGIN
    OPEN k FOR SELECT a FROM ONLY t ORDER BY a;
    LOOP
        FETCH k INTO n;
        EXIT WHEN NOT found;
        UPDATE ONLY t SET b = b || n WHERE CURRENT OF k;
    END LOOP;
END $$;
CREATE ROLE remover;
GRANT DELETE ON t TO remover;
BEGIN;
DECLARE k CURSOR FOR SELECT FROM t WHERE a = 2;
MOVE k;
SET LOCAL ROLE remover;
DELETE FROM t WHERE CURRENT OF k;
COMMIT;
TABLE t ORDER BY a;
-- A locking cursor leaves out what its own transaction has changed since.
BEGIN;
DECLARE k CURSOR FOR SELECT a FROM t WHERE a > 0 FOR UPDATE;
UPDATE t SET a = 5 WHERE a = 3;
FETCH ALL k;
COMMIT;
