-- An operator that compares with a subquery's rows is a call like any other.
create function same(a int, b int) returns bool language plpgsql as 'begin return a = b; end';
create operator === (leftarg = int, rightarg = int, function = same);
create view v as select 1 === any (select 1) as found;
drop operator === (int, int);
select * from v;
-- A volatile one runs for every row.
create sequence calls;
create function counted(a int, b int) returns bool language plpgsql as $$begin return nextval('calls') % 2 = 0; end$$;
create operator =#= (leftarg = int, rightarg = int, function = counted);
select count(*) from generate_series(1, 6) where 1 =#= any (select 1);
-- It needs EXECUTE.
revoke execute on function same from public;
create role visitor;
set role visitor;
select 1 === any (select 1);
select 1 === all (select 1);
reset role;
drop role visitor;
