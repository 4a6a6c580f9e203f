-- EXECUTE is needed for what a statement computes, and USAGE by each role that it is bound for.
\pset format unaligned
\pset tuples_only on
\set VERBOSITY sqlstate
create role apps_reader;
create function unmask(int) returns int language plpgsql immutable as 'begin return $1 + 1; end';
create function draw(int) returns int language plpgsql as 'begin return $1; end';
revoke execute on function unmask, draw from public;
create table secret as select generate_series(1, 2) as id;
create view v as select id, unmask(id) as plain from secret;
create view barrier with (security_barrier) as table v;
grant select, update on secret, v, barrier to apps_reader;
set role apps_reader;
select id from v;
select count(*) from barrier;
select id from (table v union all table barrier) u;
with w as (table v) select id from w;
with w as (table v), x as (table w) select id from (table x) s;
with w as (table v) select (select max(id) from w);
with w as (table v) select 1;
with w as not materialized (table v) select count(*) from w a join w b using (id);
select n from (select count(*) as n, sum(plain) from v) s;
select 1 from (select sum(plain) from v) s;
select id from (select id, sum(plain) over (order by id) from v) s;
select (select max(id) from v where id <= s.id) from secret s;
select id from secret where exists (select * from v);
select s.id from v, lateral (select id, plain offset 0) s;
update v set id = id where id = 1 returning id;
update secret s set id = v.id from v where v.id = s.id and v.id = 2 returning s.id;
merge into secret s using v on v.id = s.id when matched then do nothing;
-- These compute it.
select plain from v;
select v from v;
select id from barrier where plain = 2;
select id from (table v order by plain) s;
select id from (select distinct * from v) s;
select id from (table v union table v) s;
select (select plain) from v;
with w as materialized (table v) select id from w;
with w as (table v) select count(*) from w a join w b using (id);
with w as (table v), x as (table w) select (select max(plain) from x);
select id from (select id, draw(id) from secret) s;
merge into secret s using v on v.id = s.id when matched then update set id = plain;
reset role;
select a.id, b.plain from v a join barrier b using (id) order by 1;
with w as not materialized (table v) select id, (select max(plain) from w) from w;
with recursive x as (select plain from w), w as (table v) table x union all select 0;
with w as (table v) select (with w2 as (table w) select max(plain) from w2);
with w as (table v), u as (update secret s set id = plain from w where w.id = s.id returning s.id) select sum(id) from u;

create schema closed;
create table closed.t as select 1 as id;
grant select on closed.t to public;
create function reads() returns int language sql as 'select id from closed.t';
create function reads_as_owner() returns int language sql security definer as 'select reads()';
set role apps_reader;
select reads_as_owner();
select reads();
select current_setting('ssl_tls13_ciphers');
reset role;
drop owned by apps_reader;
drop role apps_reader;

-- A prepared statement over a table with row security is bound again for another role, which needs USAGE on the schema.
\set VERBOSITY terse
create role apps_usage_with;
create role apps_usage_without;
create schema vault;
create table vault.t as select 1 as id;
alter table vault.t enable row level security;
create policy every_row on vault.t using (true);
grant select on vault.t to public;
grant usage on schema vault to apps_usage_with;
set role apps_usage_with;
prepare q as select id from vault.t;
execute q;
set role apps_usage_without;
\set VERBOSITY sqlstate
select id from vault.t;
execute q;
reset role;
drop table vault.t;
drop schema vault;
drop role apps_usage_with, apps_usage_without;
