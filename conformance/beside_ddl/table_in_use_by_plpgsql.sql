\set VERBOSITY terse
create table t (a int, b int);
insert into t values (1, 1), (2, 2);
create function f() returns trigger language plpgsql as $$ begin if new.a = 4 then create index on t (a); end if; return new; end $$;
create trigger g before insert on t for each row execute function f();
do $$ begin insert into t values (3, 3), (4, 4), (5, 5); end $$;
select count(*) from t;
set enable_seqscan = off;
select count(*) from t where a > 0;
