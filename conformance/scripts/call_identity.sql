-- A window function in a subquery is its own, even if the outer query calls the same one.
create table orders (id int);
create table line (orders int, sku text);
insert into orders values (10), (20);
insert into line values (10, 'a'), (10, 'b'), (10, 'c'), (20, 'd');
select id, row_number() over (order by id),
  array(select row_number() over (order by sku) from line where line.orders = o.id) as line_numbers
from orders o order by id;
select id, count(*) over () as orders, (select count(*) over () from line where line.orders = o.id limit 1) as lines
from orders o order by id;
-- Each written volatile call is evaluated for itself, once for each row.
select array_agg(gen_random_uuid()) = array_agg(gen_random_uuid()) as same from generate_series(1, 3);
create sequence tickets;
create function draw() returns setof bigint language sql as $$ select nextval('tickets') $$;
select draw(), draw();
-- Inside expressions equal calls that return sets are one call.
create function pair(out a bigint, out b int) returns setof record language sql as $$ select nextval('tickets'), 0 $$;
select (pair()).*;
select nextval('tickets');
select draw(), draw() order by 1, 2;
select draw(), (select draw()) > 0;
select nextval('tickets');
-- A subquery's sets are its own.
select generate_series(1, 2), array(select generate_series(1, 2)), (select count(*) from generate_series(1, 2));
select unnest(a), (select sum(x) from unnest(a) x) from (values (array[1, 2]), (array[5])) v(a);
select unnest(a), array(select unnest(a)) from (values (array[1, 2])) v(a) group by 1, a order by 1;
select rank() over (order by id), s from (select id, (select rank() over (order by sku) from line limit 1) s from orders) o;
-- Volatile arguments, filters and orders of aggregates and window functions.
create view hundred as select i from generate_series(1, 100) i;
select array_agg(i order by random()) = array_agg(i order by random()) as ordered,
  array_agg(i) filter (where random() < 0.5) = array_agg(i) filter (where random() < 0.5) as filtered from hundred;
select distinct sum(random()) over () = sum(random()) over () as summed,
  first_value(random()) over () = first_value(random()) over () as first from hundred;
select setval('tickets', 100);
select count(nextval('tickets')) in (select 100), (count(nextval('tickets')), 1) < (100, 2) from hundred;
select currval('tickets');
select max((select random())) = max((select random())) as same from hundred;
-- Volatile keys of groups.
select count(*), sum(n) from (select random() < 0.5, count(distinct i) n from hundred group by 1) s;
select count(*) from (select random() a, random() b from hundred group by 1, 2) s where a = b;
select count(*) from (select random() a, (select random()) b from hundred group by 1) s where a = b;
select count(*) from (select random() a, random() b from hundred order by 1, 2) s where a = b;
select count(*) from (select distinct random() a, random() b from hundred) s where a = b;
select count(*) from (select (select random()) a, (select random()) b from hundred group by rollup (i)) s where a = b;
select current_date is null, (select current_date is null) from orders group by rollup (1) order by 1;
-- Calls that differ only in constants which compare as equal, or in the names of fields.
select max(id * interval '1 day'), max(id * interval '24 hours'), sum(id * 1.0), sum(id * 1.00) from orders;
select array_agg(box '(0,0),(1,1)'), array_agg(box '(1,1),(2,2)'), array_agg(circle '0,0,1'), array_agg(circle '1,1,1');
select json_agg(json '{"a":1}'), json_agg(json '{"a": 1}'), array_agg(point '1,2'), array_agg(point '2,1');
select array_agg(row(1, 2)), array_agg(row(1, 2.0)), array_agg(timetz '1:00+1'), array_agg(timetz '0:00+0');
select json_agg(a), json_agg(b) from (select 1 as x) a, (select 1 as y) b;
-- An argument of a window function is computed only on the row that it is taken from.
select i, lead(6 / i) over w, lag(i, 1, 6 / (1 - i)) over w, nth_value(6 / i, 2) over w
from generate_series(0, 2) i window w as (order by i);
select setval('tickets', 100);
select lag(nextval('tickets')) over () from generate_series(1, 3);
-- The arguments of a built-in function in SQL stay in their own query.
select col_description(unnest(array[1, 2]), 1) is null;
select col_description(grouping(id), 1) is null from orders group by rollup (id);
-- ORDER BY repeats a window call of SELECT DISTINCT.
select distinct count(*) over (partition by g / 3) from generate_series(1, 6) g order by count(*) over (partition by g / 3) desc;
select distinct count(*) over (partition by g / 3) from generate_series(1, 6) g order by count(*) over (partition by g / 2);
