-- job: text: IN list, n = 5000
create table t (a int primary key, b int);
insert into t select i, i from generate_series(1, {n}) i; analyze t;
-- timed
select format($$select count(*) from t where b in (%s)$$, string_agg(format($$%1$s$$, i), ', ')) from
 generate_series(1, {n}) i \gexec

-- job: text: NOT IN list, n = 5000
create table t (a int primary key, b int);
insert into t select i, i from generate_series(1, {n}) i; analyze t;
-- timed
select format($$select count(*) from t where b not in (%s)$$, string_agg(format($$%1$s0$$, i), ', ')) from
 generate_series(1, {n}) i \gexec

-- job: text: IN list on a key, n = 5000
create table t (a int primary key, b int);
insert into t select i, i from generate_series(1, {n}) i; analyze t;
-- timed
select format($$select count(*) from t where a in (%s)$$, string_agg(format($$%1$s$$, i), ', ')) from
 generate_series(1, {n}) i \gexec

-- job: text: IN list of varchar, n = 2000
create table t as select i::varchar as v from generate_series(1, {n}) i;
-- timed
select format($$select count(*) from t where v in (%s)$$, string_agg(format($$'%1$s'$$, i), ', ')) from
 generate_series(1, {n}) i \gexec

-- job: text: IN list of parameters, n = 1000
create table t (a int primary key, b int);
insert into t select i, i from generate_series(1, {n}) i; analyze t;
select format($$prepare p as select count(*) from t where b in (%s)$$, string_agg(format($$ $%1$s$$, i), ', ')) from
 generate_series(1, {n}) i \gexec
-- timed
select format($$execute p(%s)$$, string_agg(format($$%1$s$$, i), ', ')) from generate_series(1, {n}) i \gexec

-- job: text: IN list of rows, n = 100
create table t (a int primary key, b int);
insert into t select i, i from generate_series(1, {n}) i; analyze t;
-- timed
select format($$select count(*) from t where (a, b) in (%s)$$, string_agg(format($$(%1$s, %1$s)$$, i), ', ')) from
 generate_series(1, {n}) i \gexec

-- job: text: OR chain, n = 200
create table t (a int primary key, b int);
insert into t select i, i from generate_series(1, {n}) i; analyze t;
-- timed
select format($$select count(*) from t where %s$$, string_agg(format($$a = %1$s$$, i), ' or ')) from
 generate_series(1, {n}) i \gexec

-- job: text: AND chain, n = 200
create table t (a int primary key, b int);
-- timed
select format($$select count(*) from t where %s$$, string_agg(format($$b <> %1$s$$, i), ' and ')) from
 generate_series(1, {n}) i \gexec

-- job: text: INSERT of many rows, n = 5000
create table t (a int primary key, b int);
-- timed
select format($$insert into t values %s$$, string_agg(format($$(%1$s, %1$s)$$, i), ', ')) from generate_series(1, {n})
 i \gexec

-- job: text: UPDATE from VALUES, n = 2000
create table t (a int primary key, b int);
insert into t select i, i from generate_series(1, {n}) i; analyze t;
-- timed
select format($$update t set b = y from (values %s) v(x, y) where a = x$$, string_agg(format($$(%1$s, 0)$$, i), ', '))
 from generate_series(1, {n}) i \gexec

-- job: text: CASE with many arms, n = 200
create table t (a int primary key, b int);
insert into t select i, i from generate_series(1, {n}) i; analyze t;
-- timed
select format($$update t set b = case a %s end$$, string_agg(format($$when %1$s then 0$$, i), ' ')) from
 generate_series(1, {n}) i \gexec

-- job: text: UNION ALL chain, n = 90
create table t (a int primary key, b int);
insert into t select i, i from generate_series(1, {n}) i; analyze t;
-- timed
select format($$%s$$, string_agg(format($$select b from t where a = %1$s$$, i), ' union all ')) from
 generate_series(1, {n}) i \gexec

-- job: text: many WITH queries, n = 100
select format($$with %s select * from w1$$, string_agg(format($$w%1$s as (select %1$s)$$, i), ', ')) from
 generate_series(1, {n}) i \gexec

-- job: text: many aggregates, n = 150
create table t (a int primary key, b int);
insert into t select i, i from generate_series(1, {n}) i; analyze t;
-- timed
select format($$select %s from t where a < 100$$, string_agg(format($$sum(b + %1$s)$$, i), ', ')) from
 generate_series(1, {n}) i \gexec

-- job: text: many subqueries, n = 150
create table t (a int primary key, b int);
insert into t select i, i from generate_series(1, {n}) i; analyze t;
-- timed
select format($$select %s$$, string_agg(format($$(select b from t where a = %1$s)$$, i), ', ')) from
 generate_series(1, {n}) i \gexec

