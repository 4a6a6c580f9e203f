\set VERBOSITY terse
create domain d int;
create type c as (x d, y int);
create table t (v c);
insert into t values ('(1,2)');
drop domain d cascade;
select v, (v).y, v = '(2)'::c from t;
create unique index on t (v);
insert into t values ('(2)');
