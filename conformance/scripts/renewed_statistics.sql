-- A session plans by the newest statistics, also when ANALYZE has found the table's size unchanged.
CREATE TABLE renewed (a int) WITH (autovacuum_enabled = off);
INSERT INTO renewed SELECT g % 4 FROM generate_series(1, 100) g;
CREATE FUNCTION expected_rows(query text) RETURNS int LANGUAGE plpgsql AS $$
DECLARE plan json;
BEGIN
  EXECUTE 'EXPLAIN (FORMAT JSON) ' || query INTO plan;
  RETURN plan -> 0 -> 'Plan' ->> 'Plan Rows';
END $$;
ANALYZE renewed;
SELECT expected_rows('SELECT * FROM renewed WHERE a = 1');
UPDATE renewed SET a = 1 WHERE a = 2;
ANALYZE renewed;
SELECT expected_rows('SELECT * FROM renewed WHERE a = 1');
DROP TABLE renewed;
DROP FUNCTION expected_rows;
