-- How often a volatile function is called, also where nobody reads its result.
create sequence calls minvalue 0 start 0;
select nextval('calls');
create function tick(a int default 0) returns int language plpgsql as $$ begin perform nextval('calls'); return a; end $$;
create function count_calls(query text) returns bigint language plpgsql as $$
declare before bigint := currval('calls');
begin
  execute query;
  return currval('calls') - before;
end $$;
create table t (a int primary key, b int);
insert into t select n, n % 2 from generate_series(1, 6) n;
create table u (a int, b int default tick());
create table parts (a int) partition by range (a);
create table part1 partition of parts for values from (0) to (4);
create table part2 partition of parts for values from (4) to (9);
insert into parts select a from t;
create view ticking as select a, tick(b) from t;
create function rows_of() returns table (a int, b int) language sql as 'select a, tick(b) from t';
create function twice(a int) returns int language sql as 'select a + a';
create table parent (a int primary key);
create table child (a int references parent on update cascade);
insert into parent values (1), (2), (3);
insert into child table parent;
create function tock() returns trigger language plpgsql as 'begin perform tick(); return null; end';
create trigger once before update or delete on child execute function tock();
analyze;
create table queries (n serial, query text);
copy queries (query) from stdin;
select count(*) from (select tick(a) from t) s
select a from (select a, tick(b) from t) s
select a from (select a, tick(b) from t) s order by 1
select 1 from (select tick()) s
select from (select tick() from t) s
select count(*) from (select from (select tick(a) from t) s) s
select count(*) from (select x from (select tick(a) x from t) s) s
select count(*) from (select tick(a) from t order by b) s
select count(*) from (select tick(a) from t order by b limit 2) s
select count(*) from (select tick(a) from t offset 2) s
select count(*) from (select tick(b) from t group by b) s
select count(*) from (select max(tick(a)) from t) s
select count(*) from (select tick(max(a)) from t) s
select count(*) from (select sum(tick(a)) over () from t) s
select count(*) from (select tick(rank() over (order by a)::int) from t) s
select count(*) from (select (select tick(a)) from t) s
select count(*) from (select tick(a) from t union all select tick(b) from t) s
select count(*) from (select tick(a) from t for update) s
select count(*) from (select tick(a) from parts) s
select count(*) from (values (1, tick()), (2, tick())) v
select a from (values (1, tick())) v (a)
select count(*) from ticking
select a from ticking where a = 1
select count(*) from rows_of()
select count(*) from tick()
select count(*) from t, lateral (select tick(a)) s
select count(*) from t left join lateral (select tick(a)) s on true
select count(*) from t, tick(a)
select exists (select from (select tick(a) from t) s)
select (select count(*) from (select tick(a) from t) s)
select array(select a from ticking)
select 1 in (select a from ticking order by a desc)
with w as (select tick(a) from t) select count(*) from w
with w as (select tick(a) from t) select 1
with w as not materialized (select tick(a) from t) select count(*) from w, w x
with recursive w (n, x) as (select 1, tick() union all select n + 1, tick() from w where n < 3) select count(*) from w
with w as (update t set b = b returning tick(a)) select count(*) from w
with w as (update t set b = b returning tick(a)) select 1
insert into u (a) select a from ticking
insert into u select a, 1 from ticking
insert into t values (1, tick()) on conflict do nothing
update t set b = t.b from ticking k where k.a = t.a and k.a = 2
update ticking set a = a where a = 1
delete from u using (select tick()) s where a = 100
select tick(), tick() from t
select tick() from t order by tick()
select tick() x from t order by x
select tick(a) from t group by tick(a)
select tick(a) from t limit 0
select count(tick()), count(tick()) from t
select count(*) from t where tick() = 0
select count(*) from t where a = tick(1)
select count(*) from t where tick(a) in (1, 2, 3)
select count(*) from t where tick(a) between 2 and 3
select count(*) from t where (select tick()) = 0
select count(*) from t where b = 0 having tick() = 0
select min(tick(a)) from t
select case tick(a) when 1 then 1 when 2 then 2 else 3 end from t
select coalesce(tick(), tick()), nullif(tick(), tick()), greatest(tick(), tick())
select (row(tick(), tick())).f1
select tick() + null
select twice(tick())
select (tick(), tick()) < (1, 2)
select array[tick(), tick()] is null
select tick() is distinct from tick()
select count(*) from t limit tick(1) offset tick()
select sum(tick(a)) over (order by a rows 1 preceding) from t
create temporary table made as select a from ticking
explain analyze select tick(a) from t
copy (select from ticking) to '/dev/null'
do 'begin perform tick(a) from t; end'
do 'begin perform from ticking; end'
do 'declare x int; begin select a into x from ticking; end'
do 'declare c cursor for select a from ticking; begin open c; move all in c; end'
merge into t using ticking k on k.a = t.a when matched then do nothing
do 'declare x int; begin execute ''select tick(a) from t'' into x; end'
update parent set a = a + 10
with w as (delete from child where a = 11) delete from child where a = 12
\.
select count_calls(query), query from queries order by n;
