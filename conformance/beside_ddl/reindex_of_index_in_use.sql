\set VERBOSITY terse
create table t (a int primary key, b int);
insert into t values (1, 1), (2, 2);
create function f() returns trigger language plpgsql as $$ begin if new.a = 4 then reindex index t_pkey; end if; return new; end $$;
create trigger g before insert on t for each row execute function f();
insert into t values (3, 3), (4, 4), (5, 5);
insert into t values (5, 6);
table t;
