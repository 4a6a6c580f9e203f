-- The tables of the cancel sweep. All rows have the same b, so a join on it drops none.
CREATE TABLE t AS SELECT g AS a, 1 AS b FROM generate_series(1, 2000) g;
CREATE TABLE indexed AS SELECT a, b, a % 2 AS c, a % 3 AS d FROM t;
CREATE INDEX ON indexed (a);
CREATE INDEX ON indexed (b);
CREATE INDEX ON indexed (c);
CREATE INDEX ON indexed (d);
CREATE TABLE dead AS SELECT * FROM t;
CREATE INDEX ON dead (b);
ANALYZE t, indexed, dead;
DELETE FROM dead;
CREATE TABLE sink (a bigint);
CREATE TABLE written (a int);

-- 16 trillion rows, from nodes that have no loop of their own.
CREATE VIEW endless AS SELECT w.a, w.b FROM t w JOIN t x USING (b) JOIN t y USING (b) JOIN t z USING (b);
CREATE VIEW crossed AS SELECT w.a, x.b FROM t w, t x, t y, t z;

CREATE EXTENSION pg_hint_plan;
CREATE EXTENSION postgres_fdw;
DO $$
BEGIN
    EXECUTE format('CREATE SERVER own FOREIGN DATA WRAPPER postgres_fdw OPTIONS (host %L, port %L, dbname %L)',
        '127.0.0.1', current_setting('port'), current_database());
END $$;
CREATE USER MAPPING FOR CURRENT_USER SERVER own;
CREATE FOREIGN TABLE remote_endless (a int) SERVER own OPTIONS (table_name 'crossed');

CREATE FUNCTION rows_of(query text) RETURNS SETOF bigint LANGUAGE plpgsql AS $$
BEGIN
    RETURN QUERY EXECUTE format(CASE WHEN query ~ 'RETURNING' THEN '%s' ELSE 'SELECT a::bigint FROM (%s) s' END, query);
END $$;

CREATE TABLE triggering (a int);
CREATE FUNCTION read_new_rows() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    PERFORM FROM new_rows w, new_rows x, new_rows y, new_rows z;
    RETURN NULL;
END $$;
CREATE TRIGGER read_new_rows AFTER INSERT ON triggering REFERENCING NEW TABLE AS new_rows EXECUTE FUNCTION read_new_rows();

-- Each rule doubles the expression that is inserted.
DO $$
BEGIN
    CREATE TABLE ruled0 (a int);
    FOR n IN 1..40 LOOP
        EXECUTE format('CREATE TABLE ruled%s (a int)', n);
        EXECUTE format('CREATE RULE pass AS ON INSERT TO ruled%s DO INSTEAD INSERT INTO ruled%s VALUES (new.a + new.a)', n, n - 1);
    END LOOP;
END $$;

-- The steps of a chain, one after the other. In `step`, %1$s is the number of the step and %2$s that of the one before.
CREATE FUNCTION chain(steps int, step text) RETURNS text LANGUAGE sql
RETURN (SELECT string_agg(format(step, n, n - 1), ' ' ORDER BY n) FROM generate_series(1, steps) n);

-- An expression or a query inside so many copies of `outside`, in which @ marks the place.
CREATE FUNCTION nest(steps int, inside text, outside text) RETURNS text LANGUAGE sql
RETURN repeat(split_part(outside, '@', 1), steps) || inside || repeat(split_part(outside, '@', 2), steps);
