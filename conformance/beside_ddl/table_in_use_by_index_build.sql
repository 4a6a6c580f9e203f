\set VERBOSITY terse
create table t (a int, b int);
insert into t values (1, 1), (2, 2);
create function w() returns void language sql as 'truncate public.t';
create function f(a int) returns int immutable language plpgsql as $$ begin perform public.w(); return a; end $$;
create index on t (f(a));
table t;
