create view v as select 1 a;
\! psql -Xq -c "create or replace view v as select 2 a; select tick(); call await(2, 1)" -c "select tick()" >/dev/null 2>&1 &
call await(1);
\set VERBOSITY terse
create or replace view v as select 3 a;
select tick() \gset
call await(3);
table v;
