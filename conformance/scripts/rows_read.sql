-- Each of the planner's mechanisms, by the rows and index entries that a query reads. The large tables have 10,000 rows.
-- The expected output is PostgreSQL 18's: 15 has no incremental sort over a distance.
set timezone = 'UTC';
create table people as select i as id, 'p' || i as name, i % 2500 = 0 as is_staff, jsonb_build_array(i) as tags from generate_series(1, 10000) i;
create table sales as
  select i as id, 1 + i * 7 % 10000 as buyer, 1 + i * 13 % 10000 as seller, case when i < 3 then 'rare' else 'usual' end as state,
         timestamptz '2020-01-01' + i / 2 * interval '1 hour' as at, date '2020-01-01' + i as due, point(i, i % 7) as place
  from generate_series(1, 10000) i;
alter table people add primary key (id);
alter table sales add primary key (id);
create index on people (is_staff);
create index on people using gin (tags);
create index on sales (buyer);
create index on sales (seller);
create index on sales (state);
create index on sales (at);
create index on sales (due);
create index on sales using gist (place);
create view parties as select id, buyer as person from sales union all select id, seller from sales;
create view cards as select id, buyer, upper(state) as label from sales;
create view totals as select buyer, count(*) from sales group by buyer;
create function is_small(n int) returns boolean language sql immutable strict as 'select n < 3';
create function last_sale(s text) returns int language plpgsql as
  'begin return (select id from sales where state = s order by id desc limit 1); end';
create function sale_of(b int, s int) returns int language plpgsql as
  'begin return (select sum(id) from sales where (b is null or buyer = b) and (s is null or seller = s)); end';
vacuum analyze people, sales;
create function rows_read() returns numeric language sql as
  $$select sum(pg_stat_get_xact_tuples_returned(oid)) from pg_class where relname ~ '^(people|sales)'$$;
create function run(query text, most int default 300, out answer text, out is_cheap boolean) language plpgsql as $$
declare
  before numeric := rows_read();
  found record;
begin
  for found in execute query loop answer := concat_ws(' ', answer, found::text); end loop;
  is_cheap := rows_read() - before <= most;
end $$;
\pset format unaligned
\pset tuples_only
select * from run('select sum(id) from sales');
-- Index conditions.
select * from run($$select count(*) from sales where at < date '2020-01-02'$$);
select * from run($$select count(*) from sales where due <= timestamptz '2020-01-05 12:00'$$);
select * from run('select sum(id) from people where is_staff is true');
select * from run($$select sum(id) from sales where place <@ any (array[box '(0,0),(3,9)', null, box '(7,0),(9,9)'])$$);
select * from run($$select sum(id) from people where tags @> any (array['[7]', '[9]']::jsonb[])$$);
-- Bitmaps.
select * from run('select sum(s.id) from people p join sales s on s.buyer = p.id or s.seller = p.id where p.is_staff');
select * from run('select sum(id) from sales where id > 5 and (buyer = 900 or seller = 900) or id = 5');
select * from run($$select count(*) from people p join sales s on s.place <@ box(point(p.id, 0), point(p.id, 9))
                     where p.is_staff and s.place <@ any (array[box '(0,0),(6000,9)', box '(9000,0),(9999,9)'])$$);
-- Estimates.
set app.state = 'rare';
select * from run($$select id from sales where state = current_setting('app.state') order by id desc limit 5$$);
select * from run($$select id from sales where at > now() - interval '2 hours' order by id limit 5$$);
-- An estimate leaves no half-done work of a user's function behind.
create table once (n int primary key);
create function twice() returns int language plpgsql as 'begin insert into once values (1), (1); end';
create view failing as select twice();
do $$begin
  perform from sales where id < 0 and state = table_to_xml('failing', true, true, '')::text;
exception when unique_violation then end $$;
select count(*) from once;
-- Orders.
select * from run('select id from sales order by at desc, id limit 3');
select * from run('select id from sales order by place <-> point(50, 1), id limit 3');
select * from run('select at, buyer, count(*) from sales group by 1, 2 order by 1, 2 limit 2');
select * from run('select person from parties order by person desc limit 3');
select * from run('select buyer from sales union all select id from people order by 1 limit 3');
select * from run('select min(buyer), max(buyer), max(due) from sales');
select * from run('select max(person) from parties');
select * from run('select sum(id) over w, lead(id, 2) over w from sales window w as (order by id) limit 3');
create index on people (is_staff, name);
select * from run('select name from people where not is_staff order by name limit 2');
-- An outer order changes neither the rows that a subquery's LIMIT takes, nor its effects.
create sequence counter;
select max(id) from (select id from sales union all select id from sales offset 5) s;
select * from (select id, nextval('counter') from sales) s order by id desc limit 1;
-- Subqueries.
select * from run('select to_jsonb(c) from cards c order by id desc limit 1');
select * from run('select count(*) from sales s left join lateral (select name from people where id = s.buyer) p on true where s.id < 200');
select * from run('select sum(id) from people a where exists (select from sales s where s.buyer = a.id
                     and exists (select from people b where b.id = s.seller and b.is_staff))');
