-- Some built-in functions are written in SQL, and a query has their bodies. Indexes, partition keys, constraints and
-- statistics that call them still match.
create function plan_has(query text, pattern text) returns bool language plpgsql as $$
declare line text;
begin
  for line in execute 'explain ' || query loop
    if line ~ pattern then return true; end if;
  end loop;
  return false;
end $$;
create table t (id int, n numeric, s text);
insert into t select i, i / 3.0, case when i % 100 > 0 then i::text end from generate_series(1, 20000) i;
create index t_round on t (round(n));
create index t_lpad on t (lpad(s, 8));
create index t_partial on t (id) where trunc(n) = 7;
analyze t;
select plan_has('select id from t where round(n) = 5', 't_round');
select id from t where round(n) = 5 order by 1;
select plan_has('select id from t where round(n, 0) = 5', 't_round');
select plan_has('select id from t where round(n, 1) = 5', 't_round');
select id from t where round(n, 1) = 5;
select plan_has('select id from t order by lpad(s, 8) limit 3', 't_lpad');
select id from t order by lpad(s, 8) limit 3;
select count(*) from t where lpad(s, 8) is null;
select plan_has('select id from t where trunc(n) = 7', 't_partial');
select id from t where trunc(n) = 7 order by 1;
select plan_has('select id from t where trunc(n) = 8', 't_partial');
update t set n = 5.2 where id = 22;
select id from t where round(n) = 5 order by 1;
select id from t where trunc(n) = 7 order by 1;
-- Partition keys.
create table p (n numeric) partition by range (round(n));
create table p_low partition of p for values from (0) to (10);
create table p_high partition of p for values from (10) to (20);
insert into p values (9.4), (9.5), (0.2), (19.4);
select plan_has('select * from p where round(n) = 10', 'p_low');
select * from p where round(n) = 10;
select * from p order by round(n);
-- Constraints.
create table parent (n numeric);
create table child (check (trunc(n) < 10)) inherits (parent);
insert into child values (9.9);
select plan_has('select * from parent where trunc(n) = 10', 'child');
select * from parent where round(n) = 10;
-- Statistics.
create table skewed as select 1.2 as n from generate_series(1, 1000);
create statistics skewed_round on (round(n)) from skewed;
analyze skewed;
select plan_has('select * from skewed where round(n) = 1', 'rows=1000 ');
