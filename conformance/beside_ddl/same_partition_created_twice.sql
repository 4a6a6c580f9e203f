create table p (a int, b int) partition by list (a);
create table p1 partition of p for values in (1);
create table p2 partition of p for values in (2);
insert into p values (1, 1), (2, 2);
\! psql -Xq -c "create table p3 partition of p for values in (3); select tick(); call await(2, 1)" -c "select tick()" >/dev/null 2>&1 &
call await(1);
\set VERBOSITY terse
create table if not exists p3 partition of p for values in (3);
select tick() \gset
call await(3);
