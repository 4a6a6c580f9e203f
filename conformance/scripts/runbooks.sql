-- start: -c wal_level=logical -c shared_preload_libraries=pg_stat_statements -c autovacuum=off
-- Jobs of administrators and of migration tools.

-- Column changes that migration linters call safe rewrite neither table nor index, and take the documented lock.
create extension citext;
set timezone = 'UTC';
create domain plain_text as text;
create table member (id int primary key, nick varchar(20), mail text, fee numeric(6,2), seen timestamp, fine timestamptz(3), net cidr, bio text, gap interval(2));
create index member_nick on member (nick);
insert into member select g, 'n' || g, 'm' || g, 1, '2026-01-01', '2026-01-01', '192.0.2.0/24', 'b', '1s' from generate_series(1, 100) g;
create function cost_of(change text) returns text language plpgsql as $$
declare t oid := pg_relation_filenode('member'); i oid := pg_relation_filenode('member_nick');
begin
  execute 'alter table member ' || change;
  return format('table %s, index %s, blocks readers %s', t <> pg_relation_filenode('member'), i <> pg_relation_filenode('member_nick'),
    exists (select from pg_locks where relation = 'member'::regclass and pid = pg_backend_pid() and mode = 'AccessExclusiveLock'));
end $$;
\pset format unaligned
\pset tuples_only on
select cost_of('alter nick type varchar(80)');
select cost_of('alter nick type text');
select cost_of('alter fee type numeric(12,2)');
select cost_of('alter fee type numeric');
select cost_of('alter seen type timestamptz');
select cost_of('alter fine type timestamptz(6)');
select cost_of('alter gap type interval');
select cost_of('alter net type inet');
select cost_of('alter bio type plain_text');
select cost_of('alter mail type citext');
select cost_of('add level int not null default 1');
select cost_of('add joined timestamptz default now()');
select cost_of('add constraint has_fee check (fee is not null) not valid');
select cost_of('validate constraint has_fee');
select cost_of('alter fee set not null');
select cost_of('add constraint sponsor foreign key (level) references member not valid');
select cost_of('validate constraint sponsor');
select cost_of('set (fillfactor = 80)');
select cost_of('alter fee set statistics 500');
select cost_of('drop gap');
select cost_of('add token uuid default gen_random_uuid()');

-- Change capture sees old values and heartbeats. Needs wal_level = logical.
create table essay (id int primary key, stars int, body text);
alter table essay replica identity full;
insert into essay select 1, 1, string_agg(md5(g::text), '') from generate_series(1, 500) g;
select slot_name from pg_create_logical_replication_slot('capture', 'test_decoding');
update essay set stars = 2;
select pg_logical_emit_message(true, 'pulse', 'alive') is not null as sent;
select left(data, 90), length(data) > 16000 as has_old_body from pg_logical_slot_get_changes('capture', null, null, 'include-xids', '0', 'skip-empty-xacts', '1') where data !~ '^(BEGIN|COMMIT)';
insert into essay select g, 0, (select string_agg(md5((g * k)::text), '') from generate_series(1, 32) k) from generate_series(2, 51) g;
select wal_status from pg_replication_slots where slot_name = 'capture';
select slot_name from pg_replication_slot_advance('capture', pg_current_wal_lsn());
select count(*) from pg_logical_slot_peek_changes('capture', null, null, 'skip-empty-xacts', '1');
select pg_drop_replication_slot('capture');

-- An administrator who is no superuser, as on RDS, can restore, hand over and retire roles, with PostgreSQL's refusals on the way.
create role job_admin createrole createdb;
grant create on database :"DBNAME" to job_admin;
set session authorization job_admin;
create role job_old; create role job_new; create role job_report;
create schema shop authorization job_old;
grant job_old, job_new to job_admin;
create schema shop authorization job_old;
create extension pg_trgm schema shop;
comment on extension pg_trgm is 'ours';
comment on extension plpgsql is 'not ours';
alter default privileges for role job_old in schema shop grant select on tables to job_report;
set role job_old;
create table shop.item (id serial primary key, parent int references shop.item);
reset role;
set session_replication_role = replica;
alter role job_new nosuperuser;
grant pg_read_all_data to job_report;
reassign owned by job_old to job_new;
drop role job_old;
drop owned by job_old;
drop role job_old;
select relname, relowner::regrole, relacl from pg_class where relnamespace = 'shop'::regnamespace order by 1;
reset session authorization;
grant set on parameter session_replication_role to job_admin;
set session authorization job_admin;
set session_replication_role = replica;
insert into shop.item values (1, 99) returning *;
reset session authorization;
reset session_replication_role;
drop extension pg_trgm;
drop owned by job_admin, job_new, job_report;
drop role job_admin, job_new, job_report;

