-- start: --postgres-version 18
-- Few leading values: the planner takes the index, and reads a small part of it.
create table events as select i % 3 as kind, i as id, repeat('x', 100) as note from generate_series(1, 15000) i;
create index events_key on events (kind, id, note);
analyze events;
create function plan_of(query text) returns jsonb language plpgsql as $$
declare plan json; begin
  execute query;
  execute 'explain (analyze, format json) ' || query into plan;
  return plan -> 0 -> 'Plan';
end $$;
select p ->> 'Index Name' as index, p -> 'Actual Rows' as rows, (p -> 'Index Searches')::int between 3 and 8 as skips,
  (p -> 'Shared Hit Blocks')::int + (p -> 'Shared Read Blocks')::int < pg_relation_size('events_key') / 8192 / 5 as few_pages
from unnest('{asc,desc}'::text[]) d, plan_of('select * from events where id = 7000 order by kind ' || d) p;

-- Index and bitmap scans give the rows of a sequential scan, in its order.
create type mood as enum ('low', 'high');
create table t as select nullif(i % 4, 3) as a, nullif(i * 7 % 101, 5) as b, nullif(i % 7, 2) as c, i,
  nullif(repeat('é', i % 5), 'é') as s, (i % 5 - 2) * 25.5025 as n, (enum_range(null::mood))[i % 3] as m,
  decode(repeat('00', i % 3), 'hex') as y, array[i % 2] as r, repeat('k', case when i % 40 = 0 then 3000 else 1 end) || i % 3 as long
from generate_series(1, 1500) i;
create function differences(lead text, b text) returns setof text language plpgsql as $$
declare
  keys text := format('%s, %s, c asc, i asc', lead, b);
  backward text := replace(replace(replace(replace(keys, 'asc', 'DESC'), 'desc', 'ASC'), 'first', 'LAST'), 'last', 'FIRST');
  condition text; ordering text; method text; wanted int[]; got int[];
begin
  execute format('create index t_key on t (%s)', keys);
  foreach condition in array array['b = 50', 'b is null', 'b in (100, 0, null, 33) and c > 3', 'b > 97 and c is not null',
    'a > 0 and b < 3', 'a in (2, 0) and c = 6', '(b, c) >= (99, 4)', 'i = 1200', 'b = 5000000000'] loop
    foreach ordering in array array[keys, backward] loop
      foreach method in array '{seqscan,indexscan,bitmapscan}'::text[] loop
        perform set_config('enable_' || m, (m = method)::text, true) from unnest('{seqscan,indexscan,bitmapscan}'::text[]) m;
        execute format('select array(select i from t where %s order by %s)', condition, ordering) into got;
        if method = 'seqscan' then wanted := got; end if;
        if got <> wanted then return next concat_ws('; ', method, condition, ordering); end if;
      end loop;
    end loop;
  end loop;
  drop index t_key;
end $$;
select differences(lead, b) from (values ('a asc', 'b asc'), ('a desc', 'b asc nulls first'), ('a asc', 'b desc nulls last'),
  ('s desc', 'b desc'), ('s collate "und-x-icu" asc', 'b asc'), ('n asc', 'b asc'), ('n desc', 'b asc'), ('m asc, y desc', 'b asc'),
  ('r asc', 'b asc'), ('long asc', 'b asc'), ('(n::float4) asc, (s::char(5)) asc', 'b asc')) v(lead, b);
