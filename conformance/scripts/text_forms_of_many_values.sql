-- Text forms, read and written, over values of every length.
set timezone = 'Europe/Berlin';
create table seed as select i, hashint8extended(i, 1) >> (i % 64) as n from generate_series(1, 3000) i;
select md5(string_agg(n::text, ' ' order by i)), bool_and(n::text::int8 = n) from seed;
select '-9223372036854775808'::int8, '999999999999999999'::int8, ' -0 '::int, '+7'::int2, 100000000, 99999999;
select '-'::int;
select '2147483648'::int;
create table number as select i, (n || 'e' || i % 37 - 24)::numeric as x from seed;
select md5(string_agg(concat_ws(' ', x, round(x, i % 11 - 2), x::numeric(40, 2)), ' ' order by i)) from number;
select md5(string_agg(concat_ws(' ', x::float8, x::float4, x::float8 / 3, 2::float8 ^ (i % 200 - 100)), ' ' order by i)) from number;
select 0.00, 0e5, 1e-9, 10000.0001, 1e15::float8, 999999999999999::float8, 5e-324::float8, 999999::float4, 1e6::float4, 1e23::float8;
select x::numeric(4, 2) from (values (99.99), (0.00), ('NaN'), (-0.01)) v(x);
select x::numeric(4, 2) from (values (100.00), (1)) v(x);
select md5(string_agg(concat_ws(' ', t, t::date, t::timetz, t - '2000-01-01', to_json(t), md5(i::text)::uuid), ' ' order by i)),
  bool_and(t::text::timestamptz = t and (to_json(t) #>> '{}')::timestamptz = t)
from (select i, timestamptz '2000-01-01' + (n / 100 || ' us')::interval as t from seed) s;
select t, t::timestamptz, t::timestamp, t::timestamp(1) from unnest(array['2024-03-31 02:30:00', '2024-10-27T02:30:00',
  '2024-02-29 23:59:60', '2024-02-29 24:00:00', '0001-01-01 00:00:00+15:59', '9999-12-31 23:59:59.999999-03',
  '2024-01-01T10:00:00.05Z', '2024-01-01 10:00:00.1234567+01', '2024-01-01 10:00:00-00:30', '2024-01-01 10:00:00+0530']) t;
select '2023-02-29 10:00:00'::timestamp;
select '2023-02-28 10:00:00+16'::timestamp;
select '0000-01-01 10:00:00'::timestamptz;

create table document(j jsonb);
insert into document values ('{}'), ('[]'), ('null'), ('"a\"\\\n\u0001ä"'), ('-0.0'), ('[1]'), ('1e-7'), ('1e9'),
  ('{"": [], "a\tb": {"c": [true, false, null, -12345.678900, [{}]]}, "ä": ""}');
select j, j::text = (jsonb_build_array(j) -> 0)::text from document;
create table wide as select jsonb_object_agg(i, jsonb_build_array(x, i, chr(i % 200 + 1))) as j from number;
select md5(j::text), md5(jsonb_pretty(j)), j::text::jsonb = j from wide;
select to_jsonb('NaN'::numeric), to_jsonb('-inf'::float8), to_json('a"'::char(4)), to_json('{"a" : 1}'::json);

select '{ a b , "" ,"c\"d", e\  ,null,"null", ä}'::text[], '{{ 1 ,2},{-3,NULL}}'::int[], array[box '(1,1),(0,0)', null];
select octet_length('ä'::char(65)), octet_length(''::char(200)), left('abä', 2), left('aäb', 2), left('ää', 3), substr('abäc', 3, 1);