-- Wraparound alerts read a small age that VACUUM FREEZE lowers, and the session that holds back vacuum can be found.
\setenv PGHOST :HOST
\setenv PGPORT :PORT
\setenv PGUSER :USER
\setenv PGDATABASE :DBNAME
create procedure await(app text, waiting bool) language plpgsql as $$
begin
  for i in 1..400 loop
    perform pg_stat_clear_snapshot();
    if waiting = exists (select from pg_stat_activity where application_name = app and (wait_event_type = $e$Lock$e$ or not waiting)) then return; end if;
    perform pg_sleep(0.05);
  end loop;
  raise $e$gave up on %$e$, app;
end $$;
create table tally (n int) with (autovacuum_enabled = off);
do $$ begin for i in 1..300 loop insert into tally values (i); commit; end loop; end $$;
select age(relfrozenxid) < 100000 as no_alarm, mxid_age(relminmxid) < 100000 as no_multi_alarm from pg_class where relname = 'tally';
select max(age(relfrozenxid)) < 100000000 as no_alarm from pg_class where relkind in ('r', 'm', 't');
select age(datfrozenxid) < current_setting('autovacuum_freeze_max_age')::int as no_alarm, mxid_age(datminmxid) < 100000000 as no_multi_alarm from pg_database where datname = current_database();
vacuum freeze tally;
select age(relfrozenxid) < 100 as young from pg_class where relname = 'tally';
select pg_advisory_lock(53);
\! PGAPPNAME=forgotten psql -Xq -c 'begin isolation level repeatable read; select pg_advisory_lock(53)' >/dev/null 2>&1 &
call await('forgotten', true);
delete from tally where n > 100;
select pg_stat_force_next_flush() \gset
vacuum tally;
select n_dead_tup from pg_stat_user_tables where relname = 'tally';
select age(backend_xmin) > 0 as holds_back, pg_terminate_backend(pid, 10000) from pg_stat_activity where application_name = 'forgotten';
vacuum tally;
select n_dead_tup from pg_stat_user_tables where relname = 'tally';

-- An agent takes a text from pg_stat_statements, ties it to sessions by query id and gets its generic plan with NULLs. Needs pg_stat_statements preloaded.
create extension pg_stat_statements;
create table rental (id int primary key, bike int);
insert into rental select g, g % 50 from generate_series(1, 20000) g;
analyze rental;
select bike from rental where id = 4;
select bike from rental where id = 9;
select query as text, queryid, calls from pg_stat_statements where query like 'select bike%' and dbid = (select oid from pg_database where datname = current_database()) \gset
\echo :text / :calls
select query_id is not null as has_id from pg_stat_activity where pid = pg_backend_pid();
create function plan_of(q text) returns json language plpgsql security definer as $$
declare c refcursor; p json;
begin open c for execute 'explain (verbose, format json) ' || q; fetch c into p; close c; return p -> 0; end $$;
select plan_of('select bike from rental where id = 1') ->> 'Query Identifier' = :'queryid' as same_id;
set plan_cache_mode = force_generic_plan;
prepare sampled as :text;
select parameter_types from pg_prepared_statements;
select p ->> 'Node Type' as node, p ->> 'Index Name' as index, p ->> 'Index Cond' as cond from (select plan_of('execute sampled(null)') -> 'Plan' as p) s;
reset plan_cache_mode;

-- information_schema and pg_constraint describe constraints with the same rows as in PostgreSQL.
create table target (id int primary key);
create table one (t int constraint link references target);
create table two (t int constraint link references target);
select table_name, column_name from information_schema.constraint_column_usage where constraint_name = 'link';
create table parts (id int primary key) partition by list (id);
create table parts_1 partition of parts for values in (1);
create table uses (p int references parts) partition by list (p);
create table uses_1 partition of uses for values in (1);
select constraint_name, unique_constraint_name from information_schema.referential_constraints where constraint_name like 'uses%' order by 1, 2;
create table span (low int, high int, constraint ordered check (high > low));
select conkey from pg_constraint where conname = 'ordered';

-- CREATE TABLE AS inside a routine can use the routine's variables and arguments.
create function by_name(x int) returns void language plpgsql as $$ begin create temp table named as select x as n; end $$;
select by_name(4);
table named;
create function by_number(int) returns void language plpgsql as $$ begin create temp table numbered as select $1 as n; end $$;
select by_number(5);
table numbered;
do $$ begin execute 'create temp table dynamic as select $1 as n' using 7; end $$;
table dynamic;
create function in_sql(int) returns void language sql as $$ create temp table from_sql as select $1 as n $$;
select in_sql(8);
table from_sql;

-- A default B-tree operator class may have a comparison function written in SQL.
create domain code as int;
create function code_order(code, code) returns int language sql immutable as 'select btint4cmp($1, $2)';
create function code_same(code, code) returns boolean language sql immutable as 'select int4eq($1, $2)';
create operator === (function = code_same, leftarg = code, rightarg = code);
create operator class code_ops default for type code using btree as operator 3 ===, function 1 code_order(code, code);
select opcname, opcdefault from pg_opclass where opcname = 'code_ops';

