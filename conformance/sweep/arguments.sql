-- The arguments of the sweep (conformance/tests/server/sweep.rs).
--
-- Each type that a function takes has a `small` value. A type of variable length also has large ones, written over `n`, or
-- is listed as bounded. With n = 100,000 a large value should take about 2 MB of memory.

CREATE TABLE sweep.arguments (id serial, type regtype, shape text, value text);

INSERT INTO sweep.arguments (type, shape, value) VALUES
    -- Counts, lengths and steps.
    ('int2', 'small', '1'), ('int2', 'count', '32767'),
    ('int4', 'small', '1'), ('int4', 'count', '2000'),
    ('int4', 'count', '2000000000'), ('int4', 'count', '50000000'), ('int4', 'count', '-50000000'),
    ('int8', 'small', '1'), ('int8', 'count', '9000000000000000000'), ('int8', 'count', '50000000'),
    ('float4', 'small', '1'), ('float4', 'count', '1e30'),
    ('float8', 'small', '1'), ('float8', 'count', '1e15'), ('float8', 'count', '1e-9'),
    ('interval', 'small', $$'1 day'$$), ('interval', 'count', $$'1 microsecond'$$), ('interval', 'count', $$'100000 years'$$),
    ('timestamp', 'small', $$'2000-01-01'$$), ('timestamp', 'count', $$'290000-01-01'$$),
    ('timestamptz', 'small', $$'2000-01-01'$$), ('timestamptz', 'count', $$'290000-01-01'$$),
    ('numeric', 'small', '2'), ('numeric', 'count', '1e100000'), ('numeric', 'count', '1e-16000'),
    ('numeric', 'long', $$repeat('7', n) || '.' || repeat('3', n / 10)$$),

    -- Other values of a fixed or bounded size.
    ('bool', 'small', 'true'), ('"char"', 'small', $$'r'$$), ('name', 'small', $$'pg_class'$$), ('oid', 'small', '1259'),
    ('date', 'small', $$'2000-01-01'$$), ('time', 'small', $$'1:00'$$), ('timetz', 'small', $$'1:00+00'$$),
    ('money', 'small', '1'), ('uuid', 'small', $$md5('')$$), ('pg_lsn', 'small', $$'0/1'$$), ('tid', 'small', $$'(0,1)'$$),
    ('xid', 'small', $$'3'$$), ('xid8', 'small', $$'3'$$), ('cid', 'small', $$'0'$$), ('void', 'small', $$''$$),
    ('macaddr', 'small', $$'0:0:0:0:0:1'$$), ('macaddr8', 'small', $$'0:0:0:0:0:1'$$), ('aclitem', 'small', $$'=r/postgres'$$),
    ('inet', 'bounded', $$'10.0.0.1'$$), ('cidr', 'bounded', $$'10.0.0.0/8'$$), ('sweep.mood', 'small', $$'a'$$),
    ('regclass', 'small', $$'pg_class'$$), ('regtype', 'small', $$'text'$$), ('regproc', 'small', $$'now'$$),
    ('regprocedure', 'small', $$'now()'$$), ('regoper', 'small', $$'||/'$$), ('regoperator', 'small', $$'=(int,int)'$$),
    ('regconfig', 'small', $$'english'$$), ('regdictionary', 'small', $$'english_stem'$$), ('regrole', 'small', $$'sweeper'$$),
    ('regnamespace', 'small', $$'public'$$), ('regcollation', 'small', $$'"C"'$$), ('refcursor', 'bounded', $$'c'$$),
    ('point', 'small', $$'(1,1)'$$), ('lseg', 'small', $$'(0,0),(1,1)'$$), ('box', 'small', $$'(0,0),(1,1)'$$),
    ('line', 'small', $$'{1,1,1}'$$), ('circle', 'small', $$'(0,0),1'$$),
    ('int4range', 'bounded', $$'[1,2)'$$), ('int8range', 'bounded', $$'[1,2)'$$), ('numrange', 'bounded', $$'[1,2)'$$),
    ('daterange', 'bounded', $$'[2000-01-01,)'$$), ('tsrange', 'bounded', $$'[2000-01-01,)'$$),
    ('tstzrange', 'bounded', $$'[2000-01-01,)'$$),
    ('ean13', 'bounded', $$'9780393040029'$$), ('isbn', 'bounded', $$'9780393040029'$$), ('isbn13', 'bounded', $$'9780393040029'$$),
    ('ismn', 'bounded', $$'9790260000438'$$), ('ismn13', 'bounded', $$'9790260000438'$$), ('issn', 'bounded', $$'9771436452008'$$),
    ('issn13', 'bounded', $$'9771436452008'$$), ('upc', 'bounded', $$'0036000291452'$$),
    ('lo', 'bounded', '1'), ('cstring[]', 'bounded', $$'{1}'$$),
    ('cube', 'bounded', $$cube(array_fill(1.0::float8, '{100}'))$$), ('earth', 'bounded', 'll_to_earth(1, 1)'),
    ('vector', 'bounded', $$array_fill(1.0::real, '{16000}')$$), ('halfvec', 'bounded', $$array_fill(1.0::real, '{16000}')$$),
    ('sparsevec', 'bounded', $$'{1:1}/1000000000'$$),
    ('box2d', 'bounded', $$'BOX(0 0,1 1)'$$), ('box3d', 'bounded', $$'BOX3D(0 0 0,1 1 1)'$$),
    ('spheroid', 'bounded', $$'SPHEROID["WGS 84",6378137,298.257223563]'$$),

    -- Strings.
    ('text', 'small', $$'a'$$),
    ('text', 'long', $$repeat('a', 20 * n)$$),
    ('text', 'many', $$(SELECT string_agg('w' || i, ' ') FROM generate_series(1, 3 * n) i)$$),
    ('text', 'many', $$repeat('1,', 10 * n)$$),
    ('text', 'deep', $$repeat('(', 10 * n) || repeat(')', 10 * n)$$),
    ('bytea', 'small', $$'a'$$), ('bytea', 'long', $$convert_to(repeat('a', 20 * n), 'UTF8')$$),
    ('bit varying', 'small', $$B'1'$$), ('bit varying', 'long', $$(repeat('1', 20 * n) || '0')$$),

    -- Documents.
    ('json', 'small', $$'{"a": 1}'$$),
    ('json', 'many', $$'[' || repeat('1,', 10 * n) || '1]'$$),
    ('json', 'many', $$(SELECT json_object_agg('k' || i, i) FROM generate_series(1, n) i)$$),
    ('json', 'deep', $$repeat('{"a":', 1000) || '[' || repeat('1,', n) || '1]' || repeat('}', 1000)$$),
    ('jsonb', 'small', $$'{"a": 1}'$$),
    ('jsonb', 'many', $$(SELECT jsonb_agg(i) FROM generate_series(1, n / 2) i)$$),
    ('jsonb', 'many', $$(SELECT jsonb_object_agg('k' || i, i) FROM generate_series(1, n / 4) i)$$),
    ('jsonb', 'deep', $$repeat('{"a":', 1000) || '[' || repeat('1,', n / 4) || '1]' || repeat('}', 1000)$$),
    ('jsonpath', 'small', $$'$.**'$$),
    ('jsonpath', 'long', $$'$' || repeat('.**', n / 10)$$),
    ('jsonpath', 'many', $$'$[' || repeat('0 to last,', n / 10) || '0]'$$),
    ('xml', 'small', $$'<a>b</a>'$$),
    ('xml', 'many', $$'<a>' || repeat('<a>b</a>', 2 * n) || '</a>'$$),
    ('xml', 'deep', $$repeat('<a>', 200) || repeat('<a/>', n) || repeat('</a>', 200)$$),
    ('tsvector', 'small', $$'a:1 w1:2'$$),
    ('tsvector', 'many', $$(SELECT string_agg(format('w%s:%s', i, i % 16000 + 1), ' ') FROM generate_series(1, n / 2) i)$$),
    ('tsquery', 'small', $$'a'$$),
    ('tsquery', 'many', $$(SELECT string_agg(format('w%s:*', i), ' | ') FROM generate_series(1, n / 5) i)$$),
    ('tsquery', 'deep', $$repeat('w:* <-> ', n / 5) || 'w'$$),
    ('hstore', 'small', $$'a=>1'$$),
    ('hstore', 'many', $$(SELECT string_agg(format('w%s=>1', i), ',') FROM generate_series(1, n) i)$$),
    ('ltree', 'small', $$'a'$$), ('ltree', 'many', $$repeat('a.', n / 2) || 'a'$$),
    ('lquery', 'small', $$'*.a.*'$$), ('lquery', 'many', $$repeat('*.a.', n / 4) || 'b'$$),
    ('ltxtquery', 'small', $$'a'$$), ('ltxtquery', 'many', $$repeat('b | ', n / 20) || 'b'$$),
    ('query_int', 'small', $$'1'$$), ('query_int', 'many', $$repeat('0 | ', n / 20) || '0'$$),

    -- Lists.
    ('int[]', 'many', $$ARRAY(SELECT i * 7919 % n FROM generate_series(1, n) i)$$),
    ('text[]', 'many', $$ARRAY(SELECT 'w' || i FROM generate_series(1, n / 2) i)$$),
    ('text[]', 'long', $$ARRAY[repeat('a', 10 * n), repeat('a', 10 * n)]$$),
    ('text[]', 'deep', $$array_fill('a'::text, ARRAY[n / 64, 2, 2, 2, 2, 2])$$),
    -- Its elements are one string, so it is small until a function copies them.
    ('text[]', 'shared', $$array_fill(repeat('a', 500000), '{400}')$$),
    ('oidvector', 'small', $$'23'$$), ('oidvector', 'many', $$repeat('23 ', n)$$),
    ('int2vector', 'small', $$'1'$$), ('int2vector', 'many', $$repeat('1 ', n)$$),
    ('pg_snapshot', 'small', $$'3:3:'$$),
    ('pg_snapshot', 'many', $$(SELECT '3:9999999:' || string_agg(i::text, ',') FROM generate_series(3, n) i)$$),
    ('txid_snapshot', 'small', $$'3:3:'$$),
    ('txid_snapshot', 'many', $$(SELECT '3:9999999:' || string_agg(i::text, ',') FROM generate_series(3, n) i)$$),
    ('int4multirange', 'small', $$'{[1,2)}'$$),
    ('int4multirange', 'many', $$(SELECT range_agg(int4range(2 * i, 2 * i + 1)) FROM generate_series(1, n / 4) i)$$),
    ('sweep.pair', 'small', $$ROW('a', '{1}')$$),
    ('sweep.pair', 'long', $$ROW(repeat('"', 10 * n), array_fill(1, ARRAY[n / 2]))$$),

    -- Shapes.
    ('path', 'small', $$'[(0,0),(1,1)]'$$),
    ('path', 'many', $$(SELECT string_agg(point(i, i % 2)::text, ',') FROM generate_series(1, n) i)$$),
    ('polygon', 'small', $$'(0,0),(1,0),(1,1)'$$), ('polygon', 'many', $$polygon(n, '(0,0),1'::circle)$$),
    ('geometry', 'small', $$'POLYGON((0 0,1 0,1 1,0 0))'$$),
    ('geometry', 'long', $$(SELECT ST_MakeLine(ST_Point(i::float8 / n, i % 2)) FROM generate_series(1, n / 2) i)$$),
    ('geometry', 'long', $$ST_Buffer(ST_Point(0, 0), 1, n / 8)$$),
    ('geometry', 'many', $$(SELECT ST_Collect(ST_Point(i % 300 / 600.0, i / 300 / 600.0)) FROM generate_series(1, n / 2) i)$$),
    ('geometry', 'many', $$(SELECT ST_Collect(ST_Expand(ST_Point(i / 1000.0, 0), 0.0001)) FROM generate_series(1, n / 10) i)$$),
    ('geometry[]', 'shared', $$array_fill(ST_Buffer(ST_Point(0, 0), 1, 5000), '{400}')$$),
    ('geometry', 'deep', $$repeat('GEOMETRYCOLLECTION(', 100) || repeat('POINT(0 0),', n / 4) || 'POINT(1 1)' || repeat(')', 100)$$);

