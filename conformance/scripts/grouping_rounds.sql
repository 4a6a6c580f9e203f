-- Grouping sets give the same groups whether they are sorted, hashed or both, in memory or not.
create table readings as
select i as id, nullif(i % 7, 0) as site, nullif(i % 3, 0) as kind, 'probe ' || i % 900 as probe, (i % 4)::text::xid as batch
from generate_series(1, 1800) i;
analyze readings;
create view cubed as
select site, kind, probe, grouping(site, kind, probe), count(*), sum(id), max(probe) filter (where id > 9)
from readings group by cube (probe, site, kind);
create view digest as select count(*), sum(hashtext(cubed::text)) from cubed;
explain (costs off) table cubed;
table digest;
set work_mem = 64;
explain (costs off) select count(*) from readings group by grouping sets ((id, probe), (id, site), kind, ());
select count(*), sum(n * g) from (
    select count(*) n, grouping(id, probe, site, kind) g from readings group by grouping sets ((id, probe), (id, site), kind, ())) s;
table digest;
set enable_sort = off;
table digest;
reset enable_sort;
set enable_hashagg = off;
explain (costs off) table cubed;
table digest;
reset work_mem;
-- A key without an order is hashed beside the sorted ones.
select batch::text, kind, count(*) from readings group by grouping sets (batch, kind, ()) order by 1, 2, 3;
-- Two sorts are enough, but only if (site) does not go with (site, kind).
explain (costs off) select count(*) from readings group by grouping sets (site, kind, (site, kind), (site, probe));
-- Repeated sets, ordered calls, no rows, and runs that start again before their end.
select site, kind, count(distinct probe), array_agg(id order by id desc) from readings where id < 5
group by grouping sets (site, kind, kind, (), ()) order by 1, 2, 3;
select site, kind, count(*) from readings where id < 0 group by cube (site, kind);
select n, array(select count(*) from readings where id <= n group by grouping sets ((site, n), (kind, n)) limit 9)
from unnest('{20,0,2,30}'::int[]) n;
-- One chain delivers its order, unless the totals must come first.
explain (costs off) select site, kind from readings group by rollup (kind, site) order by kind, site;
select kind, site from readings where id < 8 group by rollup (kind, site) order by kind desc nulls last, site;
select kind, site from readings where id < 8 group by kind, rollup (site) order by kind desc, site desc;
create function sets_of(query text) returns jsonb language plpgsql as $$
declare
    plan jsonb;
begin
    execute 'explain (format json) ' || query into plan;
    return plan #> '{0,Plan,Grouping Sets}';
end $$;
select sets_of('select 1 from readings group by cube (site, kind)');
reset enable_hashagg;
select sets_of('select 1 from readings group by rollup (site)');
-- min and max are init plans. They run again for each outer row that they depend on.
create index on readings (id);
create index on readings (site, id);
select min(id), max(id) from readings group by () having max(id) > 5;
select min(id) from readings having min(id) > 5;
select n, (select max(id) - min(id) from readings where site = n) from unnest('{1,9,2,2}'::int[]) n;
select * from unnest('{5,1800,7,0}'::int[]) n, lateral (select min(id) from readings where id > n and n > 0) s;
with recursive sites (site) as (
    select min(site) from readings
    union all
    select (select min(site) from readings r where r.site > s.site) from sites s where site is not null)
select array_agg(site) from sites;
-- A window's keys may return sets, and its functions' arguments may not.
select id, rank() over (partition by unnest(array[id, 2]) order by id) from readings where id < 3 order by 1, 2;
select sum(unnest(array[id])) over () from readings;
