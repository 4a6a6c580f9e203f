-- Long lists of rows in IN.
create table t (a int, b bigint, c varchar(9), n numeric, primary key (a, b));
insert into t select i / 10, i % 10, nullif('c' || i % 7, 'c0'), i % 5 from generate_series(0, 19999) i;
analyze t;
select string_agg(format('(%s, %s)', i % 150 * 3, i % 12), ', ') as keys,
  string_agg(format('(%L, %s, %s)', nullif('c' || i % 9, 'c8'), i, i % 5), ', ') as others from generate_series(1, 400) i \gset
select count(*), sum(a), sum(b) from t where (a, b) in (:keys);
select count(*), sum(a), sum(b) from t where (a, b) in (:keys, (null, 1), (7, null)) and n > 1;
select count(*), sum(a), sum(b) from t where (a, b) in (:keys, (7, a), (4000000000, 1));
select count(*) from t where (a, b) not in (:keys);
select count(*) from t where (a, b) in (:keys) or n = 0;
select count(*), sum(a) from t where (c, a, n) in (:others);
select count(*), count(u.a) from t left join t u on u.a = t.a + 1 and u.b = t.n and u.n < 2 where (t.a, t.b) in (:keys);
select count(*) from t left join t u on u.a = t.a and u.b = t.n + 7 where (t.a, u.b) in (:keys);
select count(*) from t where a < 30 and exists (select from t u where u.a = t.a and (u.a, u.b) in (:keys));
select count(*) from t where a < 30 and exists (select from t u where u.a = 1 and (t.a, u.b) in (:keys));
select a, b from t where (a, b) in (:keys) order by a, b limit 3 for update;
prepare p (int, int) as select count(*) from t where (a, b) in (:keys, ($1, $2));
set plan_cache_mode = force_generic_plan;
execute p (1, 1);
execute p (1, null);
with changed as (update t set n = n + 1 where (a, b) in (:keys) returning n) select count(*), sum(n) from changed;
delete from t where (a, b) in (:keys);
select count(*) from t;
drop table t;