-- IN on a varchar column is printed as PostgreSQL prints it, so checked-in schema dumps do not change.
create table orders (state varchar(10) constraint known check (state in ('new', 'paid')));
select pg_get_constraintdef(oid) from pg_constraint where conname = 'known';
alter table orders add constraint known_too check (state in ('new', 'paid'));
select pg_get_constraintdef(oid) from pg_constraint where conname = 'known_too';
create index open_orders on orders (state) where state not in ('paid', 'void');
select pg_get_indexdef('open_orders'::regclass);

-- Notices name a table as it was written, and dynamic SQL reports truncated names too.
create schema app;
create table app.things (n int);
drop trigger if exists absent on app.things;
do $$ begin execute format('create index %s on app.things (n)', repeat('x', 70)); end $$;

-- ON CONFLICT finds a partial unique index when the predicate's value is a parameter (drivers that bind on the server).
create table seats (n int, state text);
create unique index on seats (n) where state = 'taken';
prepare book(text) as insert into seats values (1, 'taken') on conflict (n) where state = $1 do nothing;
execute book('taken');
execute book('taken');
table seats;

-- A PL/pgSQL cursor can be opened on any statement that returns rows, EXECUTE of a prepared statement included.
create table fruit (n int);
insert into fruit values (7);
prepare all_fruit as select n from fruit;
prepare doubled(int) as values ($1 * 2);
create function first_row(q text) returns text language plpgsql as $$
declare c refcursor; r record;
begin open c for execute q; fetch c into r; close c; return r::text; end $$;
select first_row('execute all_fruit');
select first_row('execute doubled(4)');
select first_row('show datestyle');
select first_row('explain (costs off) select 1');
select first_row('insert into fruit values (8) returning n');

-- Scripts from pg_dumpall --clean update pg_database before they drop a template.
update pg_catalog.pg_database set datistemplate = false where datname = current_database();

-- A superuser can reorder, rename and remove enum labels in pg_enum, as hand-written migrations do.
create type size as enum ('s', 'm', 'l', 'unused');
update pg_enum set enumsortorder = 9 where enumtypid = 'size'::regtype and enumlabel = 's';
update pg_enum set enumlabel = 'medium' where enumtypid = 'size'::regtype and enumlabel = 'm';
delete from pg_enum where enumtypid = 'size'::regtype and enumlabel = 'unused';
select enumlabel from pg_enum where enumtypid = 'size'::regtype order by enumsortorder;

-- Catalogs are vacuumed and reindexed like other tables.
vacuum full pg_class, pg_database;
reindex table pg_type;
reindex index pg_class_oid_index;
reindex system :"DBNAME";
reindex system concurrently :"DBNAME";
update pg_index set indisvalid = false where indexrelid = 'rental_pkey'::regclass;
explain (costs off) select * from rental where id = 1;

-- The server's files are for those who were given them.
select length(pg_read_file('pg_hba.conf', -3, 9)), size = length(pg_read_binary_file('pg_hba.conf')), isdir from pg_stat_file('pg_hba.conf');
select count(*), pg_read_file('absent', 0, 1, true) from pg_ls_dir('.', false, true) name where name in ('..', 'pg_hba.conf');
select pg_read_file('absent');
create role job_reader;
grant execute on function pg_stat_file(text) to job_reader;
set role job_reader;
\set VERBOSITY terse
select pg_read_file('pg_hba.conf');
select * from pg_ls_dir('.');
select pg_read_file_old('pg_hba.conf', 0, 1);
do $$ declare t text; begin t := pg_read_file('pg_hba.conf'); end $$;
create temp table by_default (n int, t text default pg_read_file('pg_hba.conf'));
insert into by_default default values;
\copy by_default (n) from '/dev/null'
\copy by_default from '/dev/null' csv where pg_read_file(t) <> ''
select isdir from pg_stat_file('pg_hba.conf');
select pg_stat_file('../absent');
select pg_stat_file('/absent');
reset role;
drop owned by job_reader;
drop role job_reader;

select length('\xc3a4', 'UTF8'), length('\xc3a4', 'LATIN1'), int8_sum(1.5, 2), domain_in('3', 'code'::regtype, -1) is null;
select database_block_size, max_identifier_length, pg_stat_have_stats('wal', 0, 0) from pg_control_init();
select pg_get_expr(proargdefaults, 0) from pg_proc where proname = 'jsonb_set_lax';
set check_function_bodies = off;
create function broken() returns int language sql as 'select true';
reset check_function_bodies;
select fmgr_sql_validator('broken'::regproc);
-- A transaction has not ended in its own snapshot.
begin;
select txid_current() as own \gset
\! psql -Xqc 'insert into tally values (0)'
select txid_snapshot_xmin(txid_current_snapshot()) <= :own;
commit;
set client_min_messages = warning;
reindex table concurrently information_schema.sql_parts;
