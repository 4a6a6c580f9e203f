-- An aggregate's arguments and FILTER are computed once for each row, however many grouping sets take the row in.
\pset format unaligned
\pset tuples_only
CREATE SEQUENCE tickets;
SELECT shop, sum(nextval('tickets')) FROM (VALUES (1), (2)) s (shop) GROUP BY ROLLUP (shop) ORDER BY shop;
CREATE TABLE sales AS SELECT i AS id, i % 2 AS shop FROM generate_series(1, 3000) i;
-- Rows that fail the filter compute no argument.
SELECT shop, count(*) FILTER (WHERE nextval('tickets') % 2 = 0), sum(1 / shop + random()::int * 0) FILTER (WHERE shop > 0)
FROM sales GROUP BY CUBE (shop) ORDER BY shop;
SELECT currval('tickets');
-- Sorted input, sort keys and subqueries.
SELECT id, array_agg(id ORDER BY -nextval('tickets')) FROM sales WHERE id < 4 GROUP BY ROLLUP (id) ORDER BY id;
SELECT id, sum(DISTINCT (SELECT nextval('tickets') + id)) FROM sales WHERE id < 4 GROUP BY ROLLUP (id) ORDER BY id;
CREATE FUNCTION told(n int) RETURNS int STABLE LANGUAGE plpgsql AS $$BEGIN RAISE NOTICE 'row %', n; RETURN n; END$$;
SELECT sum(told(id)) FROM sales WHERE id < 3 GROUP BY GROUPING SETS ((), ());
-- Groups that wait in files, and plans that are offered to the other executor.
-- PostgreSQL computes the inputs of such groups again, so it keeps its memory.
DO $$ BEGIN IF current_setting('redoubt.executor', true) IS NOT NULL THEN SET work_mem = 64; END IF; END $$;
SET redoubt.datafusion_above_cost = 0;
SELECT count(DISTINCT total) FROM (
    SELECT sum(part) AS total FROM (
        SELECT grouping(id, shop) AS mask, sum((random() * 1e6)::int) FILTER (WHERE random() < 0.5) AS part FROM sales GROUP BY CUBE (id, shop)
    ) groups GROUP BY mask) sets;
WITH drawn AS (SELECT shop, (random() * 1e6)::int AS n FROM sales)
SELECT sum(part) = 2 * max(part) FROM (SELECT sum(n) AS part FROM drawn GROUP BY ROLLUP (shop)) groups;
-- A column may be called so.
select grouping from (select 1 as grouping) t group by grouping;
