-- Statements that meet their own changes: cascades under transition tables, upserts, recursion.
\pset format unaligned
\pset tuples_only on
\set VERBOSITY terse
create table staff (id int primary key, boss int references staff on delete cascade, mentor int references staff on delete set null);
create function announce() returns trigger language plpgsql as $$ begin raise notice '% %', tg_name, tg_op; return new; end $$;
create function list() returns trigger language plpgsql as $$
begin raise notice '% %', tg_name, array(select id from gone order by id); return null; end $$;
create trigger begins before delete or update on staff execute function announce();
create trigger each_delete after delete on staff referencing old table gone for each row execute function list();
create trigger all_deletes after delete on staff referencing old table gone execute function list();
create trigger all_updates after update on staff referencing old table gone execute function list();
insert into staff select i, nullif(i / 2, 0) from generate_series(1, 9) i;
insert into staff values (20, null, 1), (21, null, 9), (22, null, null);
begin; delete from staff where id = 1; rollback;
begin;
merge into staff using (values (2), (22)) v (id) on staff.id = v.id when matched and v.id = 2 then delete when matched then update set boss = 1;
rollback;
alter trigger each_delete on staff rename to "A_before_the_keys";
delete from staff where id = 2;
create table stock (item int primary key, amount int);
insert into stock values (1, 0);
prepare twice as with first as (insert into stock values (1, 0) on conflict (item) do update set amount = stock.amount + 1 returning amount)
insert into stock values (1, 0) on conflict (item) do update set amount = (select amount + 100 from first) returning *;
execute twice;
create function bump() returns int language sql as 'update stock set amount = 50 returning 60';
insert into stock values (1, 0) on conflict (item) do update set amount = bump();
create trigger changes before update on stock for each row execute function announce();
execute twice;
insert into stock values (1, 0), (1, 0) on conflict (item) do update set amount = 7;
table stock;
with recursive r (n) as (select 0 union all select * from r where not seen) cycle n set seen using way table r;
create view walk as
with recursive r (n) as (select 0 union all select n + step from r x join (select 1 as step) s on x.seen = 0 where (select cardinality(way)) < 3 and ord is not null)
search breadth first by n set ord cycle n set seen to 1 default 0 using way select n, seen from r;
table walk;
select 'create view walk_again as ' || pg_get_viewdef('walk') as again \gset
:again
table walk_again;
select (with recursive r (n) as (select 0 union all select n from r where not seen) cycle n set seen using way select count(*) from r) from (select true as seen) o;
