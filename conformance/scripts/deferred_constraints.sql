-- Constraints that are checked when the transaction ends, or when SET CONSTRAINTS says so.
create table parent (id int primary key, note text);
create table child (id int primary key, p int constraint to_parent references parent deferrable initially deferred, n int);
begin; insert into child values (1, 1); insert into parent values (1); commit;
insert into child values (2, 2);
begin; insert into child values (2, 2); commit and chain;
-- Only the row as it is at the end counts.
begin; insert into child values (2, 2); update child set p = 1 where id = 2; commit;
begin; insert into child values (3, 3); delete from child where id = 3; commit;
begin; insert into child values (3, 3); update child set n = 1 where id = 3; commit;
begin; insert into child values (3, 3); savepoint s; delete from child where id = 3; rollback to s; commit;
begin; delete from parent; insert into parent values (1); commit;
begin; delete from parent; commit;
begin;
copy child from stdin;
7	1	0
8	8	0
\.
commit;
-- Savepoints take back events, checks and modes.
begin; savepoint s; insert into child values (3, 3); rollback to s; alter table child alter n set default 0; commit;
begin; savepoint s; savepoint t; insert into child values (3, 3); release s; commit;
begin; insert into child values (3, 3); savepoint s; insert into parent values (3); set constraints all immediate; rollback to s; commit;
begin; savepoint s; set constraints to_parent immediate; rollback to s; insert into child values (3, 3); select 'deferred again'; rollback;
begin; set constraints public.to_parent immediate; insert into child values (3, 3); rollback;
do $$ begin
  insert into child values (3, 3);
  begin set constraints all immediate; exception when foreign_key_violation then insert into parent values (3); end;
  commit;
  insert into child values (4, 4);
  commit;
end $$;
set constraints all deferred;
begin; set constraints nosuch deferred; rollback;
begin; set constraints child_pkey immediate; set constraints child_pkey deferred; rollback;
-- A table with waiting events stays as it is; the other one may change.
begin; insert into child values (4, 4); alter table child add x int; rollback;
begin; insert into child values (4, 4); truncate child; rollback;
begin; insert into child values (4, 4); drop table child; rollback;
begin; delete from parent; alter table child drop constraint to_parent; rollback;
begin; insert into child values (4, 4); alter table parent alter note type int using 0; insert into parent values (4); commit;
begin; delete from parent; alter table child rename p to q; commit;
begin; insert into child values (5, 5); drop table parent cascade; set constraints all immediate; rollback;
-- More events than memory holds.
set work_mem = '64kB';
begin;
insert into child select g, g from generate_series(100, 2000) g;
savepoint s; insert into child select g, g from generate_series(3000, 4000) g; rollback to s;
insert into child values (5000, 5000);
insert into parent select generate_series(100, 2000);
commit;
reset work_mem;
alter table child alter constraint to_parent not deferrable;
begin; set constraints all deferred; insert into child values (5, 5); rollback;
alter table child alter constraint to_parent deferrable;
begin; set constraints all deferred; insert into child values (5, 5); insert into parent values (5); commit;
alter table child alter constraint child_pkey deferrable;
select * from child order by id;

-- Triggers that are switched off.
alter table child disable trigger all;
insert into child values (6, 66);
delete from parent where id = 5;
alter table child enable trigger all;
insert into child values (7, 77);
create function say() returns trigger language plpgsql as $$ begin raise notice '% % % %', tg_name, tg_op, old, new; return new; end $$;
create trigger usual after insert on child for each row execute function say();
create trigger copied before insert on child for each row execute function say();
create trigger ever after insert on child execute function say();
alter table child enable replica trigger copied, enable always trigger ever;
set session_replication_role = replica;
insert into child values (7, 77);
reset session_replication_role;
insert into child values (8, 1);

-- Unique and exclusion constraints.
create table steps (id int primary key, pos int unique deferrable initially deferred, n int);
insert into steps values (1, 1), (2, 2);
begin; update steps set pos = 2 where id = 1; update steps set pos = 1 where id = 2; commit;
begin; update steps set pos = 2 where id = 2; update steps set n = 1; commit;
begin; insert into steps values (3, 1); delete from steps where id = 3; commit;
copy steps from stdin;
3	1	0
\.
insert into steps values (1, 5), (4, 4) on conflict (id) do update set n = 2 returning id, xmax = 0 as inserted;
create table booked (a int, b int, exclude using gist (int4range(a, b) with &&) initially deferred);
begin; insert into booked values (1, 5), (4, 8); update booked set b = 4 where a = 1; commit;
begin; insert into booked values (7, 9); select count(*) from booked; commit;
create table once (a int, b text, c int, exclude (a with =) deferrable, exclude using hash (b with =));
insert into once values (1, 'x', 0), (2, 'y', 0), (null, null, null), (null, null, null);
update once set a = 3 - a;
insert into once values (1, 'z');
insert into once values (3, 'x');
alter table once add exclude (c with =);
\d once

-- Constraint triggers: WHEN is asked at once, the function later.
create table watched (a int);
create function asked(int) returns bool language plpgsql as $$ begin raise notice 'asked %', $1; return $1 > 1; end $$;
create constraint trigger late after insert or update on watched initially deferred for each row when (asked(new.a)) execute function say();
create constraint trigger soon after insert on watched deferrable for each row execute function say();
begin;
insert into watched values (1), (2);
set constraints soon deferred;
insert into watched values (3);
set constraints late immediate;
commit;
create trigger whole after insert or update or delete on watched execute function say();
merge into watched using (values (1), (2), (9)) v(b) on a = b
  when matched and a = 1 then delete when matched then update set a = 20 when not matched then insert values (b);
create table echoes (depth int);
create function echo() returns trigger language plpgsql as $$ begin insert into echoes values (pg_trigger_depth()); return null; end $$;
create trigger again after insert on echoes for each row when (pg_trigger_depth() < 2) execute function echo();
insert into echoes values (0);
select * from echoes;

-- What actions change is checked after all of them, however long the chain.
create table top (id int primary key);
create table one (id int primary key, t int references top on delete cascade);
create table two (t int references top on delete cascade, o int references one);
insert into top values (1); insert into one values (1, 1); insert into two values (1, 1);
delete from top;
create table chain (id int primary key, before int unique references chain on delete cascade);
create trigger whole after delete on chain execute function say();
insert into chain select g, nullif(g - 1, 0) from generate_series(1, 2000) g;
delete from chain where id = 1;
select count(*) from chain;
create table fallback (t int default 1 references top on delete set default);
insert into top values (1); insert into fallback values (1);
delete from top;
