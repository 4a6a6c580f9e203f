-- All of PostgreSQL's settings, with type, unit, range, context, category and flags.
select category, count(*), md5(string_agg(
    row(name, vartype, unit, min_val, max_val, enumvals, context, pg_settings_get_flags(name))::text,
    ',' order by name collate "C"))
from pg_settings
where name !~ '\.' and name <> 'transaction_timeout'
    and name not in ('config_file', 'data_directory', 'hba_file', 'server_version_num', 'wal_consistency_checking')
group by category order by category collate "C";
set vacuum_cost_delay = '1500us';
set log_parameter_max_length = 2048;
set jit_above_cost = 1e7;
set log_min_messages = debug;
select n, current_setting(n) from unnest(array['vacuum_cost_delay', 'log_parameter_max_length', 'jit_above_cost',
    'log_min_messages', 'log_rotation_age', 'max_wal_size', 'unix_socket_permissions']) n;
set seq_page_cost = -1;
set temp_buffers = '1 week';
set log_connections = on;
set seed = 0.5;
select random();
-- RESET ALL is for custom settings too.
set app.tenant = 'one';
reset all;
show app.tenant;
-- The heads of old dumps.
set default_with_oids = false;
set default_with_oids = true;
set standard_conforming_strings = off;
select 'a\\b' as a, $$\\$$ as b, 'it\'s' as c, text'\101' as d, N'\x41' as e; -- '\
select U&'\0041';
set escape_string_warning = off;
create view v as select 'a\\b'::text as a;
set backslash_quote = off;
select 'it\'s';
reset all;
select a, 'a\\b' as b from v;
set restrict_nonsystem_relation_kind = 'view, foreign-table';
table v;
select count(*) from pg_views where viewname = 'v';
reset all;
-- Zones as intervals.
set time zone interval '-08:30' hour to minute;
select current_setting('timezone'), timestamptz '2020-01-01 00:00+00';
set time zone interval '05:45' hour;
show timezone;
set time zone interval '1 day';
-- A role by set_config.
begin;
select set_config('role', 'pg_monitor', true);
select current_user;
commit;
select current_user;
-- How deep calls go.
create function deep(n int) returns int language plpgsql as
    'begin if n = 0 then return 0; end if; return 1 + deep(n - 1); end';
select deep(500);
set max_stack_depth = 100;
\set SHOW_CONTEXT never
select deep(500);
reset all;
-- A refused PREPARE TRANSACTION ends the transaction.
begin;
create table gone ();
prepare transaction 'x';
select to_regclass('gone');
prepare transaction 'x';
begin;
select 1/0;
prepare transaction 'x';
commit prepared 'x';
-- A transaction's modes outlast a change of its isolation level and AND CHAIN, and no more.
begin read only, deferrable;
set transaction_isolation = 'REPEATABLE READ';
commit and chain;
select name, setting from pg_settings where name like 'transaction%' and name <> 'transaction_timeout' order by name;
commit;
select name, setting from pg_settings where name like 'transaction%' and name <> 'transaction_timeout' order by name;
set local work_mem = '1MB' \; show work_mem;
