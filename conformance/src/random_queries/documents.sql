CREATE EXTENSION hstore;
CREATE EXTENSION ltree;
CREATE EXTENSION pg_trgm;
CREATE EXTENSION citext;
CREATE EXTENSION btree_gist;
CREATE EXTENSION btree_gin;
CREATE COLLATION caseless (provider = icu, locale = 'und-u-ks-level2', deterministic = false);

-- A number below `sides` that depends on nothing but the arguments.
CREATE FUNCTION dice(n int, salt int, sides int) RETURNS int IMMUTABLE LANGUAGE sql
RETURN ('x' || left(md5(n || ' ' || salt), 7))::bit(28)::int % sides;
CREATE FUNCTION word(n int, salt int) RETURNS text IMMUTABLE LANGUAGE sql
RETURN ('{cat,Cats,dog,run,running,the,blue,Blues,tree,street,zebra,of}'::text[])[1 + dice(n, salt, 12)];

CREATE TABLE documents (
    id int PRIMARY KEY, n int, tags int[], words text[], j jsonb, p jsonb, h hstore, path ltree, title text, body tsvector,
    summary tsvector, span int4range, host inet, day date, nick citext, folded text COLLATE caseless, german text COLLATE "de-x-icu"
);
-- The table gets further columns as it ages.
CREATE TABLE new_document (LIKE documents);
CREATE FUNCTION document(id int, s int) RETURNS new_document IMMUTABLE LANGUAGE sql
RETURN (SELECT ROW(id, n, tags, words, j, j, h, path, title, to_tsvector('english', title),
                   setweight(to_tsvector('simple', word(s, 1)), 'A') || to_tsvector('english', title),
                   int4range(n, n + dice(s, 2, 9)), set_masklen(inet '10.0.0.0' + 64 * n, 22 + dice(s, 3, 11)),
                   date '2024-01-01' + id / 20 + n / 38 * 50, word(s, 4) || n, word(s, 5) || n, translate(title, 'ae', 'äé'))::new_document
        FROM (SELECT nullif(dice(s, 6, 41), 40) AS n,
                     CASE WHEN dice(s, 7, 20) > 0
                          THEN ARRAY(SELECT nullif(dice(s, 10 + k, 21), 20) FROM generate_series(1, dice(s, 8, 5)) k) END AS tags,
                     ARRAY(SELECT word(s, 20 + k) FROM generate_series(1, dice(s, 9, 6)) k) AS words) AS lists,
        LATERAL (SELECT CASE dice(s, 30, 9) WHEN 0 THEN to_jsonb(words) WHEN 1 THEN to_jsonb(n) WHEN 2 THEN '{}'
                        ELSE jsonb_build_object(word(s, 31), n, 'tags', tags, 'inner', jsonb_build_object('word', words[1])) END AS j,
                        hstore(words, words[2:] || words[:0] || CASE WHEN words <> '{}' THEN ARRAY[n::text] END) AS h,
                        array_to_string(words, '.')::ltree AS path, nullif(array_to_string(words, ' '), 'of') AS title) AS parts);
INSERT INTO documents SELECT d.* FROM generate_series(1, 800) id, document(id, id) d;

CREATE INDEX ON documents USING gin (tags);
CREATE INDEX ON documents USING gin (n, words);
CREATE INDEX ON documents USING gin (j);
CREATE INDEX ON documents USING gin (p jsonb_path_ops);
CREATE INDEX ON documents USING gin (h) WHERE n < 20;
CREATE INDEX ON documents USING gist (h) WHERE n >= 20;
CREATE INDEX ON documents USING gist (path);
CREATE INDEX ON documents USING gin (title gin_trgm_ops);
CREATE INDEX ON documents USING gist (lower(title) gist_trgm_ops);
CREATE INDEX ON documents USING gin (body);
CREATE INDEX ON documents USING gist (summary);
CREATE INDEX ON documents USING gist (span, n) INCLUDE (id);
CREATE INDEX ON documents USING gist (host inet_ops);
CREATE INDEX ON documents USING brin (day) WITH (pages_per_range = 2);
CREATE INDEX ON documents USING brin ((n + 1) int4_minmax_multi_ops, (n + 2) int4_bloom_ops) WITH (pages_per_range = 1);
CREATE INDEX ON documents (nick);
CREATE INDEX ON documents (folded);
CREATE INDEX ON documents (german);
INSERT INTO documents SELECT d.* FROM generate_series(801, 1000) id, document(id, id) d;

CREATE VIEW guarded WITH (security_barrier) AS SELECT * FROM documents WHERE n % 3 <> 0;
CREATE VIEW ruled AS SELECT * FROM documents WHERE id % 2 = 0;
CREATE RULE redirect AS ON UPDATE TO ruled DO INSTEAD
UPDATE documents SET n = new.n, tags = new.tags || 1 WHERE id = old.id RETURNING documents.*;
CREATE ROLE tenant;
GRANT ALL ON t1, documents, guarded, ruled TO tenant;
ALTER TABLE documents ENABLE ROW LEVEL SECURITY;
CREATE POLICY own ON documents USING (n < 25 OR tags @> '{3}') WITH CHECK (true);
CREATE POLICY shared ON documents FOR SELECT USING (j ? 'cat' OR EXISTS (SELECT FROM t1 WHERE t1.a = documents.n - 30));
CREATE POLICY hidden ON documents AS RESTRICTIVE USING (NOT words && '{zebra}') WITH CHECK (true);
ANALYZE documents;
