-- One definition of each kind, in a database that takes no connections and no writes.
CREATE DATABASE closed;
\c closed
CREATE EXTENSION citext;
CREATE SCHEMA s;
CREATE TYPE tier AS ENUM ('basic', 'plus');
CREATE FUNCTION f(anyelement) RETURNS int LANGUAGE plpgsql IMMUTABLE AS 'BEGIN RETURN 1; END';
CREATE FUNCTION doubled() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN NEW.b := NEW.b * 2; RETURN NEW; END';
CREATE DOMAIN one AS int DEFAULT f(0) CHECK (f(VALUE) = 1);
CREATE TABLE t (a int CHECK (f(a) = 1), b int DEFAULT f(0), c int GENERATED ALWAYS AS (f(a)) STORED, d one, e tier DEFAULT 'basic')
    PARTITION BY LIST (e);
CREATE TABLE basic PARTITION OF t FOR VALUES IN ('basic') PARTITION BY LIST (f(a));
CREATE TABLE leaf PARTITION OF basic FOR VALUES IN (1);
CREATE INDEX ON t (f(a), f(b)) WHERE f(a) = 1;
CREATE STATISTICS spread ON f(a), b FROM t;
CREATE TRIGGER doubled BEFORE INSERT ON t FOR EACH ROW WHEN (f(NEW.a) = 1) EXECUTE FUNCTION doubled();
CREATE POLICY seen ON t USING (f(a) = 1) WITH CHECK (f(a) = 1);
CREATE RULE spared AS ON DELETE TO t WHERE f(OLD.a) = 1 DO INSTEAD NOTHING;
CREATE PUBLICATION positive FOR TABLE leaf WHERE (a > 0) WITH (publish = insert);
CREATE FUNCTION body(n int DEFAULT f(0), m text DEFAULT 'a, b') RETURNS int RETURN n + f(n);
CREATE VIEW s.v AS SELECT f(a), 'a'::citext IS DISTINCT FROM 'A' AS differs FROM t;
CREATE MATERIALIZED VIEW m AS TABLE s.v;
\c postgres
ALTER DATABASE closed ALLOW_CONNECTIONS false;
ALTER DATABASE closed SET default_transaction_read_only = on;
-- The overload at the end means nothing to these, and must not after an upgrade.
CREATE EXTENSION citext;
CREATE TABLE lists (a int[] CHECK (cardinality(a) = 1), n int GENERATED ALWAYS AS (cardinality(a)) STORED, c citext,
    CHECK (c = 'X' AND cardinality(a) = 1)) PARTITION BY LIST (cardinality(a));
CREATE TABLE short PARTITION OF lists FOR VALUES IN (1);
CREATE UNIQUE INDEX one_of_each_length ON short (cardinality(a));
CREATE UNIQUE INDEX ON short (nullif(c, ''));
INSERT INTO lists (a, c) VALUES ('{1}', 'x');
CREATE FUNCTION cardinality(int[]) RETURNS int IMMUTABLE RETURN 99;
-- Reading this view's constant raises an error.
CREATE FUNCTION passes(int) RETURNS bool RETURN true;
CREATE DOMAIN passed AS int CHECK (passes(VALUE));
CREATE VIEW raising AS SELECT '{1}'::passed[];
CREATE OR REPLACE FUNCTION passes(int) RETURNS bool LANGUAGE plpgsql AS 'BEGIN RAISE ''refused''; END';
-- This one cannot be read any more.
CREATE FUNCTION twin(int) RETURNS int RETURN 1;
CREATE VIEW ambiguous AS SELECT twin(1);
CREATE FUNCTION twin(int, int DEFAULT 0) RETURNS int RETURN 2;
SELECT pg_create_restore_point('made');
