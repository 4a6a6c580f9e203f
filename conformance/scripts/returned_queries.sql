-- RETURN QUERY EXECUTE returns the rows of every statement in its text.
CREATE TABLE t (n int);
CREATE FUNCTION all_of(q text) RETURNS SETOF int LANGUAGE plpgsql AS $$
DECLARE n int;
BEGIN
    RETURN QUERY EXECUTE q USING 7;
    GET DIAGNOSTICS n = ROW_COUNT;
    RAISE NOTICE '% rows, found %', n, FOUND;
END $$;
SELECT all_of('SELECT 1; VALUES (2), ($1)');
SELECT all_of('SELECT 1; TABLE t');
SELECT all_of('INSERT INTO t VALUES ($1) RETURNING -n; TABLE t');
SELECT all_of('');
CREATE FUNCTION voids() RETURNS SETOF void LANGUAGE plpgsql AS $$BEGIN RETURN QUERY EXECUTE 'SELECT pg_sleep(0); SELECT pg_sleep(0)'; END$$;
SELECT count(*) FROM voids();
