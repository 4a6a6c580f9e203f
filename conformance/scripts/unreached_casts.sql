-- Release 0.4.0 folded neither VALUES nor rows, so it never made a cast that no row reached. These statements have to keep working.
-- PostgreSQL refuses them while it plans, so the output is Redoubt's own.
create table entry (id int, kind text, name text);
insert into entry values (1, 'name', 'abc'), (2, 'name', 'def');
create type wanted as (k text);
select id from entry, (values ('abc')) v (k) where case when kind = 'id' then id = v.k::int else name = v.k end;
select id from entry join (values ('abc')) v (k) on case when kind = 'id' then id = v.k::int else name = v.k end;
select (select id from entry where case when kind = 'id' then id = v.k::int else name = v.k end) from (values ('abc')) v (k);
select id from entry, (values ('abc')) v (k) order by case when kind = 'id' then v.k::int else -id end;
select count(*) from entry, (values ('abc')) v (k) group by case when kind = 'id' then v.k::int end;
select id from entry, (select row('abc')::wanted as w) v where case when kind = 'id' then id = (w).k::int else name = (w).k end;
-- A cast that a row reaches still fails.
select (w).k::int from entry, (select row('abc')::wanted as w) v;
