create table p (a int, b int) partition by list (a);
create table p1 partition of p for values in (1);
create table p2 partition of p for values in (2);
insert into p values (1, 1), (2, 2);
create table q partition of p for values in (5) partition by list (b);
create table n (like p);
\! psql -Xq -c "alter table q attach partition n default; select tick(); call await(2, 1)" -c "select tick()" >/dev/null 2>&1 &
call await(1);
\set VERBOSITY terse
begin;
lock p;
select count(*) from pg_locks where relation = 'n'::regclass;
commit;
select tick() \gset
call await(3);