-- job: text: many left joins, n = 5
create table t (a int primary key, b int);
insert into t select i, i from generate_series(1, {n}) i; analyze t;
-- timed
select format($$select * from t %s$$, string_agg(format($$left join t t%1$s on t%1$s.a = t.b$$, i), ' ')) from
 generate_series(1, {n}) i \gexec

-- job: text: many statements in a message, n = 1000
create table t (a int primary key, b int);
-- timed
select format($$%s$$, string_agg(format($$insert into t values (%1$s, 0)$$, i), '; ')) from generate_series(1, {n}) i
 \gexec

-- job: objects: look-ups in list partitions, n = 100
create table p (a int, b int) partition by list (a);
select format($$create table p%1$s partition of p for values in (%1$s)$$, i) from generate_series(1, {n}) i \gexec
insert into p select i, i from generate_series(1, {n}) i;
-- timed
select format($$select b from p where a = %1$s$$, i) from (select 1 + k % {n} as i from generate_series(1, 1000) k)
 keys \gexec

-- job: objects: prepared look-ups in partitions, n = 100
create table p (a int, b int) partition by list (a);
select format($$create table p%1$s partition of p for values in (%1$s)$$, i) from generate_series(1, {n}) i \gexec
insert into p select i, i from generate_series(1, {n}) i;
prepare q(int) as select b from p where a = $1;
-- timed
select format($$execute q(%1$s)$$, i) from (select 1 + k % {n} as i from generate_series(1, 1000) k) keys \gexec

-- job: objects: look-ups in hash partitions, n = 100
create table p (a int8, b int) partition by hash (a);
select format($$create table p%1$s partition of p for values with (modulus {n}, remainder %1$s)$$, i) from
 generate_series(0, {n} - 1) i \gexec
insert into p select i, i from generate_series(1, {n}) i;
-- timed
select format($$select b from p where a = %1$s$$, i) from generate_series(1, 1000) i \gexec

-- job: objects: partitions chosen by an outer row, n = 100
create table p (a int, b int) partition by list (a);
select format($$create table p%1$s partition of p for values in (%1$s)$$, i) from generate_series(1, {n}) i \gexec
insert into p select i, i from generate_series(1, {n}) i; set jit = off;
-- timed
select sum((select b from p where a = k % {n})) from generate_series(1, 20000) k;

-- job: objects: updates in range partitions, n = 100
create table p (a int, b int) partition by range (a);
select format($$create table p%1$s partition of p for values from (%1$s) to (%1$s + 1)$$, i) from generate_series(1,
 {n}) i \gexec
insert into p select i, i from generate_series(1, {n}) i;
-- timed
select format($$update p set b = 0 where a = %1$s$$, i) from (select 1 + k % {n} as i from generate_series(1, 1000) k)
 keys \gexec

-- job: objects: inserts into partitions, n = 100
create table p (a int, b int) partition by list (a);
select format($$create table p%1$s partition of p for values in (%1$s)$$, i) from generate_series(1, {n}) i \gexec
-- timed
select format($$insert into p values (%1$s, 0)$$, i) from (select 1 + k % {n} as i from generate_series(1, 1000) k)
 keys \gexec

-- job: objects: scan of all partitions, n = 100
create table p (a int, b int) partition by list (a);
select format($$create table p%1$s partition of p for values in (%1$s)$$, i) from generate_series(1, {n}) i \gexec
insert into p select i, i from generate_series(1, {n}) i;
-- timed
select sum(b) from p where b > 0;

-- job: objects: creating partitions, n = 100
create table p (a int, b int) partition by list (a);
-- timed
select format($$create table p%1$s partition of p for values in (%1$s)$$, i) from generate_series(1, {n}) i \gexec

-- job: objects: creating tables, n = 100
select format($$create table t%1$s (a int primary key, b int)$$, i) from generate_series(1, {n}) i \gexec

-- job: objects: creating tables in a transaction, n = 100
begin;
select format($$create table t%1$s (a int primary key, b int)$$, i) from generate_series(1, {n}) i \gexec
commit;

-- job: objects: dropping a schema, n = 100
select format($$create table t%1$s (a int primary key, b int)$$, i) from generate_series(1, {n}) i \gexec
-- timed
drop schema public cascade;

-- job: objects: granting on all tables, n = 100
select format($$create table t%1$s (a int primary key, b int)$$, i) from generate_series(1, {n}) i \gexec
-- timed
grant select on all tables in schema public to public;

-- job: objects: adding columns, n = 100
create table t (a int primary key, b int);
-- timed
select format($$alter table t add c%1$s int$$, i) from generate_series(1, {n}) i \gexec

