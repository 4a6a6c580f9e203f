-- Partitions that are left out when a scan starts.
\pset format unaligned
\pset tuples_only on
SET timezone = 'UTC';
CREATE TABLE r (a int, b text) PARTITION BY RANGE (a);
CREATE TABLE r1 PARTITION OF r FOR VALUES FROM (MINVALUE) TO (3);
CREATE TABLE r2 PARTITION OF r FOR VALUES FROM (3) TO (6) PARTITION BY LIST (b);
CREATE TABLE r2x PARTITION OF r2 FOR VALUES IN ('x');
CREATE TABLE r2y PARTITION OF r2 FOR VALUES IN ('y', NULL);
CREATE TABLE r3 PARTITION OF r FOR VALUES FROM (8) TO (10);
CREATE TABLE r4 PARTITION OF r DEFAULT;
CREATE INDEX ON r (a);
CREATE TABLE h (LIKE r) PARTITION BY HASH (a);
CREATE TABLE h0 PARTITION OF h FOR VALUES WITH (MODULUS 2, REMAINDER 0);
CREATE TABLE h1 PARTITION OF h FOR VALUES WITH (MODULUS 2, REMAINDER 1) PARTITION BY HASH (b);
CREATE TABLE h10 PARTITION OF h1 FOR VALUES WITH (MODULUS 2, REMAINDER 0);
CREATE TABLE h11 PARTITION OF h1 FOR VALUES WITH (MODULUS 2, REMAINDER 1);
CREATE TABLE m (LIKE r) PARTITION BY RANGE (a, b);
CREATE TABLE m1 PARTITION OF m FOR VALUES FROM (1, 'y') TO (4, 'y');
CREATE TABLE m2 PARTITION OF m FOR VALUES FROM (4, 'y') TO (8, MINVALUE);
CREATE TABLE m3 PARTITION OF m DEFAULT;
CREATE TABLE l (LIKE r) PARTITION BY LIST (a);
CREATE TABLE l1 PARTITION OF l FOR VALUES IN (1, 7, NULL);
CREATE TABLE l2 PARTITION OF l FOR VALUES IN (2, 3);
CREATE TABLE l3 PARTITION OF l DEFAULT;
CREATE TABLE keys AS SELECT nullif(i, 11)::int8 AS k FROM generate_series(-1, 11) i;
INSERT INTO r SELECT k, b FROM keys, unnest('{x,y,NULL}'::text[]) b;
INSERT INTO h TABLE r;
INSERT INTO m TABLE r;
INSERT INTO l TABLE r;
CREATE TABLE d (day date) PARTITION BY RANGE (day);
CREATE TABLE d1 PARTITION OF d FOR VALUES FROM ('2000-01-01') TO ('2001-01-01');
CREATE TABLE d2 PARTITION OF d FOR VALUES FROM ('2001-01-01') TO ('3000-01-01');
CREATE TABLE d3 PARTITION OF d FOR VALUES FROM ('3000-01-01') TO (MAXVALUE);
INSERT INTO d VALUES ('2000-12-31'), ('2001-01-01'), ('3000-01-01');
ANALYZE r, h, m, l, d, keys;
-- Which tables are read, and how often.
CREATE FUNCTION scans(query text) RETURNS text LANGUAGE plpgsql AS $$
DECLARE plan jsonb;
BEGIN
    EXECUTE 'EXPLAIN (ANALYZE, FORMAT JSON) ' || query INTO plan;
    RETURN (SELECT string_agg(concat(node->>'Relation Name', ':', node->>'Actual Loops'), ' ' ORDER BY node->>'Relation Name')
        FROM jsonb_path_query(plan, 'strict $.** ? (@."Actual Loops" > 0 && exists (@."Relation Name"))') node);
