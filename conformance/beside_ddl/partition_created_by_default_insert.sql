\set VERBOSITY terse
create table p (a int, b int) partition by list (a);
create table p1 partition of p for values in (1);
create table p2 partition of p for values in (2);
insert into p values (1, 1), (2, 2);
create table pd partition of p default;
create function f() returns trigger language plpgsql as $$ begin if new.a = 4 then create table p4 partition of p for values in (4); end if; return new; end $$;
create trigger g before insert on pd for each row execute function f();
insert into pd values (4, 4);
select * from pd;
