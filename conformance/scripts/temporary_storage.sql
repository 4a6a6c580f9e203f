-- start: -c shared_buffers=2MB
-- Temporary tables, with so little memory that most of their pages pass through the temporary file.
CREATE TEMP TABLE t (id serial PRIMARY KEY, k int, p point, r int4range, tags int[], label text, doc text);
ALTER TABLE t ALTER doc SET STORAGE EXTERNAL;
CREATE INDEX t_hash ON t USING hash (k);
CREATE INDEX t_gist ON t USING gist (p);
CREATE INDEX t_gin ON t USING gin (tags);
INSERT INTO t (k, p, r, tags, label, doc)
  SELECT n * 7919 % 500, point(n % 97, n % 89), int4range(n, n + 3), ARRAY[n % 11, 100 + n % 13], repeat(md5(n::text), 12),
         CASE WHEN n % 50 = 0 THEN repeat(md5(n::text), 700) END
  FROM generate_series(1, 4000) n;
CREATE INDEX t_spgist ON t USING spgist (r);
CREATE INDEX t_brin ON t USING brin ((id + 0));
CREATE UNIQUE INDEX t_label ON t (label);
CREATE TEMP VIEW summary AS SELECT
  (SELECT count(*) FROM t) AS rows,
  (SELECT sum(k) FROM t WHERE id BETWEEN 100 AND 3000) AS btree,
  (SELECT sum(id) FROM t WHERE k = 19) AS hash,
  (SELECT sum(id) FROM t WHERE p <@ box '(3,3),(20,20)') AS gist,
  (SELECT sum(id) FROM t WHERE tags @> '{3,104}') AS gin,
  (SELECT sum(id) FROM t WHERE r @> 2002) AS spgist,
  (SELECT sum(k) FROM t WHERE id + 0 BETWEEN 2500 AND 2600) AS brin,
  (SELECT count(*) FROM t WHERE label > 'c') AS labels,
  (SELECT left(md5(string_agg(doc, '' ORDER BY id)), 8) FROM t) AS toast;
SET enable_seqscan = off;
TABLE summary;
-- Rollbacks and savepoints
BEGIN;
UPDATE t SET k = k + 1, doc = doc || 'x' WHERE id % 5 = 0;
SAVEPOINT a;
DELETE FROM t WHERE id % 3 = 0;
TABLE summary;
TRUNCATE t;
TABLE summary;
ROLLBACK TO a;
TABLE summary;
DROP TABLE t CASCADE;
ROLLBACK;
TABLE summary;
-- VACUUM shortens the table, and its blocks are used again.
DELETE FROM t WHERE id > 2800 OR id % 7 = 0;
SELECT pg_relation_size('t') AS before \gset
VACUUM t;
SELECT pg_relation_size('t') < :before AS shortened;
INSERT INTO t (k, p, r, tags, label) SELECT n % 500, point(5, 5), int4range(n, n + 3), '{3,104}', repeat(md5((-n)::text), 12)
  FROM generate_series(1500, 2100) n;
INSERT INTO t (id, label) VALUES (1, 'again'), (7, 'new') ON CONFLICT (id) DO UPDATE SET k = 19;
TABLE summary;
-- Rewrites
ALTER TABLE t ADD serial_number bigint GENERATED ALWAYS AS IDENTITY;
VACUUM FULL t;
CLUSTER t USING t_label;
REINDEX TABLE t;
TABLE summary;
SELECT max(serial_number), currval('t_id_seq') FROM t;
RESET enable_seqscan;
-- Lookups that alternate between a permanent and a temporary index
CREATE TABLE lasting AS SELECT id, k FROM t;
ALTER TABLE lasting ADD PRIMARY KEY (id);
SET enable_hashjoin = off;
SET enable_mergejoin = off;
SELECT count(*), sum(b.k) FROM generate_series(1, 3000) n JOIN t a ON a.id = n * 31 % 4000 JOIN lasting b ON b.id = a.k
  JOIN t c ON c.id = b.k;
RESET ALL;
-- Cursors outlive the table that they have read.
BEGIN;
CREATE TEMP TABLE brief ON COMMIT DROP AS SELECT id, label FROM t;
DECLARE of_dropped CURSOR WITH HOLD FOR SELECT id, left(label, 4) FROM brief ORDER BY id;
COMMIT;
BEGIN;
DECLARE of_documents SCROLL CURSOR WITH HOLD FOR SELECT id, md5(doc), doc FROM t WHERE doc IS NOT NULL ORDER BY id;
COMMIT;
CREATE TEMP TABLE emptied (id int PRIMARY KEY, doc text) ON COMMIT DELETE ROWS;
DO $$
DECLARE one record; total bigint := 0; digest text := '';
BEGIN
  FOR one IN SELECT id, doc FROM t WHERE doc IS NOT NULL ORDER BY id LOOP
    INSERT INTO emptied VALUES (1, one.doc);
    total := total + (SELECT sum(length(doc)) FROM emptied);
    COMMIT;
    IF one.id = 100 THEN
      TRUNCATE t RESTART IDENTITY;
      COMMIT;
    END IF;
    digest := md5(digest || one.doc);
  END LOOP;
  RAISE NOTICE '% %', total, digest;
END $$;
SELECT count(*), pg_relation_size('emptied'), nextval('t_id_seq') FROM emptied;
DISCARD TEMP;
CREATE TEMP TABLE overwriting AS SELECT n, repeat('x', 1000) FROM generate_series(1, 3000) n;
MOVE 2900 IN of_dropped;
FETCH 2 FROM of_dropped;
FETCH LAST FROM of_documents \gset
SELECT :id, md5(:'doc') = :'md5' AS is_intact;
DISCARD ALL;
SELECT count(*) FROM pg_class WHERE relnamespace = pg_my_temp_schema();
DROP TABLE lasting;
