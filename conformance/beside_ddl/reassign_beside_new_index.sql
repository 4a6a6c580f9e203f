create table t (a int, b int);
insert into t values (1, 1), (2, 2);
create role leaver;
alter table t owner to leaver;
\! psql -Xq -c "create index i on t (a); select tick(); call await(2, 1)" -c "select tick()" >/dev/null 2>&1 &
call await(1);
\set VERBOSITY terse
reassign owned by leaver to current_user;
select tick() \gset
call await(3);
select relowner::regrole::text = current_user from pg_class where relname = 'i';
drop table t;
drop role leaver;
