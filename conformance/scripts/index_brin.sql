-- BRIN finds what a scan of the table finds, and reads few pages for it.
set timezone = 'UTC';
create table b (id int, at timestamptz, s varchar, n numeric, f float8) with (autovacuum_enabled = off);
create procedure fill(low int, high int) language sql as $$
  insert into b select i, timestamptz '2026-01-01' + i * interval '1 min', 'a long common beginning ' || i,
    case when i % 1000 > 0 then -i / 4.0 end, i - 2000 from generate_series(low, high) i $$;
call fill(1, 3000);
create index b_all on b using brin (id, s, n, f) with (pages_per_range = 2, autosummarize = on);
create index concurrently b_at on b using brin (at);
call fill(3001, 5000);
select indexdef from pg_indexes where tablename = 'b' order by 1;
create function answer(c text, out rows bigint, out ids bigint, out by_index boolean, out pages int) language plpgsql as $$
declare plan jsonb;
begin
  execute 'select count(*), sum(id) from b where ' || c into rows, ids;
  execute 'explain (analyze, format json) select id from b where ' || c into plan;
  by_index := plan::text like '%Bitmap Index Scan%';
  pages := plan #> '{0,Plan,Lossy Heap Blocks}';
end $$;
create view answers as select c, rows, ids, by_index from unnest(array['id = 1', 'id = 5000', 'id < 10::int2',
  'id between 2990 and 3010', 'id < 10000000000', 'id > 4990::int8', 'id = (select null::int)', 'n is null',
  'n is not null and id > 3990', 'n <= -1249.50', 'f >= -1 and f < 1', $$f = 'NaN'$$, $$at > '2026-01-04'$$,
  $$s > 'a long common beginning 998'$$, $$s < 'a long common beginning 10'$$]) c, answer(c);
vacuum analyze b;
explain (costs off) select * from b where id = 77;
set enable_seqscan = off;
table answers;
select c, pages <= 4 as narrow from unnest(array['id = 77', 'id = 4000', 'n = -900']) c, answer(c);
-- Vacuum keeps the summaries, and new rows in old ranges widen them.
delete from b where id % 2 = 0 or id > 4500;
vacuum b;
alter index b_all set (pages_per_range = 3);
call fill(4995, 5005);
update b set id = -id, f = 'NaN', n = null where id in (1501, 3501);
table answers;
reindex table b;
select sum(rows), sum(ids) from answers;
create index on b using brin (id) with (pages_per_range = 0);
create unique index on b using brin (id);
-- The rows of a range are tested against operands that change from one search to the next.
create table dense (n int8, at timestamptz, d date, t text, c char(4), x numeric, f float8);
insert into dense select nullif(i, 77), timestamptz '2026-01-01 00:00+00' + i * interval '1 min', date '2026-01-01' + i / 50,
  lpad(i::text, 4, '0'), i / 30, i / 8.0, case when i % 400 = 0 then 'NaN' else i / 4.0::float8 end from generate_series(1, 1200) i;
alter table dense add later int default 5;
insert into dense (n, later) select i, i % 7 from generate_series(1201, 1300) i;
create index on dense using brin (n, at, d, t, c, x, f, later, (n % 100)) with (pages_per_range = 4);
set enable_seqscan = off;
select k,
  (select count(*) from dense where n between k * 70 and k * 70 + 9) n,
  (select count(*) from dense where k * 70 > n and n = any (array[3, 77, 78, 139, 140])) listed,
  (select count(*) from dense where at >= timestamptz '2026-01-01 00:00+00' + k * interval '1 hour' and at < '2026-01-01 04:00+00') at,
  (select count(*) from dense where d < timestamp '2026-01-01' + k * interval '36 hours') d,
  (select count(*) from dense where t > '11' || k) t,
  (select count(*) from dense where c = (k || ' ')::bpchar) c,
  (select count(*) from dense where x <= k / 2.0) x,
  (select count(*) from dense where f > k * 99.5) f,
  (select count(*) from dense where later = k + 3) later,
  (select count(*) from dense where n % 100 = k and n > (select 1000 + k)) computed
from (values (1), (2), (null), (3)) v (k);
-- A row that fails one branch of an OR may pass the other.
select count(*), sum(n) from dense where n = 20 or t = '0030' or x between 5 and 6;
select count(*), sum(n) from dense where n % 100 < 3 and 500 > n;
reset enable_seqscan;
