-- Merge joins whose inputs are joins, which go on from their last row.
\pset format unaligned
\pset tuples_only on
CREATE TABLE a AS SELECT i AS id, i * 13 % 11 AS k FROM generate_series(1, 40) i WHERE i * 13 % 11 <> 3;
CREATE TABLE b AS SELECT i AS id, i * 5 % 9 AS k FROM generate_series(1, 30) i;
CREATE TABLE c AS SELECT i AS id, nullif(i % 8, 4) AS k FROM generate_series(1, 30) i;
CREATE TABLE d AS SELECT i AS id, nullif(i % 8, 4) AS k FROM generate_series(1, 900) i;
ANALYZE a, b, c, d;
SET enable_hashjoin = off;
SET enable_nestloop = off;
SET join_collapse_limit = 1;
SELECT format('SELECT count(*), sum(a.id), sum(a.id * b.id), sum(a.id * t.id) FROM ' || shape, lower, upper, name)
    FROM unnest(ARRAY['a %s JOIN b ON a.k = b.k %s JOIN %s t ON a.k = t.k', '%3$s t %2$s JOIN (a %1$s JOIN b ON a.k = b.k) ON a.k = t.k']) shape,
        unnest('{INNER,LEFT}'::text[]) lower, unnest('{INNER,LEFT,RIGHT,FULL}'::text[]) upper, unnest('{c,d}'::text[]) name
    ORDER BY 1 \gexec
SELECT count(*), sum(a.id * b.id) FROM c LEFT JOIN (a JOIN b ON a.k = b.k) ON a.k = c.k AND a.id <> c.id;
