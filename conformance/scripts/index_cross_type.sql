-- An index that is searched for a value of another type of its family finds the rows that a table scan finds.
set timezone = 'UTC';
create table moments as
  select ts, ts::date as d, ts::timestamptz as tz
  from (select start + n * interval '150 min' from unnest('{2021-03-13 21:30, 2021-11-06 20:30, 2011-12-30 05:00}'::timestamp[]) start, generate_series(0, 5) n
        union all values ('infinity'::timestamp), ('-infinity'), ('4714-11-24 BC'), ('294276-12-31 23:59'), ('1999-12-31 23:00'), ('2021-03-14 03:30'), (null)) t (ts);
insert into moments (d) values ('5000000-01-01');
create table floats as select f8, case when abs(f8) not in (1e300, 1e-300) then f8::float4 end as f4
  from unnest('{0, -0, 0.1, 0.5, 16777217, 1e300, -1e300, 1e-300, inf, -inf, nan, null}'::float8[]) f8;
create function differences(source text, columns text[]) returns setof text language plpgsql as $$
declare
  test text;
  differs boolean;
begin
  for test in select format(form, a, b) from unnest(columns) a, unnest(columns) b,
      unnest(array['t.%s < v.%s', 't.%s <= v.%s', 't.%s = v.%s', 't.%s >= v.%s', 't.%s > v.%s', 't.%s = any (array[v.%s, null])',
                   '(t.%1$s, t.%1$s) >= (v.%2$s, v.%1$s)']) form where a <> b loop
    execute format('select bool_or((select count(*) from %1$s t where %2$s) <> (select count(*) filter (where %2$s) from %1$s t)) from %1$s v',
                   source, test) into differs;
    if differs then return next test; end if;
  end loop;
end $$;
set enable_seqscan = off;
create index on floats (f4);
create index on floats (f8 desc);
select differences('floats', '{f4,f8}');
create index summaries on moments using brin (ts, d, tz);
set timezone = 'America/New_York';
select differences('moments', '{ts,d,tz}');
drop index summaries;
create index on moments (ts, ts);
create index on moments (d desc);
create index on moments (tz);
explain (costs off) select tz from moments where tz = date '2021-03-14';
select differences('moments', '{ts,d,tz}');
set timezone = 'Pacific/Apia';
select differences('moments', '{ts,d,tz}');
