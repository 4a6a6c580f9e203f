-- A query receives the fields of a record variable as parameters, and an assignment changes a field in place.
CREATE TABLE t (id int, name varchar(5));
INSERT INTO t SELECT i, 'n' || i FROM generate_series(1, 600) i;
CREATE FUNCTION find(source text) RETURNS text LANGUAGE plpgsql AS $$
DECLARE r record; c refcursor; fetched text;
BEGIN
    EXECUTE source INTO r;
    OPEN c FOR SELECT name FROM t WHERE id = r.k + 1;
    FETCH c INTO fetched;
    CLOSE c;
    RETURN concat_ws(' ', (SELECT name || r::text || r.k FROM t WHERE id = r.k AND id >= r.k), fetched);
END $$;
SELECT find('SELECT ' || i * 70 || ' AS k') FROM generate_series(1, 8) i;
SELECT find('SELECT 1 AS other, 500 AS k');
SELECT find('SELECT 1 AS other, NULL::int AS k');
SELECT find('SELECT 1 AS other, 7 AS k WHERE false');
SELECT find('SELECT 7 AS k');
-- OLD is NULL in an INSERT trigger, and NEW in a DELETE trigger.
CREATE TABLE log (old_id int, new_id int, name text);
CREATE FUNCTION log_it() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    INSERT INTO log SELECT old.id, new.id, max(name) FROM t WHERE id IN (old.id, new.id) GROUP BY new.id;
    RETURN coalesce(new, old);
END $$;
CREATE TRIGGER log_it BEFORE INSERT OR UPDATE OR DELETE ON t FOR EACH ROW EXECUTE FUNCTION log_it();
INSERT INTO t VALUES (1, 'z');
UPDATE t SET id = 3 WHERE id = 2;
DELETE FROM t WHERE id = 599;
SELECT * FROM log;
-- An assignment casts, leaves copies of the record alone, and changes nothing if it fails.
DO $$
DECLARE r record; copy record;
BEGIN
    SELECT * INTO r FROM t WHERE id = 10;
    copy := r;
    r.id := 2.6;
    r.name := 12;
    RAISE NOTICE '% %', r, copy;
    BEGIN r.name := r.name || 'too long'; EXCEPTION WHEN string_data_right_truncation THEN RAISE NOTICE '%', r; END;
    r.name := NULL;
    RAISE NOTICE '% %', r, (SELECT count(*) FROM t WHERE id = r.id);
END $$;
