\set VERBOSITY terse
create table p (a int, b int) partition by list (a);
create table p1 partition of p for values in (1);
create table p2 partition of p for values in (2);
insert into p values (1, 1), (2, 2);
create table pd partition of p default;
drop table pd;
select partdefid = 0 from pg_partitioned_table;
