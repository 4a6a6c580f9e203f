-- Statement triggers among the actions of foreign keys.
create function tell() returns trigger language plpgsql as $$ begin raise notice '% % % %', tg_table_name, tg_when, tg_op, tg_level; return null; end $$;
create function tell_rows() returns trigger language plpgsql as $$ begin raise notice '% lost %', tg_table_name, array(select id from gone order by 1); return null; end $$;
create table a (id int primary key, up int references a on delete cascade);
create table b (id int primary key, a int references a on delete cascade, c int);
create table c (id int primary key, a int references a on delete cascade);
alter table b add foreign key (c) references c on delete cascade;
do $$ declare t text; begin
  foreach t in array '{a,b,c}'::text[] loop
    execute format('create trigger early before delete on %1$s execute function tell();
      create trigger late after delete on %1$s execute function tell();
      create trigger single after delete on %1$s for each row execute function tell()', t);
  end loop;
end $$;
insert into a values (1, null), (2, 1);
insert into c values (1, 1), (2, 2);
insert into b values (1, 1, null), (2, null, 1), (3, null, 2);
begin; delete from c; rollback;
begin; delete from a where id = 1; rollback;
alter table a drop up;
begin; delete from a; rollback;
create trigger lost after delete on b referencing old table gone execute function tell_rows();
begin; delete from a; rollback;
-- Rows that OFFSET skips are computed, also if they are locked.
create sequence s;
select id, nextval('s') from b order by id offset 2 for update;
select id, nextval('s') from b offset 1 limit 1 for share;
select nextval('s') union all select nextval('s') offset 1;
-- Temporary tables can be changed in any READ ONLY transaction.
create temp table scratch (id int primary key);
begin isolation level serializable read only;
insert into scratch select id from b;
delete from scratch where id = 1;
commit;
begin isolation level serializable read only deferrable;
update scratch set id = id + 10 returning id;
delete from b;
rollback;
-- Locks that ALTER TABLE takes on indexes and TOAST tables.
create table l (id int primary key, t text);
create view held as select relkind, mode from pg_locks join pg_class on oid = relation where oid > 16383 and relkind in ('i', 't') order by 1, 2;
begin; alter table l cluster on l_pkey; table held; rollback;
begin; alter table l set (fillfactor = 50); table held; rollback;
begin; alter table l add foreign key (id) references a; table held; rollback;
-- CREATE TABLE AS does not find its own table.
create table listed as select relname from pg_class where relname like 'l%' and oid > 16383;
select * from listed order by 1;