-- Types that hold the same values as another.
INSERT INTO sweep.arguments (type, shape, value)
SELECT alike, shape, format('(%s)::%s', value, type)
FROM sweep.arguments JOIN (VALUES
    ('text'::regtype, 'varchar'::regtype), ('text', 'bpchar'), ('text', 'citext'), ('geometry', 'geography')
) AS likeness (type, alike) USING (type);

-- Arrays of all other types.
INSERT INTO sweep.arguments (type, shape, value)
SELECT typarray, form.shape, format(form.value, arguments.value, format_type(type, -1))
FROM sweep.arguments JOIN pg_type ON oid = type, (VALUES
    ('small', 'ARRAY[(%s)::%s]'), ('many', 'array_fill((%s)::%s, ARRAY[n / 4])')
) AS form (shape, value)
WHERE arguments.shape IN ('small', 'bounded') AND typarray <> 0 AND type <> 'void'::regtype
    AND NOT EXISTS (SELECT FROM sweep.arguments own WHERE own.type = typarray AND own.shape = form.shape)
    AND (form.shape = 'small' OR typarray IN (SELECT unnest(proargtypes::oid[]) FROM pg_proc));

-- Input formats: a function that makes the type from the other gets its large values in this form, besides the other's own.
CREATE TABLE sweep.formats (type regtype, written_as regtype, reader text, writer text);
INSERT INTO sweep.formats VALUES
    ('geometry', 'text', 'text|ewkt|sql', 'ST_AsText(%s)'), ('geometry', 'text', 'geojson', 'ST_AsGeoJSON(%s)'),
    ('geometry', 'text', 'gml', 'ST_AsGML(3, %s)'), ('geometry', 'text', 'kml', 'ST_AsKML(ST_SetSRID(%s, 4326))'),
    ('geometry', 'json', 'geojson', 'ST_AsGeoJSON(%s)::json'), ('geometry', 'jsonb', 'geojson', 'ST_AsGeoJSON(%s)::jsonb'),
    ('geometry', 'bytea', 'wkb|^geometry$', 'ST_AsBinary(%s)'), ('geometry', 'bytea', 'twkb', 'ST_AsTWKB(%s)'),
    ('geography', 'text', 'text', 'ST_AsText(%s)'), ('geography', 'bytea', 'wkb|^geography$', 'ST_AsBinary(%s)'),
    ('tsquery', 'text', 'tsquery', '%s::text'), ('xml', 'text', 'xml', '%s::text'), ('ltree', 'text', 'ltree', '%s::text');