-- job: objects: foreign keys to one table, n = 30
create table t (a int primary key, b int);
insert into t select i, i from generate_series(1, {n}) i; analyze t;
-- timed
select format($$create table r%1$s (a int references t)$$, i) from generate_series(1, {n}) i \gexec
delete from t where a < 10;

-- job: objects: functions, n = 200
select format($$create function f%1$s() returns int language sql as 'select %1$s'$$, i) from generate_series(1, {n}) i
 \gexec
select format($$select f%1$s()$$, i) from generate_series(1, {n}) i \gexec

-- job: objects: views on views, n = 10
create table t (a int primary key, b int);
insert into t select i, i from generate_series(1, {n}) i; analyze t;
create view v0 as select * from t;
select format('create view v%s as select * from v%s where b > 0', i, i - 1) from generate_series(1, {n}) i \gexec
-- timed
select count(*) from v{n};

-- job: objects: enum labels, n = 200
select format($$create type e as enum (%s)$$, string_agg(format($$'l%1$s'$$, i), ', ')) from generate_series(1, {n}) i
 \gexec
-- timed
select max(('l' || i)::e) from generate_series(1, {n}) i;

-- job: objects: prepared statements, n = 1000
create table t (a int primary key, b int);
-- timed
select format($$prepare p%1$s as select b from t where a = %1$s$$, i) from generate_series(1, {n}) i \gexec

-- job: values: array_append in a loop, n = 10000
do $$ declare x int[]; begin for i in 1..{n} loop x := array_append(x, i); end loop; end $$;

-- job: values: array elements in a loop, n = 10000
do $$ declare x int[] := '{0}'; begin for i in 1..{n} loop x[cardinality(x) + 1] := x[i] + 1; end loop; end $$;

-- job: values: text appended in a loop, n = 2000
do $$ declare x text := ''; begin for i in 1..{n} loop x := x || 'ab'; end loop; end $$;

-- job: values: jsonb built in a loop, n = 100
do $$ declare x jsonb := '{}'; begin for i in 1..{n} loop x := x || jsonb_build_object(i, i); end loop; end $$;

-- job: values: one field of jsonb documents, n = 100
create table t as select j from (select jsonb_object_agg('k' || i, i) j from generate_series(1, {n}) i) d,
 generate_series(1, 5000);
-- timed
select sum((j ->> 'k7')::int) from t;

-- job: values: jsonb array taken apart, n = 10000
select sum(x) from jsonb_to_recordset((select jsonb_agg(jsonb_build_object('x', i)) from generate_series(1, {n}) i))
 r(x int);

-- job: values: array_agg and unnest, n = 20000
select sum(x) from unnest((select array_agg(i) from generate_series(1, {n}) i)) x;

-- job: values: array containment, n = 500
select x @> x from (select array_agg(i) x from generate_series(1, {n}) i) s;

-- job: values: string_agg and splitting, n = 10000
select count(*) from regexp_split_to_table((select string_agg(i::text, ',') from generate_series(1, {n}) i), ',');

-- job: values: regexp_replace, n = 10000
select length(regexp_replace(repeat('ab ', {n}), '(a)b', '\1', 'g'));

-- job: values: a long text stored and read, n = 10000
create table t (v text);
-- timed
insert into t select string_agg(md5(i::text), '') from generate_series(1, {n}) i;
select md5(v) from t;

-- job: values: long numbers, n = 500
select length(factorial({n})::text);

-- job: rows: moving sum, n = 10000
create table t (a int primary key, b int);
insert into t select i, i from generate_series(1, {n}) i; analyze t;
-- timed
select sum(s) from (select sum(b) over (order by a rows {n} / 10 preceding) s from t) w;

-- job: rows: average of the rest, n = 10000
create table t (a int primary key, b int);
insert into t select i, i from generate_series(1, {n}) i; analyze t;
-- timed
select sum(s) from (select avg(b) over (order by a range between current row and unbounded following) s from t) w;

-- job: rows: nth_value and lag, n = 10000
create table t (a int primary key, b int);
insert into t select i, i from generate_series(1, {n}) i; analyze t;
-- timed
select sum(x), sum(y) from (select nth_value(b, {n} / 2) over w x, lag(b, {n} / 2) over w y from t window w as (order
 by a)) w;

-- job: rows: EXISTS under OR, n = 2000
create table t (a int primary key, b int);
insert into t select i, i from generate_series(1, {n}) i; analyze t;
-- timed
select count(*) from t where a < 0 or exists (select from t u where u.b = t.a);

-- job: rows: NOT IN a subquery, n = 5000
create table t (a int primary key, b int);
insert into t select i, i from generate_series(1, {n}) i; analyze t;
-- timed
select count(*) from t where a not in (select b + 1 from t);

