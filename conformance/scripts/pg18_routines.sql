-- start: --postgres-version 18
-- Additions to PL/pgSQL, and the role of AFTER triggers.
\pset format unaligned
\pset null -
CREATE TABLE t (a numeric(3, 1), b int[]);
CREATE FUNCTION f() RETURNS text LANGUAGE plpgsql AS $$ DECLARE
    numbers t.a%TYPE[] := '{1.25}';
    lists t.b%TYPE ARRAY[2];
    whole t%ROWTYPE[][];
    c CURSOR (n int) FOR SELECT n;
    before text := c;
    me regprocedure;
BEGIN
    GET DIAGNOSTICS me = PG_ROUTINE_OID;
    OPEN c (n => 1);
    RETURN concat_ws(' ', numbers, pg_typeof(lists), pg_typeof(whole), before IS NULL, c::text LIKE '<unnamed%', me);
END $$;
SELECT f();
CREATE FUNCTION who() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
    IF new.a = 0 THEN RAISE NOTICE '%', current_user = session_user; END IF;
    RETURN NULL;
END $$;
CREATE CONSTRAINT TRIGGER who AFTER INSERT ON t INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION who();
-- The second half of the events waits in a file.
SET work_mem = '64kB';
BEGIN;
SET ROLE pg_write_all_data;
INSERT INTO t SELECT sign(g % 1000) FROM generate_series(0, 1000) g;
RESET ROLE;
INSERT INTO t VALUES (0);
COMMIT;
-- OPEN and CALL assign too.
DO $$ DECLARE c CONSTANT refcursor; BEGIN OPEN c FOR SELECT 1; END $$;
DO $$ DECLARE c CONSTANT refcursor := 'named'; BEGIN OPEN c FOR SELECT 1; END $$;
CREATE PROCEDURE doubled(INOUT n int) LANGUAGE sql AS 'SELECT 2 * n';
DO $$ DECLARE n CONSTANT int := 1; BEGIN CALL doubled(n); END $$;
