create table t (a int, b int);
insert into t values (1, 1), (2, 2);
create table c () inherits (t);
insert into c values (3, 3);
create table u (b int);
\! psql -Xq -c "alter table c inherit u; select tick(); call await(2, 1)" -c "select tick()" >/dev/null 2>&1 &
call await(1);
\set VERBOSITY terse
alter table t drop b;
select tick() \gset
call await(3);
table c;
table u;
