create table p (a int, b int) partition by list (a);
create table p1 partition of p for values in (1);
create table p2 partition of p for values in (2);
insert into p values (1, 1), (2, 2);
create table pd partition of p default;
create table q (a int, b int) partition by list (b);
create table q1 partition of q default;
alter table p attach partition q for values in (5);
\! psql -Xq -c "alter table p detach partition q; select tick(); call await(2, 1)" -c "select tick()" >/dev/null 2>&1 &
call await(1);
\set VERBOSITY terse
insert into q1 values (9, 9);
select tick() \gset
call await(3);
