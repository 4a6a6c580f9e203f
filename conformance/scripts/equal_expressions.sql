-- Which expressions count as the same in ORDER BY, GROUP BY and DISTINCT.
create table t (id int, pub int, a int[], j jsonb, i inet, c varchar(9));
insert into t values (1, 1, '{1,9}', '{"k": 1}', '10.0.0.1', 'b'), (2, 1, '{2,5}', '{"k": 2}', '11.0.0.1', 'a'),
  (3, 2, '{3,1}', '{"k": 1}', '10.0.0.2', 'b');
select a[:2] from t order by a[2];
select j @> '{"k": 1}', count(*) from t group by j @> '{"k": 1}' order by 1;
select i << '10.0.0.0/8', count(*) from t group by i << '10.0.0.0/8' order by 1;
select id <@ '[1,3)'::int4range, count(*) from t group by id <@ '[1,3)'::int4range order by 1;
select max((j || '{"n": 1.0}')::text), max((j || '{"n": 1.00}')::text) from t;
select j || '1.0' from t group by j || '1.00';
select string_agg(distinct c, ', ' order by c desc) from t;
-- Subqueries as keys.
select exists (select from t u where u.pub = t.pub), count(*) from t group by 1;
select (select max(id) from t u where u.pub = t.pub) + 1, count(*) from t
  group by (select max(id) from t u where u.pub = t.pub) order by 1;
select (select min(id) from t u where u.pub = t.pub) from t group by (select max(id) from t u where u.pub = t.pub);
select distinct (select t.pub) from t order by (select t.pub);
-- Set-returning functions as keys, and beside them.
select unnest(a), count(*) from t group by 1 order by 1;
select unnest(a) % 2, sum(id), generate_series(1, 2) from t group by 1 having sum(id) > 2 order by 1, 3;
select count(*) from t group by unnest(a) order by 1;
select * from (select pub, unnest(a) e, count(*) from t group by 1, 2) s where pub = 1 and e > 1 order by e;
select unnest(a), count(*) from t group by rollup (1) order by 1;
