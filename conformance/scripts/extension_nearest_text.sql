-- A GiST index of trigrams returns texts by distance.
CREATE EXTENSION pg_trgm;
CREATE TABLE titles (title text);
INSERT INTO titles SELECT substr(md5(i::text), 1, 4 + i % 9) || ' ' || substr(md5((i % 50)::text), 1, 5) FROM generate_series(1, 5000) i;
INSERT INTO titles VALUES (NULL), (''), ('größe c4ca');
CREATE INDEX by_default ON titles USING gist (title gist_trgm_ops);
ANALYZE titles;
SET enable_seqscan = off;
SET extra_float_digits = 0;
EXPLAIN (COSTS OFF) SELECT title FROM titles ORDER BY title <-> 'c4ca42 c4ca' LIMIT 6;
SELECT title <-> 'c4ca42 c4ca' AS distance FROM titles ORDER BY 1 LIMIT 6;
SELECT 'größe' <-> title AS distance FROM titles ORDER BY 1 LIMIT 2;
SELECT 'eccbc8' <<-> title AS distance FROM titles ORDER BY 1 LIMIT 4;
SELECT title <->>> 'eccbc8' AS distance FROM titles ORDER BY 1 LIMIT 4;
SELECT title <-> 'a87f' AS distance FROM titles WHERE title LIKE '%c81e7' ORDER BY 1 LIMIT 4;
SELECT title <-> '' AS distance FROM titles ORDER BY 1 LIMIT 3 OFFSET 5000;
DROP INDEX by_default;
CREATE INDEX short ON titles USING gist (title gist_trgm_ops (siglen = 8));
SELECT title <-> 'c4ca42 c4ca' AS distance FROM titles ORDER BY 1 LIMIT 6;
