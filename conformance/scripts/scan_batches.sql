-- Scans by an index give what a sequential scan does, whatever the conditions, the direction and the size of their batches.
\set VERBOSITY terse \pset format unaligned \pset tuples_only on \pset null NULL
create table t (id int, a int, b bigint, c text collate "C", note text) with (fillfactor = 70, autovacuum_enabled = off);
insert into t select g, nullif(g / 50, 7), nullif(g % 9, 8) - 3, nullif(repeat('k', g % 11), 'kkk'), 'n' || g from generate_series(1, 600) g;
create index on t (a, b desc); create index on t (c desc nulls last, id) include (b);
vacuum t;
update t set note = 'heap only' where id % 7 = 0 and id < 200;
update t set b = b + 1 where id % 13 = 0 and id < 200;
delete from t where id between 60 and 130;
create function answers(condition text, keys text) returns setof text language plpgsql as $$
declare way text; other text; size text;
begin
  for way, size in select 'seqscan', '1024' union all select * from unnest('{indexscan,bitmapscan}'::text[]) w, unnest('{1,3,1024}'::text[]) s loop
    foreach other in array '{seqscan,indexscan,bitmapscan}'::text[] loop
      perform set_config('enable_' || other, (other = way)::text, true);
    end loop;
    perform set_config('redoubt.batch_rows', size, true);
    perform set_config('redoubt.verify_plans', (size = '3')::text, true);
    return query execute format($q$select concat_ws(' ', (select count(*) from t where %1$s), (select sum(b) from t where %1$s),
      (select sum(id * length(note)) from t where %1$s), left(md5(array(select row(%3$s) from t where %1$s order by %2$s limit 70)::text), 6))$q$,
      condition, keys, regexp_replace(keys, ' (desc|nulls first)', '', 'g'));
  end loop;
end $$;
select c, array(select distinct answers(c, 'a desc, b')) from unnest(array[
  'a = 2', 'a between 1 and 3', 'a > 9', 'a < 2', 'a > 3 and a >= 3 and a <= 5 and a < 5', 'a >= 3 and a > 3 and a > 1', 'a > 5 and a < 5',
  'a is null', 'a is not null', 'a is null and a is not null', 'a = 3 and b > 0', 'a = 3 and b <= 0 and b < 2', 'a = 3 and b is null',
  'a is null and b between -1 and 1', 'a in (9, 1, 1, null) and b in (2, -3)', 'a in (1, 2, 3) and a in (3, 2, 8) and b < 0',
  'a in (1, 2) and a in (3, 4) and a in (1, 3)', 'a in (1, 4) and a > 2', 'b = 1', 'a > 8 and b < 0', 'a < 5000000000', 'a > 5000000000',
  'row(a) > row(10)', '(a, b) > (10, 0)', 'a = 1 or a > 10']) c;
select c, array(select distinct answers(c, 'c nulls first, id desc')) from unnest(array[
  $$c = ''$$, $$c > 'kkkkkkk'$$, $$c <= 'kkkkkkkk' and c > 'kk'$$, $$c < 'k'$$, $$c = 'kkkk' and id > 300$$, $$c like 'kkkkkkkk_'$$,
  $$(c, id) < ('kk', 200)$$, $$c > repeat('k', 3000)$$, $$c = 'kk' and a = 4$$]) c;
-- One scan's searches are exact, and not, in turn.
set redoubt.verify_plans = off; set enable_seqscan = off; set enable_bitmapscan = off;
select (select count(*) from t where c > v), (select sum(b) from t where c > v), (select sum(a) from t where c > v)
  from (values ('k'), ('kk' || repeat('a', 9000)), (null), ('kkkkk')) s(v);
-- A row that a cursor has not reached shows who has deleted it since.
begin;
declare rows cursor for select id, xmax <> '0' from t where a = 10 and b = 0;
fetch rows; delete from t where a = 10; fetch 2 rows;
rollback;
-- A prepared scan knows nothing of the last run's snapshot, or of the rows that it has left.
set plan_cache_mode = force_generic_plan;
prepare first_of(int) as select id, note from t where a = $1 and b = 0 limit 1;
execute first_of(5); execute first_of(6);
begin; savepoint s; insert into t values (0, 99, 0, '', 'undone'); execute first_of(99); rollback to s; execute first_of(99); commit;
create temp table passing (id int primary key, note text) on commit delete rows;
prepare passing as select count(note) from passing where id > 0;
begin; insert into passing select g, 'x' from generate_series(1, 1000) g; execute passing; execute passing; commit;
execute passing;
begin; insert into passing values (1, 'y'); execute passing; commit;
