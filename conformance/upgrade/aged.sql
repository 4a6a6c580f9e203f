-- Tables with a past, for the generators to write to: long values, and rows that are older than columns, types and indexes.
SET TimeZone = 'UTC';
CREATE EXTENSION citext;
CREATE FUNCTION noise(n int) RETURNS text RETURN (SELECT string_agg(md5((n * 1000 + i)::text), '') FROM generate_series(1, 150) i);

CREATE TABLE articles (id int PRIMARY KEY, gone text, title varchar(20), body text, packed text COMPRESSION lz4, doc jsonb, hits int,
    author text DEFAULT 'Ann', written timestamp DEFAULT '2026-01-01');
INSERT INTO articles SELECT n, noise(-n), 'title ' || n, CASE n % 2 WHEN 0 THEN noise(n) ELSE repeat('pglz ', 2000) END,
    repeat('lz4 ', n % 3 * 1500), jsonb_build_object('n', n, 'log', left(noise(n), n % 3 * 2400)), 0 FROM generate_series(1, 20) n;
UPDATE articles SET hits = 1 WHERE id % 4 = 0;
ALTER TABLE articles DROP gone, ALTER title TYPE text, ALTER author TYPE citext, ALTER written TYPE timestamptz;
ALTER TABLE articles ADD slug text, ADD state text NOT NULL DEFAULT 'draft';
CREATE INDEX ON articles (slug);
CREATE INDEX ON articles USING gin (doc);
CREATE INDEX ON articles USING brin (hits);
INSERT INTO articles (id, body, slug) SELECT n, noise(n), 'slug ' || n FROM generate_series(21, 24) n;

CREATE TABLE remarks (article int REFERENCES articles ON UPDATE CASCADE ON DELETE CASCADE, body text,
    size int GENERATED ALWAYS AS (length(body)) STORED, during int4range) PARTITION BY RANGE (article);
CREATE TABLE remarks_first PARTITION OF remarks FOR VALUES FROM (0) TO (10);
CREATE TABLE remarks_rest PARTITION OF remarks DEFAULT;
CREATE INDEX ON remarks USING gist (during);
INSERT INTO remarks (article, body, during) SELECT 1 + n % 24, left(noise(n), n % 3 * 2400), int4range(n, n + 3) FROM generate_series(1, 40) n;
ALTER TABLE remarks ADD stars numeric DEFAULT 1.0;
DELETE FROM articles WHERE id = 7;

CREATE TABLE accounts (name citext PRIMARY KEY, amount numeric UNIQUE, span interval UNIQUE, doc jsonb UNIQUE, note text);
INSERT INTO accounts SELECT 'User' || n, round(n, n % 3), n * interval '24 hours', jsonb_build_array(round(n, n % 3)),
    left(noise(n), n % 2 * 4800) FROM generate_series(1, 20) n;
CREATE INDEX ON accounts USING hash (note);
ALTER TABLE accounts ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
CREATE POLICY discreet ON accounts USING (true) WITH CHECK (note IS DISTINCT FROM 'secret');
VACUUM ANALYZE accounts;
