-- Definitions are printed as they were written.
\pset format unaligned
\pset tuples_only on
CREATE TABLE t (a int, b int, c int);
CREATE VIEW mixed AS SELECT count(*) FROM t GROUP BY a, ROLLUP (b, (c, a + 1)), CUBE ((a, b), c), ();
CREATE VIEW nested AS SELECT count(*) FROM t GROUP BY DISTINCT (a, b), GROUPING SETS (a, (), GROUPING SETS ((b, c), ROLLUP (c)));
CREATE VIEW literal AS SELECT 'x'::unknown AS x;
SELECT pg_get_viewdef(name) FROM unnest('{mixed,nested,literal}'::regclass[]) name;
CREATE TABLE ranges (k int) PARTITION BY RANGE (k);
CREATE TABLE high PARTITION OF ranges FOR VALUES FROM (5) TO (9);
CREATE TABLE rest PARTITION OF ranges DEFAULT;
CREATE TABLE low PARTITION OF ranges FOR VALUES FROM (1) TO (3);
CREATE TABLE whole (x int, y text) PARTITION BY LIST ((whole));
CREATE TABLE whole_one PARTITION OF whole FOR VALUES IN ('(1,a)');
SELECT pg_get_partition_constraintdef(name) FROM unnest('{rest,whole_one}'::regclass[]) name;
-- A merged column has the type of both sides, also when its view is made again from its definition.
CREATE TABLE days AS SELECT date '2020-02-03' AS at;
CREATE TABLE moments (at timestamp);
CREATE VIEW spelled AS SELECT at::text, (SELECT at::varchar) AS within FROM days LEFT JOIN moments USING (at);
CREATE VIEW by_day AS SELECT at::date, count(*) FROM days LEFT JOIN moments USING (at) GROUP BY at;
SELECT pg_get_viewdef('spelled') AS spelled, pg_get_viewdef('by_day', true) AS by_day \gset
:spelled
:by_day
CREATE TABLE short_codes AS SELECT 'ab'::varchar(5) AS code;
CREATE TABLE long_codes (code varchar(9));
CREATE VIEW by_code AS SELECT upper(code) FROM short_codes LEFT JOIN long_codes USING (code) GROUP BY code;
SELECT pg_get_viewdef('by_code') AS by_code \gset
:by_code
