-- start: --postgres-version 18
\pset format unaligned
\pset tuples_only on
\pset null ~
create function try(expression text) returns text language plpgsql as $$
declare result text;
begin
  execute 'select (' || expression || ')::text' into result;
  return result;
exception when others then return sqlstate || ' ' || sqlerrm;
end $$;
set timezone = 'UTC';
-- Numbers.
select 0xCafe, -0o17, 0b_1_1, 12_345.6_7e1_0, pg_typeof(-0x8000_0000), -0xffffffffffffffffffffffffffffffffff;
select text, try(text), try(quote_literal(text) || '::int2'), try(quote_literal(text) || '::numeric'),
  try(quote_literal(text) || '::oid') from unnest('{0x7f,-0x8000,0x8000,1_0,1__0,1_,0b,0o8,017,1_0.5}'::text[]) text;
select 7.0 ^ 25, 0.3 ^ 40, width_bucket(0, -1e90::float8, 1, 5), to_bin(-3), to_oct(4096::int8);
select erf(0.5)::numeric(12, 10), erfc(2)::numeric(12, 10), gamma(6), lgamma(0.25)::numeric(12, 10), try('gamma(-2)');
select to_number(' mcmxciv', 'RN'), try($$to_number('IIX', 'RN')$$), try($$to_char(4, 'RN0')$$);
select width_bucket(0, -1e90, 1, 5), to_number('725', '9V99');
select setseed(0.25);
select random(1, 6), random(-5e18::int8, 5e18::int8), random(0.5, 9.999), random(0, 1e45 + 0.1), random(2.0, 2),
  random_normal(10, 2)::numeric(12, 8) from generate_series(1, 4);
select random(2, 1);
-- Bytes and UUIDs.
select crc32('redoubt'), crc32c('redoubt'), reverse('\x0102'::bytea), (-2)::bytea, '\xff'::bytea::int2, '\xffff'::bytea::int2;
select '\x010203'::bytea::int2;
select bool_and(id > before), min(uuid_extract_version(id))
  from (select id, lag(id) over (order by n) before from (select n, uuidv7() id from generate_series(1, 500) n) a) b;
select uuid_extract_timestamp(uuidv7('-2 days')) - now() between '-49 h' and '-47 h', uuid_extract_version(uuidv4());
select uuid_extract_timestamp(id), uuid_extract_version(id) from unnest('{0190a5d3-7c4e-7abc-9def-0123456789ab,
  5f0e8a10-3c2b-11ef-8000-0123456789ab,00000000-0000-7000-0000-000000000000}'::uuid[]) id;
select uuidv7('-100 years');
-- Aggregates and arrays.
select any_value(a), min(b), max(b), min(t), max(t) from (values (null, 'x'::bytea), (4, 'ab'), (4, 'b')) t (a, b);
select array_sort(a), array_sort(a, true), array_sort(a, false, true), array_reverse(a), array_sort(array_shuffle(a))
  from (values ('[0:4]={5,null,1,9,2}'::int[]), ('{{2,null},{2,1},{0,7}}'), ('{}')) t (a);
select array_sort('{b,A,a,B}'::text[] collate "en-x-icu"), array_dims(array_sample('[3:5]={1,2,3}'::int[], 2));
select array_sample('{1}'::int[], 2);
select hashbool(true), hashdate('2024-01-01'), hashbyteaextended('a', 1), timestamptz_hash('2024-01-01');
-- Soft errors.
create domain divisor as int check (12 / value > 1);
select text, pg_input_is_valid(text, type), (pg_input_error_info(text, type)).* from (values ('abc', 'varchar(2)'),
  ('99.95', 'numeric(3,1)'), ('3', 'divisor'), ('{30}', 'divisor[]'), ('{', 'jsonb'), ('no.such', 'regclass'), ('x', 'xid'),
  ('{{},{}}', 'int[]'), ('{1,{2}}', 'int[]'), ('{x"y"}', 'text[]'), ('[1:9999999999]={1}', 'int[]')) t (text, type);
select pg_input_is_valid('0', 'divisor');
select pg_input_is_valid('0', 'no_type');
select pg_basetype('divisor'), pg_basetype(7), to_regtypemod('numeric(5,2)'), to_regclass('1259'), to_regrole('a.b');
begin;
create type size as enum ('s');
alter type size add value 'm';
select 'm'::size;
savepoint inner_part;
alter type size add value 'l';
select try($$'l'::size$$);
rollback;
-- XML.
select xmltext('<"a" & b>');
select xmlserialize(document '<?xml version="1.0"?><a k="1"> <b>t<c> <d/></c></b><!--n--><e> </e></a>' as text indent);
select xmlserialize(content 'x<a><b/></a> <c></c>' as text indent);
select xmlserialize(document '<p><br/>an <i>old</i> <b>oak</b></p>' as text indent);
create view shown as select xmlserialize(content '<a/>' as text indent) a, xmlserialize(content '<a/>' as text) b, system_user;
select *, pg_get_viewdef('shown') from shown;
-- Text search.
select ts_headline('simple', 'red fox and red hen saw one red barn near the old mill', query, 'MinWords=2, MaxWords=6')
  from unnest('{red <-> barn,red & mill,hen & saw | old & !cow,red & !fox}'::tsquery[]) query;
select to_tsvector('estonian', 'raamatutest majades');
-- A multirange type follows its range type.
create type span as range (subtype = float4, multirange_type_name = spans);
revoke usage on type spans from public;
alter type spans owner to pg_monitor;
revoke usage on type span from public;
alter type span owner to pg_monitor;
select typowner::regrole, has_type_privilege('pg_signal_backend', oid, 'usage') from pg_type where typname = 'spans';
