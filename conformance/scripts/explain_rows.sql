-- Each line of a plan has a row, and names a column by where it arises.
CREATE TABLE item (id int, kind text, price int);
CREATE TABLE sale (day int, item int, amount int);
CREATE TABLE part (k int, v text) PARTITION BY LIST (k);
CREATE TABLE part_one PARTITION OF part FOR VALUES IN (1);
CREATE TABLE part_two PARTITION OF part FOR VALUES IN (2);
\set verbose 'EXPLAIN (VERBOSE, COSTS OFF)'
\pset format unaligned
\pset tuples_only on
SET enable_mergejoin = off;
-- Sort keys that are not selected, and values that wait for the sort.
:verbose SELECT price * 2 FROM item LIMIT 3;
:verbose SELECT id, random() FROM item ORDER BY price LIMIT 3;
:verbose SELECT id, generate_series(1, price) * 2 FROM item;
:verbose SELECT max(price) - 1 FROM item GROUP BY lower(kind) HAVING min(id) > 0 ORDER BY count(*);
:verbose SELECT id, rank() OVER (ORDER BY price) FROM item;
:verbose SELECT kind FROM item LIMIT 1 FOR UPDATE;
:verbose SELECT kind FROM item ORDER BY kind COLLATE "POSIX";
:verbose SELECT id FROM item WHERE kind COLLATE "POSIX" < 'm' ORDER BY kind COLLATE "POSIX";
-- Subqueries in FROM.
:verbose SELECT * FROM (SELECT kind, sum(price) FROM item GROUP BY kind) s ORDER BY 2;
:verbose SELECT n + 1 FROM (SELECT kind, sum(price) AS n FROM item GROUP BY kind) s;
:verbose SELECT sum(n) FROM (SELECT price + 1 AS n FROM item LIMIT 5) s;
:verbose SELECT id FROM item UNION SELECT item FROM sale;
:verbose SELECT id FROM item EXCEPT SELECT item + 1 FROM sale;
:verbose SELECT n FROM (SELECT id, price AS n FROM item UNION ALL SELECT item, -amount FROM sale) s ORDER BY n;
:verbose SELECT amount, kind, day FROM sale LEFT JOIN item ON id = item;
:verbose SELECT upper(v) FROM part WHERE part IS NOT NULL ORDER BY k;
-- Subplans and their numbers.
:verbose WITH c AS MATERIALIZED (SELECT day FROM sale) SELECT (SELECT 1), day FROM c;
:verbose SELECT (SELECT amount FROM sale WHERE day = (SELECT id)) FROM item LIMIT 1;
:verbose SELECT (SELECT count(*) FROM item), * FROM (SELECT id, (SELECT 2) FROM item LIMIT 1) s;
:verbose SELECT * FROM (SELECT id FROM item UNION ALL SELECT day FROM sale) u WHERE id = (SELECT 1);
-- Changes.
:verbose UPDATE item SET (id, price) = (SELECT day, amount FROM sale WHERE item = id);
:verbose UPDATE item SET price = 0, kind = 'x' RETURNING id + 1;
:verbose DELETE FROM part WHERE v = '';
:verbose DELETE FROM part USING generate_series(1, 2) n WHERE length(v) = n;
:verbose INSERT INTO item VALUES (random(), 'a', 1) RETURNING id;
:verbose MERGE INTO item USING sale ON id = item WHEN MATCHED THEN UPDATE SET price = (SELECT amount)
  WHEN NOT MATCHED THEN INSERT VALUES (day);
INSERT INTO item VALUES (1, 'a', 1), (2, 'b', 2), (3, 'c', 3);
CREATE FUNCTION explained(statement text) RETURNS SETOF text LANGUAGE plpgsql AS $$
BEGIN RETURN QUERY EXECUTE 'EXPLAIN ANALYZE ' || statement; END $$;
SELECT * FROM explained('MERGE INTO item USING generate_series(1, 9) n ON id = n WHEN MATCHED AND n = 1 THEN DELETE
  WHEN MATCHED THEN UPDATE SET price = 0 WHEN NOT MATCHED AND n > 4 THEN INSERT VALUES (n)') line WHERE line ~ 'Tuples';
-- Transition tables.
CREATE FUNCTION report() RETURNS trigger LANGUAGE plpgsql AS $$
DECLARE line text;
BEGIN
  FOR line IN EXECUTE 'EXPLAIN (VERBOSE, COSTS OFF) SELECT amount FROM added WHERE day > 1' LOOP
    RAISE NOTICE '%', line;
  END LOOP;
  RAISE NOTICE '%', (SELECT array_agg((a, (SELECT sum(amount) FROM added b WHERE b.day <= a.day))) FROM added a);
  RETURN NULL;
END $$;
ALTER TABLE sale DROP item;
CREATE TRIGGER report AFTER INSERT ON sale REFERENCING NEW TABLE AS added EXECUTE FUNCTION report();
INSERT INTO sale VALUES (1, 10), (2, NULL), (3, 5);
INSERT INTO sale SELECT 1, 1 WHERE false;
-- RETURNING reads the second table of this name, and a dropped column gets a NULL.
EXPLAIN (VERBOSE, COSTS OFF) WITH gone AS (DELETE FROM sale RETURNING *) INSERT INTO sale SELECT * FROM gone;