END $$;
SELECT scans('SELECT * FROM r WHERE a = (SELECT 3) AND b = (SELECT ''y'')');
SELECT scans('SELECT * FROM r WHERE a = (SELECT max(k) FROM keys)');
SELECT scans('SELECT * FROM r WHERE a = (SELECT NULL::int)');
SELECT scans('SELECT * FROM l WHERE a = (SELECT 1) OR a = (SELECT 3)');
SELECT scans('SELECT (SELECT count(*) FROM h WHERE a = k AND b = ''x'') FROM keys');
SELECT scans('SELECT * FROM d WHERE day > now()'), scans('SELECT * FROM d WHERE now() > day');
SELECT scans('UPDATE l SET b = b WHERE a = (SELECT 2)');
SET plan_cache_mode = force_generic_plan;
PREPARE since(timestamptz) AS SELECT count(*) FROM d WHERE day >= $1;
EXECUTE since('2000-12-31');
EXECUTE since('2000-12-31 00:01');
PREPARE one(int, int) AS SELECT * FROM l WHERE a IN ($1, $2);
SELECT scans('EXECUTE one(1, 7)'), scans('EXECUTE one(2, 9)');
SET enable_hashjoin = off;
SET enable_mergejoin = off;
SET enable_material = off;
SET enable_memoize = off;
SET enable_seqscan = off;
SET enable_sort = off;
SET jit = off;
SELECT scans('SELECT * FROM keys LEFT JOIN r ON a = k');
SELECT count(*), sum(a) FROM keys LEFT JOIN r ON a = k;
SELECT scans('SELECT * FROM r WHERE a >= (SELECT 6) ORDER BY a');
SELECT k, ARRAY(SELECT a FROM r WHERE a > k ORDER BY a LIMIT 4) FROM keys ORDER BY k;
RESET ALL;
-- No row is lost, at any bound.
SELECT format('SELECT array_agg((SELECT count(*) FROM %s WHERE %s) ORDER BY k) FROM keys', name, condition)
    FROM unnest('{r,h,m,l}'::text[]) name, unnest(ARRAY['a = k', 'a < k', 'a <= k', 'k < a', 'k <= a', 'a > k AND a < k + 3',
        'a = k AND a <= 6', 'a = ANY (ARRAY[k, 2 * k, NULL])', 'a > ANY (ARRAY[k, 8])', 'a = k OR a IS NULL', 'k = 0 OR a = k',
        'a = k AND b = chr(120 + k::int % 2)', 'a = k + length(b)']) condition ORDER BY name, condition \gexec
-- A subquery runs once for all partitions.
CREATE SEQUENCE s;
SELECT count(*) FROM l WHERE a = (SELECT nextval('s')) + (SELECT nextval('s'));
SELECT currval('s');
-- A value finds the partition that its row was put in, whatever the types of key and value.
CREATE TYPE digit AS ENUM ('1', '2', '3', '4', '5', '6');
CREATE DOMAIN padded AS char(3);
CREATE FUNCTION found(key text, value text) RETURNS int8 LANGUAGE plpgsql AS $$
DECLARE count int8;
BEGIN
    EXECUTE format('CREATE TABLE t (a %s) PARTITION BY HASH (a)', key);
    CREATE TABLE t0 PARTITION OF t FOR VALUES WITH (MODULUS 2, REMAINDER 0);
    CREATE TABLE t1 PARTITION OF t FOR VALUES WITH (MODULUS 2, REMAINDER 1);
    EXECUTE format('INSERT INTO t SELECT i::text::%s FROM generate_series(1, 6) i', key);
    EXECUTE format('SELECT count((SELECT a FROM t WHERE i::text::%s = a)) FROM generate_series(1, 6) i', value) INTO count;
    DROP TABLE t;
    RETURN count;
END $$;
SELECT found('int8', 'int2'), found('varchar(5)', 'text'), found('text', 'name'), found('char(3)', 'char(5)'), found('padded', 'char'),
    found('varchar', 'char(2)'), found('numeric(5,2)', 'int'), found('float4', 'float8'), found('digit', 'digit'), found('jsonb', 'jsonb');
