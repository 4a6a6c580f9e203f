-- Definitions that release 0.6.0 accepts and PostgreSQL rejects, one of each kind.
SET client_min_messages = error;
CREATE EXTENSION cube;
CREATE TYPE mood AS ENUM ('calm', 'glad');
CREATE DOMAIN moment AS timestamptz;
CREATE FUNCTION mark() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN new.fired := new.fired + 1; RETURN new; END';
CREATE FUNCTION pass() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN new; END';
CREATE FUNCTION refuse() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RAISE ''fired''; END';

-- Casts to text. The renamed label leaves rows in partitions whose bounds they no longer satisfy.
CREATE TYPE state AS ENUM ('open', 'shut');
CREATE TABLE ticket (id int, s state) PARTITION BY LIST ((s::text));
CREATE TABLE ticket_open PARTITION OF ticket FOR VALUES IN ('open');
CREATE TABLE ticket_shut PARTITION OF ticket FOR VALUES IN ('shut');
INSERT INTO ticket VALUES (1, 'open'), (2, 'open'), (3, 'shut');
CREATE VIEW tickets AS TABLE ticket;
ALTER TYPE state RENAME VALUE 'open' TO 'active';
CREATE TABLE spread (n int[]) PARTITION BY HASH ((n::text));
CREATE TABLE spread_0 PARTITION OF spread FOR VALUES WITH (MODULUS 2, REMAINDER 0);
CREATE TABLE spread_1 PARTITION OF spread FOR VALUES WITH (MODULUS 2, REMAINDER 1);
INSERT INTO spread SELECT ARRAY[g] FROM generate_series(1, 6) g;
CREATE TABLE labelled (m mood, label text GENERATED ALWAYS AS (m::text) STORED);
INSERT INTO labelled VALUES ('calm');
CREATE TABLE booking (room int, at moment, m mood, tags int[]);
CREATE UNIQUE INDEX one_booking ON booking ((room || ' ' || at::text));
CREATE UNIQUE INDEX one_glad ON booking (room) WHERE m::text = 'glad';
CREATE INDEX by_mood ON booking ((m::text));
CREATE INDEX by_tags ON booking ((tags::text));
ALTER TABLE booking ADD CONSTRAINT apart EXCLUDE ((tags::text) WITH =);
CREATE FUNCTION label_of(mood) RETURNS text STABLE RETURN $1::text;
CREATE UNIQUE INDEX through_function ON booking (label_of(m), room);
INSERT INTO booking VALUES (1, '2027-01-05 10:00+00', 'glad', '{1}');

-- Checks.
CREATE DOMAIN temper AS mood;
CREATE DOMAIN good_temper AS temper CHECK (VALUE = 'calm');
CREATE TABLE tempered (t good_temper);
INSERT INTO tempered VALUES ('calm');
CREATE TABLE whole (n int, CONSTRAINT not_one CHECK (whole::text <> '(1)'));
CREATE SCHEMA elsewhere CREATE TABLE whole () INHERITS (public.whole);
INSERT INTO elsewhere.whole VALUES (2);
CREATE TYPE pair AS (a int, b int);
CREATE TABLE paired (n int CHECK ((n, n)::pair::text <> '(1,1)'));
INSERT INTO paired VALUES (2);
ALTER TYPE pair ALTER ATTRIBUTE b TYPE bigint;

-- Collations.
CREATE TABLE mixed (c text COLLATE "C", p text COLLATE "POSIX", CHECK (c < p));
CREATE UNIQUE INDEX ON mixed ((c || p));
INSERT INTO mixed VALUES ('a', 'b');
CREATE VIEW explicitly_mixed AS SELECT c COLLATE "C" || p COLLATE "POSIX" AS cp FROM mixed ORDER BY 1;
CREATE VIEW implicitly_mixed AS SELECT c FROM mixed WHERE c NOT IN (SELECT p FROM mixed) UNION SELECT p FROM mixed;
CREATE TABLE in_c AS SELECT c AS k FROM mixed;
CREATE TABLE in_posix AS SELECT p AS k FROM mixed UNION ALL SELECT 'a';
CREATE VIEW full_using AS SELECT k FROM in_c FULL JOIN in_posix USING (k) JOIN in_c again USING (k);
CREATE VIEW inner_using AS SELECT k FROM in_c NATURAL JOIN in_posix;
CREATE VIEW aliased_using AS SELECT j.k FROM (in_c FULL JOIN in_posix USING (k)) j;
-- PostgreSQL accepts this one.
CREATE VIEW decided AS SELECT c COLLATE "C" || p AS own, (c || p) COLLATE "C" AS outside, c || p < c COLLATE "en-x-icu" AS beside FROM mixed;
CREATE TABLE word (w text COLLATE "C" PRIMARY KEY) PARTITION BY RANGE (w COLLATE "POSIX");
CREATE TABLE word_early PARTITION OF word FOR VALUES FROM ('a') TO ('m');
CREATE TABLE quote (w text COLLATE "C" REFERENCES word);
INSERT INTO word VALUES ('b');
INSERT INTO quote VALUES ('b');

-- Generated columns of children.
CREATE TABLE price (net int, gross int GENERATED ALWAYS AS (net * 119 / 100) STORED);
CREATE TABLE swiss (net int, gross int GENERATED ALWAYS AS (net * 108 / 100) STORED);
ALTER TABLE swiss INHERIT price;
CREATE TABLE agreed () INHERITS (price);
ALTER TABLE agreed ALTER gross DROP EXPRESSION;
INSERT INTO price VALUES (100);
INSERT INTO swiss VALUES (100);
INSERT INTO agreed VALUES (100, 7);
CREATE TABLE base (a int, b int GENERATED ALWAYS AS (a + 1) STORED);
CREATE TABLE derived () INHERITS (base);
ALTER TABLE ONLY base ALTER b DROP EXPRESSION;
INSERT INTO derived VALUES (1);

