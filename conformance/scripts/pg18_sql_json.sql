-- start: --postgres-version 18
set timezone = 'Europe/Berlin';
select count(*), count(*) filter (where catcode <> 'U') from pg_get_keywords();
select quote_ident('json_table'), quote_ident('path'), 'json[]'::regtype, json '{}';
create table orders (id int, doc jsonb, raw text check (raw is json object with unique keys),
  total numeric(6,2) generated always as (json_value(doc, '$.total' returning numeric(6,2) default 0 on empty)) stored);
-- The NULL document comes first: behind an empty result, PostgreSQL applies ON EMPTY to it too.
insert into orders values (3, null, null),
  (1, '{"total": 12.345, "who": "Ann", "items": [{"sku": "a", "n": 2, "lots": [7, 8]}, {"sku": "b", "n": "x"}], "tags": ["new"]}', '{}'),
  (2, '{"who": null, "items": []}', '{"a": [1]}');
insert into orders (raw) values ('{"a": {"b": 1, "b": 2}}');
create index orders_who on orders (json_value(doc, '$.who'));
create index orders_raw on orders (json_query(raw, '$.a[$i]' passing '0' format json as i));
create index on orders (json_exists(doc, '$.at.datetime() < $t' passing date '2020-01-01' as t));
create index on orders (json_array(date '2020-01-01' + id returning jsonb));
set enable_seqscan = off;
set enable_bitmapscan = off;
explain (costs off) select id from orders where json_value(doc, '$.who') = 'Ann';
select id, total from orders where json_value(doc, '$.who') = 'Ann';
select id from orders where json_query(raw, '$.a[$i]' passing '0' format json as i) = '1';
reset enable_seqscan;
select pg_get_indexdef('orders_raw'::regclass), pg_get_constraintdef(oid) from pg_constraint where conrelid = 'orders'::regclass;

-- Constructors and predicates.
create view built as select json_object('id' value id, 'raw': raw format json absent on null with unique) as o,
  json_array(id, raw, doc -> 'who' null on null returning varchar(40)) as a, json(raw with unique keys) as j,
  json_scalar(total) as s, json_serialize(raw returning bytea) as b, (doc -> 'who') is not json scalar as p,
  json_array(select generate_series(2, id)) as q from orders;
create view gathered as select json_objectagg(id: raw absent on null returning jsonb) filter (where id > 1) as o,
  json_arrayagg(raw format json order by id desc) as a, json_arrayagg(count(*) returning text) over () as w from orders;
select json_object(), json_array(returning jsonb), json_object('{a,1}');
select json_object('k': null, 'k': 1 absent on null with unique);
select jsonb_object_agg_unique_strict(id / 2, raw) from orders;
select json_agg_strict(raw), jsonb_agg_strict(raw), json_object_agg_strict(id, raw) from orders where id = 3;
select json_array(1234 returning char(3));

-- Query functions. A DEFAULT is computed only where it is needed.
create domain positive as int check (value > 0);
create type item as (sku text, n int);
create view asked as select json_exists(doc, 'strict $.tags' unknown on error) as e,
  json_query(doc, '$.items[*].sku' returning text[] with wrapper empty on empty) as skus,
  json_query(doc, '$.items[0]' returning item) as first, json_query(doc, '$.who' returning text omit quotes) as who,
  json_value(doc, '$n - 1' passing id as n returning positive default 9 on error) as n from orders, (select) one;
drop domain positive;
create sequence needed;
select json_value(d, '$[0]' returning int default nextval('needed') on empty default -nextval('needed') on error)
from unnest('{[50],[],[true],[60],[]}'::jsonb[]) d;
select json_value(doc, '$.items' error on error) from orders;
select json_value(doc, '$.nothing' returning positive default 0 on empty) from orders;
select json_query('1', '$d' passing timestamptz 'infinity' as d);
prepare ask as select json_value($1, $2 passing $3 as v), json_object('k': $3);
execute ask('{"a": "x"}', '$.a ? (@ == $v)', 'x');

create view lines as select o.id, t.* from orders o left join json_table(o.doc, '$' passing 7 as least columns (
  nested '$.items[*]' as items columns (line for ordinality, sku char(2), n int default -1 on error,
    has_lots int exists path '$.lots', nested path '$.lots[*] ? (@ >= $least)' columns (lot int path '$')),
  nested '$.tags[*]' columns (tag text format json path '$'), who text)) t on true;
select * from json_table('[1]', 'strict $.a' columns (a int) error on error);
select * from json_table('[1]', '$' as a columns (a int));
select count(*), sum(i) from json_table((select jsonb_agg(json_object('i': i)) from generate_series(1, 3000) i), '$[*]' columns (i int));
select pg_get_viewdef('lines'), pg_get_viewdef('asked');

-- The views are read after they have been made again from their definitions.
do $$ declare v text; begin
  foreach v in array '{built,gathered,asked,lines}'::text[] loop
    execute format('create or replace view %s as %s', v, pg_get_viewdef(v));
  end loop;
end $$;
select * from built;
select * from gathered;
select * from asked;
select * from lines;

select p, jsonb_path_query_array_tz(d::jsonb, p::jsonpath, silent => true) from (values
  ('["12", 1.5, "x"]', '$.integer()'), ('[1234.567]', '$.decimal(6, -1)'), ('["no", 3]', '$.boolean().string()'),
  ('"2024-07-01 23:30:00.46"', '$.timestamp_tz(1)'), ('"2024-07-01T23:30:00Z"', '$.date()'), ('1', '0x1_0 + 1_0.5')) v(d, p);
select jsonb_path_query('"2024-07-01"', '$.timestamp_tz()');
select jsonb_strip_nulls('[null, {"a": [null]}]', true), json_strip_nulls('[null, 1]', true), 'null'::jsonb::int is null,
  jsonb_populate_record_valid(null::item, '{"n": "x"}');
-- Only objects of jsonb take JSON's null for absent.
select json_object('a': 1, 'a': 'null'::jsonb, 'b': 'null'::json absent on null), json_object('a': 'null'::json absent on null),
  json_objectagg('a': 'null'::jsonb absent on null), json_array('null'::jsonb);
-- Numbers that fit a column of JSON_TABLE, and those that do not.
select * from json_table('[1, -2147483649, 1.0, 1.255, 1e2, 99999999999999999999, "7"]', '$[*]'
  columns (i int path '$', b int8 path '$', n numeric(5, 2) path '$', u numeric path '$'));
select * from json_table('[1.5]', '$[*]' columns (i int path '$' error on error));
select json_query('1.0', '$' returning int omit quotes), json_query('12', '$' returning int8 omit quotes), json_value('1.255', '$' returning numeric(3, 2));
