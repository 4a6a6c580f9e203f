-- The ways to test a boolean match each other, and NULL keeps those apart that differ.
\pset format unaligned
\pset tuples_only
CREATE FUNCTION plan_of(query text, OUT plan jsonb) LANGUAGE plpgsql SET enable_sort = off AS $$
BEGIN EXECUTE 'EXPLAIN (FORMAT json) ' || query INTO plan; END $$;
CREATE FUNCTION answer(query text, OUT answer text) LANGUAGE plpgsql AS $$
BEGIN EXECUTE format('SELECT ARRAY(%s ORDER BY 1)', query) INTO answer; END $$;
CREATE TABLE tests AS SELECT test, n, n <= 8 AS is_plain FROM unnest(ARRAY[
    'b', 'b = true', 'false <> b', 'NOT (b = false)', 'NOT b', 'b = false', 'b <> true', '(b = true) = false',
    'b IS TRUE', 'b IS FALSE', 'b IS NOT TRUE', 'b IS NOT FALSE', 'b IS UNKNOWN', 'b IS NOT NULL', '(NOT b) IS NULL',
    'b < true', 'true > b', 'b >= false', 'b > true', 'b = NULL', '(b IS TRUE) = false', 'NOT b OR b IS NULL'
]) WITH ORDINALITY t (test, n);
CREATE TABLE flags (id, b) AS VALUES (1, false), (2, true), (3, NULL);
SET jit = off;
SET enable_seqscan = off; SET enable_sort = off;
-- Partial indexes, indexes of expressions, arbiters and constraints: each test against each.
DO $$
DECLARE
    own tests; asked tests; served int[]; inferred int[]; name text;
BEGIN
    SET LOCAL constraint_exclusion = on;
    FOR own IN SELECT * FROM tests ORDER BY n LOOP
        EXECUTE format('CREATE TABLE part AS TABLE flags; CREATE UNIQUE INDEX ON part (id) WHERE %1$s; CREATE INDEX ON part ((%1$s));
            CREATE TABLE checked AS SELECT * FROM flags WHERE (%1$s) IS NOT FALSE; ALTER TABLE checked ADD CHECK (%1$s)', own.test);
        served := '{}'; inferred := '{}';
        FOR asked IN SELECT * FROM tests ORDER BY n LOOP
            FOREACH name IN ARRAY '{part,checked}'::text[] LOOP
                ASSERT answer(format('SELECT id FROM %s WHERE %s', name, asked.test))
                     = answer(format('SELECT id FROM %s WHERE coalesce(%s, false)', name, asked.test)), (name, own, asked);
            END LOOP;
            CONTINUE WHEN NOT (own.is_plain AND asked.is_plain);
            IF plan_of(format('SELECT FROM part WHERE %s ORDER BY id LIMIT 1', asked.test))::text ~ 'part_id_idx' THEN
                served := served || asked.n;
            END IF;
            BEGIN
                PERFORM plan_of(format('INSERT INTO part VALUES (1) ON CONFLICT (id) WHERE %s DO NOTHING', asked.test));
                inferred := inferred || asked.n;
            EXCEPTION WHEN invalid_column_reference THEN
            END;
        END LOOP;
        IF own.is_plain THEN RAISE NOTICE '%: serves %, arbitrates %', own.test, served, inferred; END IF;
        DROP TABLE part, checked;
    END LOOP;
END $$;
CREATE TABLE members (email text, deleted bool, visits int DEFAULT 1);
CREATE UNIQUE INDEX ON members (email) WHERE NOT deleted OR deleted IS NULL;
PREPARE visit AS INSERT INTO members VALUES ('a', false) ON CONFLICT (email) WHERE deleted IS NULL OR deleted = false
    DO UPDATE SET visits = members.visits + 1 RETURNING visits;
EXECUTE visit;
EXECUTE visit;
-- Index conditions, which also fix a column of the order.
CREATE INDEX ON flags (b, id);
SET enable_bitmapscan = off;
SELECT test, plan_of('SELECT FROM flags WHERE ' || test) #>> '{0,Plan,Index Cond}' FROM tests WHERE n <= 10 ORDER BY n;
SELECT id, rank() OVER (ORDER BY id) FROM flags WHERE b <> true;
RESET ALL;
-- Partitions.
CREATE TABLE listed (LIKE flags) PARTITION BY LIST (b);
CREATE TABLE listed_true PARTITION OF listed FOR VALUES IN (true);
CREATE TABLE listed_false PARTITION OF listed FOR VALUES IN (false);
CREATE TABLE listed_other PARTITION OF listed DEFAULT;
CREATE TABLE negated (LIKE flags) PARTITION BY LIST ((NOT b));
CREATE TABLE negated_true PARTITION OF negated FOR VALUES IN (true, NULL);
CREATE TABLE negated_false PARTITION OF negated FOR VALUES IN (false);
CREATE TABLE ranged (LIKE flags) PARTITION BY RANGE (b);
CREATE TABLE ranged_false PARTITION OF ranged FOR VALUES FROM (false) TO (true);
CREATE TABLE ranged_other PARTITION OF ranged DEFAULT;
CREATE TABLE hashed (LIKE flags) PARTITION BY HASH (b);
CREATE TABLE hashed_0 PARTITION OF hashed FOR VALUES WITH (MODULUS 2, REMAINDER 0);
CREATE TABLE hashed_1 PARTITION OF hashed FOR VALUES WITH (MODULUS 2, REMAINDER 1);
INSERT INTO listed TABLE flags; INSERT INTO negated TABLE flags; INSERT INTO ranged TABLE flags; INSERT INTO hashed TABLE flags;
SELECT test, string_agg(DISTINCT answer(format('SELECT id FROM %s WHERE %s', name, test)), ' ')
FROM tests, unnest('{flags,listed,negated,ranged,hashed}'::text[]) name GROUP BY n, test ORDER BY n;
SELECT test, string_agg(plan_of(format('SELECT FROM %s WHERE %s', name, test)) #>> '{0,Plan,Relation Name}', ' ' ORDER BY name)
FROM tests, unnest('{listed,negated,ranged,hashed}'::text[]) name WHERE is_plain GROUP BY n, test ORDER BY n;
-- NULL passes a CHECK, so this one does not spare the scan.
CREATE TABLE sure (LIKE flags) PARTITION BY LIST ((b IS TRUE));
CREATE TABLE unsure (LIKE flags, CHECK (b));
INSERT INTO unsure VALUES (1, NULL);
ALTER TABLE sure ATTACH PARTITION unsure FOR VALUES IN (true, NULL);
-- A domain without constraints hides nothing.
CREATE DOMAIN switch AS bool;
CREATE TABLE switches (b bool);
CREATE INDEX ON switches ((b::switch));
SET enable_seqscan = off;
SET enable_bitmapscan = off;
SELECT plan_of('SELECT FROM switches WHERE NOT b') #>> '{0,Plan,Index Cond}';