select * from run('select count(s.id) from people p left join sales s on s.buyer = p.id and s.seller in (select id from people) where p.is_staff');
select * from run('with staff as materialized (select id from people where is_staff) select sum(p.id) from staff join parties p on p.person = staff.id');
select * from run('select * from totals where buyer = (select max(id) from people)');
select * from run('select sum(p.id) from people p left join totals t on t.buyer = p.id where p.is_staff');
select * from run('select sum(found::int) from (select exists (select from sales s join people q on q.id = s.buyer where s.id + 50 = p.id) found
                     from people p where id < 100 offset 0) flags', 60000);
select * from run('select count(*) filter (where exists (select from sales t where t.state = s.state)) from sales s where id < 9');
select * from run('select count(*) from sales a left join sales b on b.state = a.state where b.state is null and a.id = 9');
select * from run('select count(*) from sales where is_small(id)');
create function doubled(t text) returns text language sql immutable strict as $$select t || coalesce(t, '')::int::text$$;
create function share(a int, b int) returns int language sql immutable strict as 'select a + 10 / b';
select doubled(t), share(null, 0) from (values ('1'), (null)) v (t);
-- Computed columns below outer joins, and joins to UNION ALL.
select * from run('select count(c.label) from people p left join cards c on c.buyer = p.id or c.id = p.id where p.is_staff');
select * from run('select count(to_json(c)) from people p left join lateral (select 1, id from sales where seller + 9990 = p.id) c on true
                     where p.id > 9980', 11000);
select * from run('select count(*) from (select c.label, p.name from people p full join cards c on c.id = p.id limit 5) page');
select * from run('select sum(a.id) from people p join parties a on a.id = any (array[p.id, p.id + 1]) where p.is_staff');
select * from run('select sum(q.id) from people p left join (parties a join people q on q.id = a.person) on a.id = p.id where p.is_staff');
select * from run('select sum(a.buyer) from people p join (select buyer from sales union all (select id from people order by id limit 3)) a
                     on a.buyer = p.id where p.is_staff');
-- Bounds of a range, DISTINCT over one value, and repeated look-ups.
select * from run('select sum(buyer) from sales where id <@ int4range(5, 9)');
select id <@ int4range(2, 9) and count(*) > 0 from sales where id < 4 group by rollup (id <@ int4range(2, 9)) order by 1;
create unique index on once ((-n)) where n <@ int4range(1, 9);
insert into once values (2), (2) on conflict ((-n)) where n <@ int4range(1, 9) do nothing returning n;
select * from run($$select distinct on (state) id from sales where state = 'usual' order by state, id desc$$);
select * from run('select count(q.name) from people p join people q on q.id = p.is_staff::int + 1 where p.id < 200');
-- Custom plans: in a function, and for a text that came before with other literals.
select * from run($$select last_sale('rare')$$);
select * from run('select sum(sale_of(n, null)) from generate_series(1, 9) n');
begin;
select rows_read() as before \gset
select id from sales where state = 'usual' order by id desc limit 5;
select id from sales where state = 'usual' order by id desc limit 5;
select id from sales where state = 'usual' order by id desc limit 5;
select id from sales where state = 'rare' order by id desc limit 5;
select rows_read() - :before < 300;
select * from run('update people p set tags = null from parties a where a.person = p.id and p.id between 7 and 8 and a.id > 0 returning 1');
rollback;
-- Long values of other columns.
create table attachments (id int primary key, hits int, body text, other text);
alter table attachments alter body set storage external, alter other set storage external;
insert into attachments select i, 0, repeat(md5(i::text), 8192), repeat('x', 9000) from generate_series(1, 4) i;
create function plan_of(query text) returns json language plpgsql as $$
declare plan json;
begin
  execute 'explain (analyze, buffers, format json) ' || query into plan;
  return plan->0->'Plan';
end $$;
select (plan->>'Shared Hit Blocks')::int + (plan->>'Shared Read Blocks')::int < 30
  from unnest(array['select count(*) from attachments', 'select md5(other) from attachments where id = 3',
                    'select hits from attachments where id = 1 or id = 2',
                    'update attachments set hits = hits + 1 where id = 2 returning length(other)']) query, plan_of(query) plan;
select md5(other), md5(a::text) from attachments a where id = 2;
-- Estimates tell nothing of rows that a policy or a barrier hides.
create role rows_read_user;
create view no_sales with (security_barrier) as select * from sales where id + 0 < 0;
grant select on sales, no_sales to rows_read_user;
alter table sales enable row level security;
create policy none on sales using (id + 0 < 0);
set role rows_read_user;
select count(distinct plan_of(format('select * from %s where state like %L', source, pattern))->>'Plan Rows')
  from unnest('{sales,no_sales}'::text[]) source, unnest('{%sua%,%xyz%}'::text[]) pattern group by source;
reset role;
drop owned by rows_read_user;
drop role rows_read_user;
-- Two lists are not searched for every combination.
create index on sales (seller, buyer);
drop index sales_seller_idx, sales_buyer_idx;
set enable_seqscan = off;
select (plan->>'Shared Hit Blocks')::int + (plan->>'Shared Read Blocks')::int < 1000, (plan->>'Actual Rows')::float
  from plan_of(format('select from sales where seller = any (%L) and buyer = any (%1$L)', array(select generate_series(1, 400, 3)))) plan;
