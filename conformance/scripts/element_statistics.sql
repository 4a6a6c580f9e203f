-- ANALYZE looks into arrays, tsvectors and ranges, and computes the expressions of indexes.
\pset format unaligned
SET default_statistics_target = 4;
CREATE TABLE t (n int, tags text[], words tsvector, span int4range, spans nummultirange, docs json[]) WITH (autovacuum_enabled = off);
INSERT INTO t SELECT n, CASE WHEN n % 10 = 0 THEN '{NULL}' WHEN n % 10 > 1 THEN ARRAY['a', 'a', 'b' || n % 4] END,
    ('every w' || n % 5)::tsvector, int4range(n, n + n % 4), nummultirange(numrange(0, 1), numrange(2, nullif(n + 2, 9))), '{1}'
FROM generate_series(1, 400) n;
CREATE INDEX whole ON t (n, (n % 2), (n / 100));
CREATE INDEX part ON t ((6 / (n % 4))) WHERE n % 4 > 0;
CREATE INDEX listed ON t USING gin ((ARRAY[n % 2]));
CREATE INDEX CONCURRENTLY failed ON t ((1 / (n - 7)));
ALTER INDEX whole ALTER 3 SET STATISTICS 0;
ANALYZE t (n);
SELECT tablename, attname FROM pg_stats WHERE schemaname = 'public';
ANALYZE t;
DROP INDEX failed;
SELECT attname, most_common_elems, most_common_elem_freqs, elem_count_histogram FROM pg_stats WHERE schemaname = 'public' ORDER BY 1;
SELECT stakind1, stavalues1, stakind2, stavalues2, stanumbers2 FROM pg_statistic
WHERE starelid = 't'::regclass AND staattnum IN (4, 5) ORDER BY staattnum;
SELECT tablename, n_distinct, most_common_vals, reltuples FROM pg_stats JOIN pg_class ON relname = tablename
WHERE tablename IN ('whole', 'part') ORDER BY 1;
CREATE FUNCTION estimate(condition text) RETURNS text LANGUAGE plpgsql AS $$
DECLARE plan json;
BEGIN
    EXECUTE 'EXPLAIN (FORMAT JSON) SELECT FROM t WHERE ' || condition INTO plan;
    RETURN plan #>> '{0,Plan,Plan Rows}';
END $$;
SELECT c, estimate(c) FROM unnest(ARRAY['n % 2 = 0', $$tags @> '{a}'$$, $$'{a,b1}' <@ tags$$, $$tags && '{b1,b2,NULL}'$$,
    $$tags @> '{none}'$$, $$words @@ 'every & !w1'$$, $$words @@ 'w1 | w2'$$, $$ARRAY[n % 2] @> '{1}'$$]) c;
REINDEX INDEX CONCURRENTLY whole;
SELECT estimate('n % 2 = 0');
-- The statistics go with the type that they are of.
ALTER TABLE t ALTER n TYPE numeric;
SELECT tablename FROM pg_stats WHERE tablename IN ('whole', 'part', 'listed');
-- An expression cannot start another ANALYZE.
CREATE FUNCTION again() RETURNS void LANGUAGE sql AS '';
CREATE FUNCTION wrapped(numeric) RETURNS numeric IMMUTABLE LANGUAGE sql AS 'SELECT $1 FROM again()';
CREATE INDEX ON t (wrapped(n));
CREATE OR REPLACE FUNCTION again() RETURNS void LANGUAGE sql AS 'ANALYZE t';
\set VERBOSITY terse
ANALYZE t;
-- The arrays of missing values in pg_attribute have different element types.
create table added_columns (i int);
insert into added_columns values (1);
alter table added_columns add a numeric default 1.5, add b text default 'x';
do $$ begin for n in 1..100 loop
    execute format('alter table added_columns add a%1$s text default %2$L, add b%1$s float8 default %1$s, add c%1$s varchar default %3$L', n, md5(n::text), md5((-n)::text));
end loop; end $$;
analyze pg_attribute;
drop table added_columns;
