-- The short cuts that keep large jobs linear give the same answers as the long way.
create table t (a int primary key, b int);
insert into t select i, nullif(i % 7, 0) from generate_series(1, 300) i;
-- Hashed lists.
select count(*) filter (where a in (1, 2, 3, 4, 5, 6, 7, 8, 200, 5000000000)) as listed,
  count(*) filter (where a not in (1, 2, 3, 4, 5, 6, 7, 8, 200)) as unlisted,
  count(a not in (1, 2, 3, 4, 5, 6, 7, 8, 200, null)) as known,
  count(*) filter (where a in (1.0, 2, 3, 4, 5, 6, 7, 8, 200.00)) as numbers,
  count(*) filter (where a::char(5) in ('1', '2', '3', '4', '5', '6', '7', '8', '200 ')) as padded,
  count(*) filter (where a = any (array(select a * 2 from t))) as computed,
  count(*) filter (where b = any (array[a % 5, 0, 0, 0, 0, 0, 0, 0, 0, 0])) as changing
from t;
-- Moving aggregates: each row is added once and taken out once.
create sequence calls;
create function plus(int, int) returns int strict language sql as $$select $1 + $2 + 0 * nextval('calls')::int$$;
create function minus(int, int) returns int strict language plpgsql as 'begin return $1 - $2; end';
create aggregate total(int) (sfunc = plus, stype = int, msfunc = plus, minvfunc = minus, mstype = int);
select sum(s) from (select total(a) over (order by a rows 50 preceding) s from t) w;
select currval('calls');
select a, sum(b) over w, count(b) over w, count(*) filter (where b > 2) over w, avg(b::bigint) over w,
  sum(round(b, a % 3)) over w, bool_and(b > 1) over w, bool_or(b > 5) over w, avg(b * interval '1 h') over w,
  sum(b::smallint) over w, sum(b::money) over w, sum(b * interval '1 h') over w, var_pop(b) over w, max(b) over w
from t where a < 10 window w as (order by a rows between 1 following and 2 following);
create function size(anycompatiblearray) returns int language sql as 'select cardinality($1)';
create aggregate how_many(anycompatible) (sfunc = array_append, stype = anycompatiblearray, initcond = '{}', finalfunc = size);
select how_many(b), total(b) from t;
-- An array that grows in place is nobody else's.
do $$
declare x numeric(3, 1)[] := '[0:0]={1}'; y numeric[];
begin
  y := x;
  x := array_append(x, 2.26);
  x := x || x[1];
  x := array_append(x, null);
  begin x := x || 1000.0; exception when others then raise notice '%', sqlerrm; end;
  raise notice '% %', x, y;
end $$;
-- Only the partitions that are needed are opened.
create table p (a int, b int) partition by list (a);
create table r (a int, b int) partition by range (a, b);
do $$ begin for i in 1..12 loop
  execute format('create table p%s partition of p for values in (%1$s, %s)', i, i + 20);
  execute format('create table r%s partition of r for values from (%s, 3) to (%s, 3)', i, i * 10, i * 10 + 5);
end loop; end $$;
create table p_rest partition of p default;
create table r_rest partition of r default;
insert into p select * from t;
insert into r select * from t;
prepare one(int) as select * from p where a = $1;
execute one(3);
begin;
select * from p where a = 25;
execute one(7);
select relation::regclass::text from pg_locks where relation::regclass::text ~ '^p[0-9]' order by 1;
commit;
do $$
declare condition text; counts bigint[]; found_b int;
begin
  for i in 9..26 loop
    foreach condition in array array['a = %s', 'a > %s::bigint', 'a between 10 and %s', 'a in (1, %s) or a < 0'] loop
      execute format('select array[(select count(*) from t where %1$s), (select count(*) from p where %1$s),
        (select count(*) from r where %1$s)]', format(condition, i)) into counts;
      assert counts[1] = all (counts), format(condition, i);
    end loop;
    select b into strict found_b from p where a = i;
    assert found_b is not distinct from nullif(i % 7, 0);
  end loop;
end $$;
alter table p detach partition p7;
execute one(7);
drop table p_rest;
update p set b = 0 where a = 99;
select * from p where a = 99 for update;
update p set a = 2 where a = 1 returning tableoid::regclass, *;
-- Fields of stored documents.
create table documents as select j::jsonb from (values ('{"a": [1, {"b": 2.50}], "0": null}'), ('[7]'), ('7')) v(j);
select j -> 'a', j -> '0', j #>> '{a,-1,b}', j #> '{0}', j #> '{}' from documents;
-- A row with a constant key opens one partition.
prepare put(int) as insert into p values ($1, 0) returning tableoid::regclass;
execute put(3);
begin;
execute put(24);
select relation::regclass::text from pg_locks where relation::regclass::text ~ '^p[0-9]';
execute put(99);
rollback;
-- A long OR is a list.
select 'select count(*) from t where ' || string_agg('b = ' || i, ' or ') from generate_series(5, 22) i \gexec
