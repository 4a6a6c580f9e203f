-- start: --postgres-version 18
-- Where the planner's rewrites have to stop.
\pset format unaligned
\pset tuples_only
CREATE TABLE few AS SELECT i AS id, i AS n FROM generate_series(1, 2) i;
CREATE TABLE many AS SELECT i AS id, i % 10 AS n FROM generate_series(1, 4000) i;
CREATE INDEX ON many (id);
ANALYZE few, many;
-- A join's condition does not divide by what a branch of the union leaves out.
SELECT u.* FROM few JOIN (SELECT many.* FROM many JOIN few ON few.id = many.n UNION ALL SELECT * FROM many WHERE n > 0) u
    ON u.id = few.id + 9 AND 10 / u.n > few.n;
-- The field of a row is NULL in a grouping set without that row.
SELECT (ROW(id, n)::few).n FROM few GROUP BY ROLLUP (ROW(id, n)::few) ORDER BY 1;
-- Nested outer joins that each read a computed column twice do not double the work at every level.
CREATE SEQUENCE calls;
CREATE FUNCTION counted(n int) RETURNS int LANGUAGE plpgsql STABLE COST 1 AS $$ BEGIN PERFORM nextval('calls'); RETURN n; END $$;
DO $$
DECLARE
    query text := 'SELECT id, counted(n) AS n FROM few';
BEGIN
    FOR level IN 1..10 LOOP
        query := format('SELECT id, coalesce(s.n, 0) + coalesce(s.n, 1) AS n FROM few LEFT JOIN (%s) s USING (id)', query);
    END LOOP;
    EXECUTE 'CREATE VIEW nested AS ' || query;
END $$;
TABLE nested ORDER BY 1;
SELECT currval('calls') < 200;
