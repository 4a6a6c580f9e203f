-- A statement fails if its own function replaces the foreign key that it has to check. PostgreSQL's code is XX000.
\set VERBOSITY terse
create table t (a int primary key, b int); insert into t values (1,1),(2,2);
create table c (a int references t);
create function f(q text) returns int language plpgsql as 'begin execute q; return 99; end';
\set VERBOSITY sqlstate
insert into c values (f('alter table t alter a type bigint'));
select * from c;
