-- The operator classes of extensions find what a scan finds.
\pset format unaligned
\pset tuples_only on
\pset null (null)
select format('create extension %I', unnest('{btree_gin,btree_gist,citext,hstore,intarray,ltree,pg_trgm}'::text[])) \gexec
create type mood as enum ('low', 'high');
create table t as select i, i % 7 = 0 as flag, (i / 3.0 - 100)::numeric(8, 2) n, left(m, 2)::char(4) c, left(m, 2)::varchar v, m::uuid u, (enum_range(null::mood))[i % 3] e,
  ('10.' || i % 200 || '.0.0/16')::cidr net, repeat('x', 200) || i long, translate(left(m, 14), '012', ' Ä_') s, upper(left(m, 8))::citext ci,
  hstore(array['k' || i % 50, 'z'], array[nullif(i % 4, 0)::text, left(m, 2)]) h, (array[i % 40, i % 70, -i])[:i % 4] a, p, array[p, 'top'] ps
from generate_series(1, 1200) i, md5(i::text) m, subpath(concat_ws('.', left(m, 1), i % 12, i)::ltree, 0, i % 4) p;
create function found(condition text, out rows text, out indexed bool) language plpgsql set enable_seqscan = off as $$
declare plan json;
begin
  execute 'select (count(*), sum(i))::text from t where ' || condition into rows;
  execute 'explain (format json) select i from t where ' || condition into plan;
  indexed := plan::text like '%Index Cond%';
end $$;
create table conditions as select unnest(array[
  'i = 77', 'i < 30', '1190 <= i', 'i > 100 and i <= 300 and flag', 'n < -90.5', 'n = 1', $$c = 'c4 '$$, $$v > 'fa'$$, $$u = md5('5')::uuid$$, $$e > 'low'$$,
  $$net = '10.7.0.0/16'$$, $$long > repeat('x', 200) || 98$$, $$s like '%abc%'$$, $$s ilike 'ä3%'$$, $$s like '%a\_b%'$$, $$s like '%a_b'$$, $$s like '%5 a%'$$, $$s like '%'$$,
  $$s ~ '^ab|cde?f|33+4$'$$, $$s ~* 'AB\d5'$$, $$s ~ '(ab|cd)[3-5]'$$, $$s % 'c4ca4 38a'$$, $$'c4ca' <% s$$, $$s %>> 'c4ca4'$$, $$s % ''$$, $$s = 'c4ca4_38a b9_3'$$,
  $$ci::text ilike '%abc%'$$, $$h ? 'k7'$$, $$h @> 'k8=>NULL'$$, $$h @> 'k7=>3'$$, $$h @> ''$$, $$h ?| '{k1,k2,NULL}'$$, $$h ?& '{k1,z}'$$, $$h ?& '{}'$$, $$h ?| '{}'$$,
  $$a && '{3,-7}'$$, $$a @> '{2,42}'$$, $$a = '{}'$$, $$a @@ '2&!42|-3'$$, $$a @@ '!1'$$]) c;
begin;
select format('create index on t using gin (%s)', unnest('{"i, flag",n,c,v,u,e,net,long,s gin_trgm_ops,ci gin_trgm_ops,h,a gin__int_ops}'::text[])) \gexec
select * from conditions, found(c);
rollback;
select format('create index on t using gist (%s)', unnest('{"i, flag",n,c,v,u,e,net,long,s gist_trgm_ops,ci gist_trgm_ops,h,a gist__intbig_ops,p,ps}'::text[])) \gexec
select * from conditions, found(c);
select * from unnest(array['i <> 5', $$p <@ 'c.1'$$, $$p @> 'e.3.3.x'$$, $$p <@ ''$$, $$p >= 'f.2'$$, $$p ~ 'a.1*.*'$$, $$p ~ '*.7.*'$$,
  $$ps <@ 'c.2'::ltree$$, $$ps ~ '*.7.*'$$, $$ps @ 'top & !a'$$, $$ps ? '{a.2,b.*}'$$]) c, found(c);
set pg_trgm.similarity_threshold = 0.1;
select * from found($$s % 'c4ca4 38a'$$);
select s from t order by s <-> 'c4ca4 38a' limit 1;
create table bookings (room int, kind varchar, during int4range, exclude using gist (room with =, during with &&), exclude using gist (room with =, kind with <>));
insert into bookings select i % 50, 'desk', int4range(i, i + 50) from generate_series(1, 600) i;
insert into bookings values (7, 'desk', '[310,311)');
insert into bookings values (70, 'desk', '[1,2)'), (70, 'hall', '[2,3)');
\d bookings
select 3 <-> 10, 2.5::float8 <-> 1, date '2020-01-01' <-> '2020-03-01', time '10:00' <-> '08:30', timestamp '2020-01-01' <-> '2020-01-03 01:00', 1::money <-> 3::money, interval '1 day' <-> '1 hour';
select 2147483647 <-> -1;
