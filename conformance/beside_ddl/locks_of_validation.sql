\set VERBOSITY terse
create table p (a int primary key, b int) partition by list (a);
create table p1 partition of p for values in (1);
create table p2 partition of p for values in (2);
insert into p values (1, 1), (2, 2);
create table f as select 2 a;
alter table f add constraint k foreign key (a) references p not valid;
begin;
alter table f validate constraint k;
select mode from pg_locks where relation = 'p2'::regclass;
commit;
