-- start: --postgres-version 18
-- Virtual generated columns, and SET EXPRESSION.
\pset format unaligned
\pset null -
CREATE TABLE t (gone int, k int PRIMARY KEY, a int,
    twice int GENERATED ALWAYS AS (a * 2), same int GENERATED ALWAYS AS (a * 2) VIRTUAL,
    filled int GENERATED ALWAYS AS (coalesce(a, 0)), fixed text GENERATED ALWAYS AS ('x'));
ALTER TABLE t DROP gone;
INSERT INTO t VALUES (1, 1), (2, NULL), (3, 3) RETURNING t, old.fixed, new.twice;
SELECT g, t, t.filled, t.fixed, (SELECT t.fixed) FROM generate_series(2, 4) g LEFT JOIN t ON k = g ORDER BY g;
SELECT g FROM generate_series(2, 4) g LEFT JOIN t ON k = g WHERE fixed IS NULL;
SELECT a * 2, twice, same, fixed, grouping(twice, same) FROM t WHERE k = 1
    GROUP BY GROUPING SETS (a, twice, same, fixed) ORDER BY 1, 2, 3, 4;
SELECT twice, (SELECT t.twice) FROM t GROUP BY ROLLUP (twice) ORDER BY 1, 2;
SELECT (SELECT t.twice), count(*) FROM t GROUP BY twice ORDER BY 1;
SELECT k, twice, to_json(t) FROM t GROUP BY k, t ORDER BY k;
SELECT twice FROM t JOIN t u USING (twice) ORDER BY 1 FOR UPDATE;
INSERT INTO t VALUES (1, 5) ON CONFLICT (k) DO UPDATE SET a = t.twice + excluded.twice RETURNING old.twice, twice;
MERGE INTO t USING (VALUES (6), (8)) s (n) ON twice = n WHEN MATCHED THEN UPDATE SET a = same
    WHEN NOT MATCHED THEN INSERT VALUES (n, n);
DELETE FROM t WHERE twice = 16 RETURNING t, new.filled;
COPY t TO STDOUT;
ANALYZE t;
SELECT attname FROM pg_stats WHERE tablename = 't' ORDER BY 1;
-- Constraints, on rows that are there and on new ones.
ALTER TABLE t ALTER twice SET NOT NULL;
ALTER TABLE t ADD needed int NOT NULL GENERATED ALWAYS AS (nullif(k, 1));
ALTER TABLE t ADD needed int NOT NULL GENERATED ALWAYS AS (nullif(k, 9));
ALTER TABLE t ALTER needed SET EXPRESSION AS (a);
ALTER TABLE t ALTER same SET EXPRESSION AS (-a), ALTER twice TYPE numeric(5, 1);
ALTER TABLE t ADD CHECK (twice < 20);
ALTER TABLE t ADD CHECK (twice < 30), ADD plain int;
ALTER TABLE t ALTER plain TYPE bigint USING same;
VACUUM FULL t;
SELECT * FROM t ORDER BY k;
INSERT INTO t VALUES (9);
COPY t (k, a) FROM STDIN;
4	15
\.
CREATE VIEW small AS SELECT k, a FROM t WHERE twice < 10 WITH CHECK OPTION;
INSERT INTO small VALUES (4, 4);
UPDATE small SET a = 5;
CREATE FUNCTION tell() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE NOTICE '%', new; RETURN new; END $$;
CREATE TRIGGER tell AFTER UPDATE OF twice ON t FOR EACH ROW WHEN (new.twice = 10) EXECUTE FUNCTION tell();
UPDATE t SET a = a + 1;
CREATE ROLE virtual_reader;
GRANT SELECT (same), INSERT ON t TO virtual_reader;
ALTER TABLE t ENABLE ROW LEVEL SECURITY;
CREATE POLICY p ON t USING (twice = 10);
SET ROLE virtual_reader;
INSERT INTO t VALUES (5, 5);
INSERT INTO t VALUES (6, 6);
SELECT same FROM t;
RESET ROLE;
DROP OWNED BY virtual_reader;
DROP ROLE virtual_reader;
\set VERBOSITY terse
CREATE INDEX ON t (twice);
CREATE INDEX ON t (k) WHERE twice > 0;
ALTER TABLE t ADD UNIQUE (k) INCLUDE (twice);
ALTER TABLE t ADD FOREIGN KEY (same) REFERENCES t;
CREATE STATISTICS s ON k, twice FROM t;
ALTER TABLE t ALTER same DROP EXPRESSION;
ALTER TABLE t ALTER same SET EXPRESSION AS (1);
CREATE TABLE child (same int GENERATED ALWAYS AS (1) STORED) INHERITS (t);
CREATE FUNCTION own(int) RETURNS int IMMUTABLE RETURN $1;
CREATE TABLE refused (a int, b int GENERATED ALWAYS AS (own(a)));
-- Stored values are computed again, and checked.
CREATE TABLE kept (a int, b int GENERATED ALWAYS AS (a) STORED UNIQUE NOT NULL CHECK (b > 0) REFERENCES t);
CREATE TABLE refers (b int REFERENCES kept (b));
INSERT INTO kept VALUES (1), (2);
INSERT INTO refers VALUES (2);
SELECT format('ALTER TABLE kept ALTER b SET EXPRESSION AS (%s)', e) FROM unnest('{2,-a,"nullif(a,1)",a*a*2,a+2,a+1}'::text[]) e \gexec
TABLE kept;
CREATE TABLE large (a int, b int GENERATED ALWAYS AS (a % 3)) PARTITION BY HASH (a);
CREATE TABLE whole PARTITION OF large FOR VALUES WITH (MODULUS 1, REMAINDER 0);
INSERT INTO large SELECT generate_series(1, 1000);
SELECT b, sum(b) FROM large WHERE b > 0 GROUP BY b ORDER BY b;
CREATE FUNCTION meddle() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN new.b := 99; RETURN new; END $$;
CREATE TRIGGER meddle BEFORE UPDATE ON kept FOR EACH ROW EXECUTE FUNCTION meddle();
CREATE TRIGGER tell BEFORE UPDATE ON kept FOR EACH ROW EXECUTE FUNCTION tell();
UPDATE kept SET a = a RETURNING b;
