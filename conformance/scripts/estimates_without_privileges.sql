-- The planner applies no operator that may leak to the statistics of a statement that lacks a privilege.
-- The pattern takes very long on the stored value, so a timeout in place of the refusal would reveal that value.
\pset format unaligned
\pset tuples_only on
\set VERBOSITY sqlstate
\set slow '''^(.+)(.+)(.+)(.+)(.+).\\1\\2\\3\\4\\5$'''
create role estimates_outsider;
create table secrets (id int, secret text) partition by list (id);
create table part partition of secrets default;
insert into secrets select 1, repeat('ab', 400) || 'c' from generate_series(1, 3);
create table never_analyzed as table secrets;
create index on part (lower(secret));
analyze secrets;
create view closed as table secrets;
create view invoker with (security_invoker) as table secrets;
grant select (id) on secrets, part to estimates_outsider;
grant select on invoker to estimates_outsider;
set role estimates_outsider;
set statement_timeout = '10s';
select id from secrets where secret ~ :slow;
select id from part where secret !~ all (array[:slow]);
select id from part where lower(secret) ~ :slow;
select id from never_analyzed where secret ~ :slow;
select id from closed where secret ~ :slow;
select id from invoker where secret ~ :slow;
select from (select secret from part offset 0) s where secret ~ :slow;
select exists (select from part where secret ~ :slow);
delete from part where secret ~ :slow;
select count(*) from part where id::text ~ '1';
reset statement_timeout;
reset role;
drop view closed, invoker;
drop table secrets, never_analyzed;
drop role estimates_outsider;
