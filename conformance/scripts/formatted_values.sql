-- Many values through exp, to_char, format, concat and functions of jsonb.
\pset format unaligned
\pset tuples_only on
select exp(x) from unnest('{0, 1, -1, 0.5, 2.302585092994045684, -2.302585092994045685, 1e-25, 36.9, 52.9, 53, -700.25, -5999}'::numeric[]) x;
select md5(string_agg(exp(round(i / 7.0, i % 9 + 8))::text, ',' order by i)) from generate_series(-500, 500) i;
select md5(string_agg(exp(i / 997.0)::text || power(1 + abs(i) / 100.0, i / 331.0 + 0.0001), ',' order by i)) from generate_series(-1500, 1500) i;
select to_char(t, 'YYYY-MM-DD HH24:MI:SS.US Dy Month FMDDth FMMM DDD J CC YYY Y SSSS FF2 AM TZ tz') from unnest('{2026-01-02 03:04:05.000067+00, 0044-03-15 00:00+00 BC, 12345-12-31 23:59:59+00}'::timestamp[]) t;
select to_char(i, 'YYYY MM DD HH24 HH12 MI SS MS FMHH24 FMMI SSSS DDD') from unnest('{0, -1 year -2 mons -3 days -04:05:06.007, 2562047788:00:54, -2562047788:00:54}'::interval[]) i;
-- More pictures than are cached, each used twice.
select md5(string_agg(to_char(-1234.5678, 'FM' || repeat('9', i % 25) || 'G990D00"x"') || to_char(1.5::float8, repeat('9', i % 25) || '0.00000000000000000'), ',' order by i)) from generate_series(1, 60) i;
select to_char(x, '9999999999999999.999') from unnest('{1e15, 1.5, 1e15}'::float8[]) x;
select to_char(1, '9.9.9');
select to_char(1, '9.9.9');
select format('%s|%5s|%-5s|%*s|%*s|%1s|%5I|%-6L|%L|%3s|%%', -2147483648, 12::int8, 'äö', 4, 'ü', -4, 7, 'long', 'A', 'it''s', null, null);
select format('%2$s %1$s %s', variadic array[1, 2]), format('%s%s', variadic array['a', null]), format('none', variadic null::int[]), format('none');
select format('%s %s', 1);
select format('%I', null);
select concat(1, null, -9223372036854775808, 2::int2, 'x', 1.50, true, 7::oid, 'int4'::regtype), concat(variadic array[1, null, 3]), concat(variadic null::int[]) is null;
select concat_ws(', ', null, 1, '', null, 2::int8), concat_ws('', 1, 2), concat_ws('-', variadic array[null, 'a', 'b']), concat_ws(null, 1) is null;
select jsonb_strip_nulls(j) from unnest(array['null', '1.50', '"a"', '[]', '{"a": null}', '[null, {"a": null, "bb": [null, {"c": null}], "b": false}]']::jsonb[]) j;
-- Every 32nd entry of an object holds an offset.
select jsonb_strip_nulls(jsonb_object_agg(i, case when i % 3 > 0 then jsonb_build_object('n', null, 'v', i) end))
  = jsonb_object_agg(i, jsonb_build_object('v', i)) filter (where i % 3 > 0) from generate_series(1, 200) i;
select length(jsonb_strip_nulls((repeat('{"n": null, "a": ', 1500) || '1' || repeat('}', 1500))::jsonb)::text);
-- Paths that consist of keys.
select j, p, jsonb_path_query_array(j, p, silent => true), j @? p
from unnest(array['{"a": {"b": 1.0}}', '{"a": {"b": null}}', '{"a": [{"b": 1}, {"b": 2}]}', '{"a": 1}', '{}', '[{"a": 1}]', '1']::jsonb[]) j,
  unnest(array['$', '$.a', '$.a.b', 'strict $.a.b', '$.c.b']::jsonpath[]) p order by j::text, p::text;
select jsonb_path_query('{"a": {}}', 'strict $.a.b');
