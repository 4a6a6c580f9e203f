create table t (a int primary key, b int);
insert into t values (1, 1), (2, 2);
create table f (a int);
insert into f values (9);
alter table f add constraint k foreign key (a) references t not valid;
\! psql -Xq -c "alter table t rename to old; create table t as select 9 as a; select tick(); call await(2, 1)" -c "select tick()" >/dev/null 2>&1 &
call await(1);
\set VERBOSITY terse
alter table f validate constraint k;
select tick() \gset
call await(3);
select convalidated, confrelid::regclass from pg_constraint where conname = 'k';