-- job: rows: ANY of an array subquery, n = 1000
create table t (a int primary key, b int);
insert into t select i, i from generate_series(1, {n}) i; analyze t;
-- timed
select count(*) from t where b = any (array(select a from t));

-- job: rows: deep recursion, n = 5000
create table t (a int primary key, b int);
insert into t select i, i from generate_series(1, {n}) i; analyze t;
-- timed
with recursive r(a) as (select 1 union select t.a from r join t on t.a = r.a + 1) select count(*) from r;

-- job: rows: next key by max, n = 1000
create table t (a int primary key, b int);
-- timed
do $$ begin for i in 1..{n} loop insert into t select coalesce(max(a), 0) + 1, 0 from t; end loop; end $$;

-- job: rows: pages by row comparison, n = 2000
create table t (a int primary key, b int);
insert into t select i, i from generate_series(1, {n}) i; analyze t;
create index on t (b, a);
-- timed
select format($$select a from t where (b, a) > (%1$s, 0) order by b, a limit 10$$, i) from generate_series(1, {n}, 10)
 i \gexec

-- job: rows: look-ups by prefix, n = 1000
create table t as select i || 'x' as v from generate_series(1, {n}) i;
create index on t (v text_pattern_ops); analyze t;
-- timed
select format($$select v from t where v like '%1$sx%%'$$, i) from generate_series(1, {n}, 10) i \gexec

-- job: rows: look-ups in a grouped view, n = 1000
create table t (a int primary key, b int);
insert into t select i, i from generate_series(1, {n}) i; analyze t;
create view v as select a, sum(b) from t group by a;
-- timed
select format($$select * from v where a = %1$s$$, i) from generate_series(1, {n}, 10) i \gexec

-- job: rows: LATERAL with repeated keys, n = 1000
create table t (a int primary key, b int);
insert into t select i, i from generate_series(1, {n}) i; analyze t;
update t set b = a % 5; analyze t;
-- timed
select sum(c) from t, lateral (select count(*) c from t u where u.b = t.b) l;

-- job: rows: upsert, n = 5000
create table t (a int primary key, b int);
insert into t select i, i from generate_series(1, {n}) i; analyze t;
-- timed
insert into t select 2 * i, 0 from generate_series(1, {n}) i on conflict (a) do update set b = excluded.b;

-- job: rows: cascading delete, n = 2000
create table t (a int primary key, b int);
insert into t select i, i from generate_series(1, {n}) i; analyze t;
create table r (a int primary key references t on delete cascade); insert into r select a from t;
-- timed
delete from t;

-- job: transactions: a queue emptied, n = 2000
create table t (a int primary key, b int);
insert into t select i, i from generate_series(1, {n}) i; analyze t;
-- timed
select format($$delete from t where a = (select a from t order by a limit 1 for update skip locked)$$, i) from
 generate_series(1, {n}) i \gexec

-- job: transactions: one row updated, n = 500
create table t (a int primary key, b int);
insert into t values (1, 0);
-- timed
do $$ begin for i in 1..{n} loop update t set b = i where a = 1; end loop; end $$;

-- job: transactions: savepoints, n = 500
create table t (a int primary key, b int);
-- timed
begin;
select format($$savepoint s; insert into t values (%1$s, 0); release s$$, i) from generate_series(1, {n}) i \gexec
select count(*) from t; commit;

-- job: transactions: caught exceptions, n = 1000
create table t (a int primary key, b int);
-- timed
do $$ begin for i in 1..{n} loop begin insert into t values (i / 2, 0); exception when unique_violation then null;
 end; end loop; end $$;

-- job: transactions: set_config in exception blocks, n = 10000
do $$ begin for i in 1..{n} loop begin perform set_config('app.round', i::text, true); exception when others then null;
 end; end loop; end $$;

-- job: rows: row locks, n = 10000
create table t (a int primary key, b int);
insert into t select i, i from generate_series(1, {n}) i; analyze t;
-- timed
select count(*) from (select from t for update) l;

-- job: transactions: advisory locks, n = 500
select count(pg_advisory_xact_lock(i)) from generate_series(1, {n}) i;

-- job: transactions: notifications, n = 2000
select count(pg_notify('c', i::text)) from generate_series(1, {n}) i;

-- job: rows: row triggers, n = 2000
create table t (a int primary key, b int);
create table log (a int);
create function f() returns trigger language plpgsql as 'begin insert into log values (new.a); return new; end';
create trigger g after insert on t for each row execute function f();
-- timed
insert into t select i, i from generate_series(1, {n}) i;

-- job: transactions: a cursor fetched row by row, n = 1000
create table t (a int primary key, b int);
insert into t select i, i from generate_series(1, {n}) i; analyze t;
-- timed
begin; declare c cursor for select * from t;
select format($$fetch c$$, i) from generate_series(1, {n}) i \gexec
commit;
