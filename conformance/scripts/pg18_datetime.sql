-- start: --postgres-version 18
\pset format unaligned
\pset tuples_only on
\pset null ~
create function try(expression text) returns text language plpgsql as $$
declare result text;
begin
  execute 'select (' || expression || ')::text' into result;
  return result;
exception when others then return sqlstate || ' ' || sqlerrm;
end $$;
set timezone = 'Europe/Vienna';
-- Infinite intervals.
create table leases (id int, term interval);
insert into leases values (1, '3 days'), (2, '+Infinity'), (3, null), (4, '1 mon'), (5, '-infinity'), (6, '2 h'), (7, '4 h');
select form, try(format(form, $$interval 'infinity'$$)), try(format(form, $$interval '-infinity'$$)) from unnest(array[
  '- %s', '%s * -0.5', '%s * 0', '%s / 7', $$%s / 'inf'$$, $$%s + 'infinity'$$, $$%s - '1 day'$$, 'isfinite(%s)',
  'now() - %s', $$date 'infinity' + %s$$, 'localtime + %s', 'current_time - %s', '(%s)::time', '(%s)::interval hour',
  'justify_interval(%s)', $$date_trunc('year', %s)$$, 'extract(hour from %s)', 'extract(month from %s)',
  $$to_char(%s, 'DD')$$, 'date_bin(%s, now(), now())', 'timezone(%s, now())', 'generate_series(now(), now(), %s)',
  'to_json(%s)', 'interval_send(%s)', 'uuidv7(%s)']) form;
select now() - 'infinity'::timestamptz, age(timestamp 'infinity', '2020-02-02'), interval '-1 s' * 'inf';
select sum(term), avg(term) from leases where id < 5;
select sum(term), avg(term), min(term) from leases where id > 5;
select sum(term), avg(term) from leases where id = 3;
select sum(term) from leases;
select id, sum(term) over w, avg(term) over w from leases window w as (order by id rows 1 preceding);
select term, count(*) over (order by term range between 'infinity' preceding and '1 day' following),
  count(*) over (order by date '2024-01-01' + term range between current row and 'infinity' following)
  from leases order by 1;
create index on leases (term);
set enable_seqscan = off;
select term from leases where term > '1 week' order by 1 desc;
select make_interval(years => 200000000);
select extract(week from interval '23 days'), extract(quarter from interval '-7 mons');
-- Zones.
select date_add('2024-03-09 12:00Z', '1 day', 'America/Chicago'), date_subtract('2024-03-31 12:00Z', '1 day', 'UTC');
select generate_series('2024-03-09 12:00Z', '2024-03-11 12:00Z', '1 day', 'America/Chicago');
create view noon as select timestamptz '2024-07-01 12:00Z' at local as here, timestamp '2024-07-01 12:00' at local;
select *, pg_get_viewdef('noon') from noon;
select to_timestamp('2024-05-06 07:08 ' || zone, 'YYYY-MM-DD HH24:MI TZ') from unnest('{jst,-03:30,+2,MSK}'::text[]) zone;
select to_timestamp('2024 nowhere', 'YYYY TZ');
set timezone = 'Asia/Shanghai';
select timestamptz '2024-01-01 00:00 CST', timestamp '2024-01-01' at time zone 'cst', to_timestamp('2024 CST', 'YYYY TZ');
select jsonb_path_query('"10:00 CST"', '$.datetime("HH24:MI TZ")');
select * from pg_timezone_abbrevs_zone() order by 1;
-- Input.
select text, try(format('timestamp %L', text)), try(format('time %L', text)), try(format('interval %L', text))
  from unnest('{+infinity,2024-01-01 epoch,y2024m1d1,2024-01-01 j,t10:20,day 3 h,1 h ago 2 min,1 h ago}'::text[]) text;
select date_trunc('fortnight', timestamp 'infinity');
-- Fields whose sums leave 32 bits.
\set VERBOSITY sqlstate
SELECT to_date('2020 400000000', 'IYYY IW');
SELECT to_date('2020 2147483647', 'IYYY IDDD');
SELECT to_date('-2147483648 BC', 'YYYY BC');
