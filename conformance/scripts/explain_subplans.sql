-- EXPLAIN shows every subquery, whichever part of a node calls it.
\pset format unaligned
\pset tuples_only
CREATE TABLE t (a int PRIMARY KEY, b int);
CREATE TABLE asked (n int);
CREATE VIEW v AS SELECT * FROM t WHERE b < (SELECT max(n) FROM asked WHERE n > a) WITH CHECK OPTION;
CREATE FUNCTION subplans(query text, OUT plan jsonb) LANGUAGE plpgsql AS $$
BEGIN
    EXECUTE 'EXPLAIN (FORMAT json) ' || query INTO plan;
    plan := jsonb_path_query_array(plan, 'strict $.** ? (exists (@."Subplan Name"))."Parent Relationship"');
END $$;
SET enable_indexscan = off;
EXPLAIN (COSTS off) SELECT * FROM t WHERE a = (SELECT 1);
EXPLAIN (COSTS off) SELECT * FROM t WHERE ctid = (SELECT tid '(0,1)');
SELECT subplans('INSERT INTO v VALUES (1, 2)');
SELECT subplans('MERGE INTO t USING (SELECT 1 k) s ON a = k
    WHEN MATCHED AND b > (SELECT min(n) FROM asked) THEN UPDATE SET b = (SELECT n FROM asked WHERE n = a)
    WHEN NOT MATCHED THEN INSERT VALUES ((SELECT max(n) FROM asked))');
SELECT subplans('SELECT sum(a) OVER (ROWS (SELECT 1) PRECEDING) FROM t');
SELECT subplans('SELECT percentile_disc((SELECT 0.5)) WITHIN GROUP (ORDER BY a) FROM t');
SELECT subplans('SELECT (SELECT 1) IN (SELECT n FROM asked WHERE n > a) FROM t');
