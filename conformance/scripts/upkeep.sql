-- What administrators and their tools run.

-- A failed concurrent build leaves an invalid index that IF NOT EXISTS skips and REINDEX mends.
create table badge (id int primary key, serial_no int);
insert into badge values (1, 10), (2, 20), (3, 20);
create view health as select indexrelid::regclass::text, indisvalid, indisready from pg_index where indrelid = 'badge'::regclass order by 1;
create unique index concurrently if not exists badge_serial on badge (serial_no);
create unique index concurrently if not exists badge_serial on badge (serial_no);
table health;
\d badge
insert into badge values (4, 10) on conflict (serial_no) do nothing;
reindex table concurrently badge;
delete from badge where id = 3;
reindex index concurrently badge_serial;
table health;
alter table badge add constraint one_serial unique using index badge_serial;
insert into badge values (5, 10);
drop index concurrently one_serial;

-- A tool that follows another database keeps its place on the target in a replication origin.
create table ledger (id int primary key);
select pg_replication_origin_oid('follower') is null as new;
select pg_replication_origin_create('follower') > 0 as made;
select pg_replication_origin_advance('follower', '3/100');
select pg_replication_origin_session_setup('follower');
begin;
select pg_replication_origin_xact_setup('3/200', '2026-05-01 00:00+00');
insert into ledger values (1);
commit;
select pg_replication_origin_progress('follower', true);
select pg_replication_origin_session_reset();
select pg_replication_origin_drop('follower');

-- Sizes can be listed for every table in pg_stat_user_tables, partitioned ones with indexes too.
create table trip (id int primary key, note text) partition by range (id);
create table trip_low partition of trip for values from (0) to (100);
create index on trip using brin (id);
select pg_table_size('trip');
select pg_indexes_size('trip');
select pg_total_relation_size('trip');
select pg_relation_size('trip_pkey');
select relname, pg_total_relation_size(relid) > 0 as takes_room from pg_stat_user_tables order by 1;

-- Sizes of every kind of relation.
select count(*) from pg_class
where pg_total_relation_size(oid) < pg_table_size(oid) or pg_indexes_size(oid) < 0 or pg_relation_size(oid) is null
   or pg_filenode_relation(reltablespace, pg_relation_filenode(oid)) <> oid;
select max(age(relfrozenxid)) < 100000000, age('0'::xid), age(pg_current_xact_id()::xid) from pg_class where relkind = 'r';
select * from pg_walfile_name_offset('3/2000010');
drop trigger if exists absent on public.ledger;

-- Privileges on parameters.
create role upkeep_loader;
grant set on parameter session_replication_role, my.own to upkeep_loader;
grant set on parameter no_such to upkeep_loader;
select parname, paracl from pg_parameter_acl order by 1;
set role upkeep_loader;
select has_parameter_privilege('session_replication_role', 'set'), has_parameter_privilege('my.own', 'alter system');
set session_replication_role = replica;
reset session_replication_role;
set log_statement = 'all';
grant set on parameter log_statement to upkeep_loader;
reset role;
revoke all on parameter my.own from upkeep_loader;
drop role upkeep_loader;
drop owned by upkeep_loader;
drop role upkeep_loader;
table pg_parameter_acl;

-- A monitoring agent with only pg_monitor can run its whole round without one error.
create role upkeep_agent in role pg_monitor;
set role upkeep_agent;
\pset tuples_only on
select pg_is_in_recovery(), pg_last_xact_replay_timestamp(), pg_last_wal_receive_lsn();
select coalesce(sum(size), 0) >= 0 from pg_ls_waldir();
select count(*) >= 0 from pg_ls_archive_statusdir();
select count(*) >= 0 from pg_ls_tmpdir();
select count(*) from pg_stat_wal_receiver;
select timeline_id > 0, checkpoint_time <= now() from pg_control_checkpoint();
select system_identifier is not null from pg_control_system();
select length(pg_walfile_name(pg_current_wal_lsn()));
select wal_records >= 0, wal_bytes >= 0 from pg_stat_wal;
select checkpoints_timed >= 0, buffers_alloc >= 0 from pg_stat_bgwriter;
select failed_count from pg_stat_archiver;
select count(*) >= 0 from pg_stat_slru;
select count(*) >= 0 from pg_stat_recovery_prefetch;
select count(*) >= 0 from pg_shmem_allocations;
select confl_lock from pg_stat_database_conflicts where datname = current_database();
select deadlocks, sessions >= 0, active_time >= 0 from pg_stat_database where datname = current_database();
select count(*) from pg_stat_progress_create_index;
select count(*) >= 0 from pg_stat_replication_slots;
select pg_tablespace_size('pg_default') > 0, pg_database_size(current_database()) > 0;
select pg_notification_queue_usage() < 1, pg_conf_load_time() <= now();
select name, unit from pg_settings where name in ('wal_segment_size', 'max_wal_size', 'checkpoint_timeout', 'track_activity_query_size', 'track_io_timing', 'data_checksums', 'autovacuum_freeze_max_age', 'superuser_reserved_connections') order by 1;
reset role;
drop role upkeep_agent;
