-- A trigger cannot extend, rewrite or drop a table while a foreign key action's change of that table has pending events.
create table parent (id int primary key);
create table child (id int, ref int references parent on delete set null);
create index child_id on child (id);
insert into parent values (1), (2);
insert into child values (1, 1);
create function report() returns trigger language plpgsql as $$ begin raise notice '% became %', old, new; return null; end $$;
create function run_ddl() returns trigger language plpgsql as $$
begin
    execute current_setting('test.ddl');
    return null;
exception when object_in_use then
    raise notice '%', sqlerrm;
    return null;
end $$;
create trigger report after update on child for each row execute function report();
create trigger run_ddl after delete on parent execute function run_ddl();
begin; set local test.ddl = 'alter table child alter id type bigint'; delete from parent where id = 1; rollback;
begin; set local test.ddl = 'drop table child'; delete from parent where id = 1; rollback;
begin; set local test.ddl = 'truncate child'; delete from parent where id = 1; rollback;
begin; set local test.ddl = 'cluster child using child_id'; delete from parent where id = 1; rollback;
begin; set local test.ddl = 'alter table child add extra int'; delete from parent where id = 1; rollback;
begin; create table ancestor (id int); alter table child inherit ancestor;
set local test.ddl = 'alter table ancestor add extra int'; delete from parent where id = 1; rollback;
begin; create table ancestor (id int); alter table child inherit ancestor; set local client_min_messages = warning;
set local test.ddl = 'drop table ancestor cascade'; delete from parent where id = 1; select count(*) from child; rollback;
-- A trigger that has been replaced meanwhile still fires, but not one whose function is gone.
begin; set local test.ddl = 'create or replace trigger report after update on child for each row execute function report()'; delete from parent where id = 1; rollback;
begin; set local test.ddl = 'drop function report cascade'; delete from parent where id = 1; rollback;
-- An action that changes no row leaves no events, and neither does a statement that has ended.
begin; set local test.ddl = 'truncate child'; delete from parent where id = 2; select count(*) from child; rollback;
begin; set local test.ddl = 'select'; delete from parent where id = 1; truncate child; rollback;
-- A statement trigger is pending too.
create or replace trigger report after update on child execute function report();
begin; set local test.ddl = 'drop table child'; delete from parent where id = 1; rollback;
drop table child, parent;
drop function report, run_ddl;
