-- Conditions move into subqueries and across outer joins where that changes no answer.
create table t (a int primary key, b int, s smallint, c char(3), l bigint);
insert into t select i, i % 10, 1, 'x', i % 2 from generate_series(1, 2000) i;
analyze t;
create function plan_has(query text, part text) returns int language plpgsql as $$
declare line text; found_in int := 0;
begin
  for line in execute 'explain ' || query loop found_in := found_in + (line ~ part)::int; end loop;
  return found_in;
end $$;
select plan_has(query, 'Index Cond: \(a = 5\)'), query from (values
  ('select * from (select a, sum(b) from t group by a) s where a = 5'),
  ('select a, sum(b) from t group by a having a = 5'),
  ('select * from (select a from t union select a from t) s where a = 5'),
  ('select * from (select distinct a, b from t) s where a = 5'),
  ('select * from (select a, rank() over (partition by a order by b) from t) s where a = 5'),
  ('select * from (select a, generate_series(1, b) from t) s where a = 5'),
  ('select * from t left join (select a, count(*) from t group by a) s using (a) where t.a = 5'),
  ('select * from t where not (a <> 5 or b = 0)'),
  ('select * from t where a = 5 or null'),
  ('select * from (select a from t limit 9) s where a = 5')) q(query);
-- Where it would change the answer, a condition stays.
select * from (select a, rank() over (order by a) from t) s where a = 5;
select * from (select distinct on (b) a, b from t order by b, a) s where a = 15;
select * from (select b, count(*) from t group by rollup (b)) s where b is null;
select * from (select 1 as one, count(*) from t) s where one = 2;
select one from (select 1 as one, count(*) from t) s where one = 1;
select * from (select b, max(a) from t group by b) s where max = 1995;
select * from ((select a from t order by a limit 2) union all select 3) s where a > 1 order by a;
-- A constant on the nullable side says nothing about the rows that the join makes up.
select t.a, u.b from t left join t u on u.a = t.a and u.b = 2 where t.a < 4 order by u.b, t.a;
select u.b, count(*) from t left join t u on u.a = t.a and u.b = 2 group by 1 order by 1;
select t.a, u.a, v.a from t left join t u on u.a = 1 left join t v on v.a = 1 and v.a = 2 where t.a = 1;
-- Left joins that add nothing.
select plan_has('select t.b from t left join t u on u.a = t.b', 'Scan');
select count(*) from t left join t u on u.b = t.a;
select count(*) from t left join (t u join t v on v.a = u.b) on v.a = t.a;
-- A branch that a constant rules out is not scanned, and nothing in it is computed.
select plan_has($$select * from (select 'x'::text k, a from t union all select 'y', a from t) s where k in ('y', 'z')$$, 'Scan');
select count(*) from t where 1 / (a - a) = 1 and 1 in (2, 3);
select count(*) from t where 1 / (a - a) = 1 or 1 is distinct from nullif(1, 1);
-- Statistics across types and in lists.
select condition, plan_has('select * from t where ' || condition, 'rows=' || expected || ' ') from (values
  ('s = 1', 2000), ('l = 1', 1000), ('b = 1::bigint', 200), ('l <= 0', 1000), ('s > 1', 1), ('c = ''x''', 2000),
  ('b in (1, 2, 77)', 400), ('b not in (1, 2)', 1600), ('l = any (''{1}''::int[])', 1000)) q(condition, expected);
-- A domain without constraints is not checked, until it gets one.
create domain d as int;
prepare cast_to_domain(int) as select $1::d, 0::d;
execute cast_to_domain(1);
alter domain d add check (value > 0);
execute cast_to_domain(1);
-- Indexes serve min and max, prefixes of patterns and row comparisons.
create table w as select nullif(a, 2000) as a, b, 'k' || a as v from t;
create index on w (v text_pattern_ops);
create index on w (a, b);
analyze w;
select plan_has(query, 'Index Cond'), query from (values ('select max(a) from w'),
  ('select * from w where v like ''k123%'''), ('select * from w where v ~ ''^(k12)$'''),
  ('select * from w where (a, b) > (1990, 0) order by a, b limit 2')) q(query);
select (select max(a) from w), (select min(a) from w where b = 7), (select max(a) from w where a < 0);
select a from w where (a, b) > (1997, 7) or (a, b) <= (1, 1) order by a;
select count(*) from w where v like 'k12_';
select count(*) from w where v like 'k\12';
select count(*) from w where v ~ '^k1234?';
select count(*) from w where v ~ '^(k12|k3)$';
select count(*) from w where v ~ '^(k123)?(k1)$';
-- Inner sides are hashed or cached.
\set query 'select count(*) from w where a = 77 or not exists (select from t where t.b = w.a and t.l = 1)'
select plan_has(:'query', 'hashed');
:query;
\set query 'select sum(n) from t, lateral (select count(*) n from w where w.b < t.b and a < 50) l'
select plan_has(:'query', 'Memoize');
:query;
-- A join condition reaches the branches of a UNION ALL.
insert into t select i, 0 from generate_series(2001, 6000) i;
analyze t;
\set query 'select * from w left join (select a, b from t union all select a, a from t) u on u.a = w.b where w.a = 17 order by 5'
select plan_has(:'query', 'Seq Scan');
:query;
-- A left join that is done before the one to its left takes its condition along.
create table few as select 1 as a union all select 2;
create table nothing (a int);
analyze few, nothing;
select count(*), count(f.a), count(n.a) from t left join few f on f.a = t.b left join nothing n on n.a = f.a;
select count(*), count(f.a), count(g.a) from t left join few f on f.a = t.b left join few g on g.a = f.a + 1;
select attname, description from pg_class c left join pg_attribute on attrelid = c.oid and attnum > 0
  left join pg_description on objoid = attrelid and objsubid = attnum where relname = 'w' order by attnum;
