CREATE TYPE mood AS ENUM ('low', 'high');
CREATE DOMAIN positive AS int CHECK (VALUE > 0);
CREATE SCHEMA "odd ""schema"".x";
CREATE TABLE "odd ""schema"".x"."it's
a \ täble;" ("select" serial PRIMARY KEY, "a b" text, gone int);
ALTER TABLE "odd ""schema"".x"."it's
a \ täble;" DROP gone;
INSERT INTO "odd ""schema"".x"."it's
a \ täble;" ("a b") VALUES (E'\\.'), (E'tab\tline\n'), (''), (NULL);
CREATE TABLE items (
    id int GENERATED ALWAYS AS IDENTITY PRIMARY KEY, n positive, twice int GENERATED ALWAYS AS (n * 2) STORED,
    feels mood, at timestamptz, span interval, ratio float8, bytes bytea, doc jsonb, tags text[], long text
);
INSERT INTO items (n, feels, at, span, ratio, bytes, doc, tags, long)
SELECT n, 'low', '2026-02-03 04:05+06', '-1 day 2 hours', n / 3.0, '\x00ff', '{"a": 1.50}', '{a,NULL}',
       (SELECT string_agg(md5(i::text), '') FROM generate_series(1, 300) i)
FROM generate_series(1, 5) n;
CREATE INDEX by_n ON items (n) WHERE n > 1;
COMMENT ON INDEX by_n IS 'partial';
ALTER TABLE items ENABLE ROW LEVEL SECURITY;
CREATE POLICY some_rows ON items TO staff USING (n < 3);
GRANT SELECT, UPDATE (n) ON items TO staff;

CREATE TABLE parted (id int PRIMARY KEY, item int REFERENCES items) PARTITION BY RANGE (id);
CREATE TABLE low PARTITION OF parted FOR VALUES FROM (0) TO (10);
CREATE TABLE high PARTITION OF parted FOR VALUES FROM (10) TO (20) PARTITION BY HASH (id);
CREATE TABLE high0 PARTITION OF high FOR VALUES WITH (MODULUS 2, REMAINDER 0);
CREATE TABLE high1 PARTITION OF high FOR VALUES WITH (MODULUS 2, REMAINDER 1);
CREATE INDEX ON parted (item);
INSERT INTO parted SELECT n, 1 FROM generate_series(1, 15) n;

-- Every way of having or lacking a replica identity.
CREATE TABLE keyless (n int REFERENCES items);
CREATE TABLE nullable (n int UNIQUE);
CREATE TABLE deferred (n int PRIMARY KEY DEFERRABLE);
CREATE TABLE nothing (n int PRIMARY KEY);
ALTER TABLE nothing REPLICA IDENTITY NOTHING;
CREATE TABLE whole (n int);
ALTER TABLE whole REPLICA IDENTITY FULL;
CREATE TABLE indexed (n int NOT NULL UNIQUE);
ALTER TABLE indexed REPLICA IDENTITY USING INDEX indexed_n_key;
CREATE TABLE computed (n int, key int GENERATED ALWAYS AS (n + 1) STORED PRIMARY KEY);
CREATE UNLOGGED TABLE unlogged (n int PRIMARY KEY);
CREATE TABLE parent (n int PRIMARY KEY);
CREATE TABLE child () INHERITS (parent);
CREATE TABLE no_columns ();
INSERT INTO no_columns DEFAULT VALUES;
CREATE PROCEDURE for_all(statement text) LANGUAGE plpgsql AS $$
DECLARE name text;
BEGIN
    FOREACH name IN ARRAY '{keyless,nullable,deferred,nothing,whole,indexed,computed,unlogged,parent,child}'::text[] LOOP
        EXECUTE format(statement, name);
    END LOOP;
END $$;
CALL for_all('INSERT INTO %I VALUES (1), (2)');

CREATE TABLE audit (id serial PRIMARY KEY);
CREATE FUNCTION audit() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN INSERT INTO public.audit DEFAULT VALUES; RETURN NULL; END';
CREATE TRIGGER audit AFTER UPDATE ON items FOR EACH ROW EXECUTE FUNCTION audit();
ALTER TABLE items ENABLE ALWAYS TRIGGER audit;
CREATE VIEW grouped AS SELECT id, n FROM items GROUP BY id;
CREATE MATERIALIZED VIEW total AS SELECT sum(n) FROM grouped;
CREATE UNIQUE INDEX ON total (sum);
CREATE FUNCTION read_total() RETURNS bigint LANGUAGE sql AS 'TABLE public.total';
CREATE MATERIALIZED VIEW above AS SELECT read_total();
CREATE MATERIALIZED VIEW unfilled AS TABLE total WITH NO DATA;
CREATE SEQUENCE unused START 7;
CREATE PUBLICATION theirs FOR TABLE parted;
ALTER DEFAULT PRIVILEGES GRANT SELECT ON TABLES TO staff;

SELECT lo_from_bytea(90001, 'kept'), lo_from_bytea(90002, 'unlinked'), lo_create(90003),
       lo_from_bytea(90004, repeat('x', 1048600)::bytea);
GRANT SELECT ON LARGE OBJECT 90001 TO staff, PUBLIC;
COMMENT ON LARGE OBJECT 90001 IS 'it''s kept';
