-- ltree, intarray and tablefunc.
\pset format unaligned
\pset tuples_only on
\pset null (null)
create extension ltree;
create extension intarray;
create extension tablefunc;
create table paths as select unnest('{"",a,a.b,a.b.c,a.bb,a_b.C,ab,a.b.b.b,Ä.x_yz.c}'::ltree[]) p;
select p, nlevel(p), p @> 'a.b', p <@ 'a.b', p || 'z'::text, 'z'::text || p, index(p, 'b'), index(p, 'b', -2), lca(p, 'a.b.x') from paths order by p;
select q, array(select p from paths where p ~ q order by p) from unnest(array['*', 'a.*{1}', '*.c@', 'a*.*{,1}', '!a.*', 'a.b{2,}', 'a|ab.!c{,}', '*.y*%.*', 'b_a%.*{0,}', '*.b.*{1,2}', 'ä@.*']::lquery[]) q;
select q, array(select p from paths where p @ q order by p) from unnest(array['a & !c', 'ab|bb|c@', '!(a | ab) & (yz% | C)', '!!b*', 'a | b & c']::ltxtquery[]) q;
select subltree(p, 1, 2), subpath(p, 1), subpath(p, -2, 1), subpath(p, 0, -1), subpath(p, 1, 0), p ? '{x,a.*}', ltree2text(p), ltree_send(p) from text2ltree('a.b.c') p;
select a @> 'a.b.c'::ltree, a <@ 'x'::ltree, a ~ '*.y', a @ 'b', a ?@> 'a.b.c', a ?<@ 'x', a ?~ 'z', a ?@ 'y', lca(a) from (values ('{a.b,x.y}'::ltree[]), ('{}')) v(a);
select subpath('a', 1);
select 'a..b'::ltree;
select 'a.'::ltree;
select 'a-b'::ltree;
select repeat('a', 256)::ltree;
select (repeat('a.', 65535) || 'a')::ltree;
select '*{2,1}'::lquery;
select '*{70000}'::lquery;
select 'a|*'::lquery;
select '(a'::ltxtquery;
select #a, sort(a), sort(a, 'DESC'), uniq(a), a # 1, a + 7, a + a, a - 3, a - '{1}'::int[], a | 0, a | '{9,1}'::int[], a & '{3,2,8}', a && '{2}', a @> '{1,1}', a <@ '{1,2,3}'
from (values ('{3,3,1,2,3}'::int[]), ('{}'), ('[0:1]={3,1}'), ('{{4,3},{2,1}}')) v(a);
select s, array_agg(subarray('{1,2,3,4}', s, l)::text order by l) from generate_series(-5, 5) s, generate_series(-2, 2) l group by s order by s;
select q, '{1,2}'::int[] @@ q, q ~~ '{-3}'::int[] from unnest(array['1&(2|-3)', '!1', '1|2|3&4', '!(1&2)', '1&!2|-3']::query_int[]) q;
select '1&'::query_int;
select sort('{1,NULL}');
create table sales (shop text, month int, amount int);
insert into sales values ('x', 1, 10), ('x', 2, 20), ('x', 3, 30), ('y', 2, 5), (null, 1, 1);
select * from crosstab('select * from sales order by 1, 2') t(shop text, a int, b int);
select * from crosstab3('select shop, month, amount::text from sales order by 1, 2');
select * from crosstab('select shop, upper(shop), month, amount from sales order by 1', 'values (2), (1)') t(shop text, extra text, feb numeric(4, 1), jan int);
select * from crosstab('select 1, 2') t(a int, b int);
select * from crosstab('select * from sales') t(shop text, a text);
select * from crosstab('select * from sales', 'values (1), (1)') t(shop text, a int, b int);
select * from crosstab('select * from sales', 'values (1)') t(shop text, a int, b int);
create table staff (id int, boss int);
insert into staff values (1, null), (2, 1), (3, 1), (4, 2);
select * from connectby('staff', 'id', 'boss', '1', 1) t(id int, boss int, level int);
select * from connectby('staff', 'id', 'boss', '4', 0) t(id int, boss int, level int);
select * from connectby('staff', 'id', 'boss', 'id desc', '1', 0, '/') t(id int, boss int, level int, path text, n int);
update staff set boss = 4 where id = 1;
select * from connectby('staff', 'id', 'boss', '1', 0) t(id int, boss int, level int);
select count(*), round(avg(x)), round(stddev(x)) from normal_rand(5000, 7, 2) x;
\set VERBOSITY sqlstate
select * from crosstab('delete from sales returning *') t(shop text, a int);
create table endless as select $$select * from crosstab((table endless)) t(a int, b int)$$ q;
select * from crosstab((table endless)) t(a int, b int);
set role pg_monitor;
select * from crosstab('select * from sales') t(shop text, a int);