-- Indexes and keys.
CREATE TABLE cell (a int, b int);
CREATE UNIQUE INDEX one_cell ON cell ((ROW(a, b)));
INSERT INTO cell VALUES (1, NULL);
CREATE TABLE keyed (id int) PARTITION BY LIST (id);
CREATE TABLE keyed_rest PARTITION OF keyed DEFAULT;
CREATE UNIQUE INDEX keyed_key ON keyed (id);
ALTER TABLE keyed ADD PRIMARY KEY USING INDEX keyed_key;
INSERT INTO keyed VALUES (1);
CREATE FUNCTION fails() RETURNS bool IMMUTABLE LANGUAGE plpgsql AS $$BEGIN RAISE 'asked'; END$$;
CREATE TABLE bare (n int);
CREATE INDEX never ON bare (n) WHERE fails();
CREATE TABLE crate (extent cube);
ALTER TABLE crate ALTER extent SET STORAGE MAIN;
INSERT INTO crate VALUES ('(1)');

SELECT current_setting('server_version_num')::int >= 180000 AS has_virtual_columns \gset
\if :has_virtual_columns
CREATE TABLE listed (a int[], label text GENERATED ALWAYS AS (a::text) VIRTUAL);
INSERT INTO listed VALUES ('{1}');
\endif

-- Triggers.
CREATE TABLE doc (a int, b int GENERATED ALWAYS AS (a * 2) STORED, fired int DEFAULT 0);
CREATE TRIGGER changed BEFORE INSERT OR UPDATE ON doc FOR EACH ROW WHEN (old.a IS DISTINCT FROM new.a) EXECUTE FUNCTION mark();
CREATE TRIGGER four BEFORE INSERT ON doc FOR EACH ROW WHEN (new.b = 4) EXECUTE FUNCTION mark();
CREATE TRIGGER whole BEFORE UPDATE ON doc FOR EACH ROW WHEN (old IS DISTINCT FROM new) EXECUTE FUNCTION mark();
INSERT INTO doc VALUES (1);
CREATE TABLE root (n int);
CREATE TABLE watched (n int);
CREATE TRIGGER late AFTER INSERT ON watched REFERENCING NEW TABLE added FOR EACH ROW EXECUTE FUNCTION pass();
CREATE TRIGGER never AFTER INSERT ON watched REFERENCING NEW TABLE added FOR EACH ROW WHEN (1 > 2) EXECUTE FUNCTION refuse();
CREATE TRIGGER large AFTER INSERT ON watched REFERENCING NEW TABLE added FOR EACH ROW WHEN (new.n > 9) EXECUTE FUNCTION refuse();
CREATE TRIGGER off AFTER INSERT ON watched REFERENCING NEW TABLE added FOR EACH ROW EXECUTE FUNCTION refuse();
ALTER TABLE watched DISABLE TRIGGER off;
ALTER TABLE watched INHERIT root;
INSERT INTO watched VALUES (1);

-- Views.
CREATE VIEW unnested AS SELECT * FROM unnest(ARRAY[ROW(1, 2, 3), ROW(4, 5, 6)]) u (a bigint, b text);
CREATE MATERIALIZED VIEW padded AS SELECT * FROM unnest(ARRAY[ROW(1)]) u (a int, b int);
CREATE VIEW gathered AS SELECT * FROM unnest((SELECT array_agg(ROW(n, 0)) FROM paired WHERE n = 2)) u (n int);
CREATE VIEW outer_sum AS SELECT (WITH w AS (SELECT 1) SELECT sum((SELECT n FROM w))) FROM generate_series(1, 2) n;
CREATE VIEW unsortable AS SELECT count(DISTINCT n) FROM (SELECT 1 AS n, '5'::xid AS x) s GROUP BY ROLLUP (x);
CREATE VIEW locking AS SELECT a FROM padded FOR SHARE;
CREATE VIEW by_side AS SELECT DISTINCT k FROM (SELECT 1 AS k) i LEFT JOIN (SELECT 1::bigint AS k) b USING (k) ORDER BY i.k;
CREATE FUNCTION scratch() RETURNS int LANGUAGE plpgsql AS 'BEGIN CREATE TEMP TABLE s (); DROP TABLE s; RETURN 1; END';
CREATE MATERIALIZED VIEW scratched AS SELECT scratch();
CREATE VIEW instances AS SELECT server_id, port > 0 AS has_port, active_txns, (SELECT count(*) FROM json_each(to_json(r))) AS columns
    FROM aurora_replica_status() r;

-- Settings.
CREATE FUNCTION quiet() RETURNS int LANGUAGE sql SET client_min_messages = fatal SET pg_hint_plan.message_level = loud
    SET default_text_search_config = klingon SET redoubt.strict = off AS 'SELECT 1';
CREATE FUNCTION spaced() RETURNS text LANGUAGE sql SET app."two words" = 1 AS $$SELECT current_setting('app.two words')$$;
CREATE ROLE app LOGIN;
ALTER ROLE app SET client_min_messages = panic;
ALTER ROLE app SET app."two words" = 2;
ALTER ROLE app SET redoubt.strict = on;
ALTER DATABASE postgres SET redoubt.strict = off;
ALTER SYSTEM SET redoubt.strict = off;
