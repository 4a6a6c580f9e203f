-- Containment and overlap of arrays that are long enough to be sorted.
CREATE TABLE arrays (name text, a int[]);
INSERT INTO arrays SELECT 'shuffled', array_agg(i * 37 % 101) FROM generate_series(1, 100) i;
INSERT INTO arrays SELECT 'even', array_agg(i % 50 * 2 + 2) FROM generate_series(1, 200) i;
INSERT INTO arrays SELECT 'odd and null', array_agg(i * 2 - 1) || NULL::int FROM generate_series(1, 50) i;
INSERT INTO arrays SELECT 'nulls', array_fill(NULL::int, ARRAY[40]);
SELECT x.name, y.name, x.a @> y.a AS contains, x.a <@ y.a AS contained, x.a && y.a AS overlaps,
       x.a::text[] @> y.a::text[] AS as_text, x.a::numeric(9, 2)[] @> y.a::numeric[] AS as_numeric,
       x.a::text::xid[] @> y.a::text::xid[] AS without_order
FROM arrays x, arrays y ORDER BY 1, 2;
SELECT a::float8[] || '{NaN,-0}' @> (a::float8[] || '{0,NaN}') FROM arrays WHERE name = 'even';

-- The arrays of statistics have elements of any type. PostgreSQL refuses some of these sooner, with another code.
CREATE TABLE mixed AS
SELECT i % 3 AS a, (i % 3)::text AS b, int4range(0, i % 3 + 1) AS c FROM generate_series(1, 30) i;
ANALYZE mixed;
CREATE FUNCTION fails(query text) RETURNS boolean LANGUAGE plpgsql AS $$
BEGIN
    EXECUTE query;
    RETURN false;
EXCEPTION WHEN datatype_mismatch OR undefined_function THEN
    RETURN true;
END $$;
SELECT fails(format(query, $$pg_stats WHERE tablename = 'mixed'$$)) FROM (VALUES
    ('SELECT 1 FROM %s ORDER BY most_common_vals'),
    ('SELECT count(*) OVER (PARTITION BY most_common_vals) FROM %s'),
    ('SELECT 1 FROM %s ORDER BY ROW(1, most_common_vals)')) AS queries (query);
-- More elements than are sorted at a time.
SELECT a @> b AS contains, a @> (b || 0) AS with_one_more
FROM (SELECT ARRAY(SELECT generate_series(250000, 1, -1)) AS a, ARRAY(SELECT generate_series(1, 250000, 4999)) AS b) s;
