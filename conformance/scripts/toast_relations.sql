-- A TOAST table has columns and an index, follows its table, and can be named in maintenance commands.
\pset format unaligned
create extension amcheck;
create unlogged table scan (id int primary key, image text);
alter table scan alter image set storage external;
insert into scan select i, repeat(md5(i::text), 600) from generate_series(1, 10) i;
alter table scan set logged, owner to pg_monitor;
select reltoastrelid::regclass as toast from pg_class where relname = 'scan' \gset
\set index :toast _index
set allow_system_table_mods = on;
alter table :toast rename to images;
alter index :index rename to images_index;
reset allow_system_table_mods;
alter index pg_toast.images_index rename to other;
drop index pg_toast.images_index;
\d pg_toast.images
\d pg_toast.pg_toast_2618
select relname, relpersistence, relowner::regrole from pg_class where relname like 'images%' order by 1;
reindex table pg_toast.images;
reindex index pg_toast.images_index;
reindex table concurrently pg_toast.images;
reindex index pg_toast.images;
reindex table pg_toast.pg_toast_2618;
reindex index concurrently pg_toast.pg_toast_2618_index;
select count(bt_index_check(indexrelid, true)) from pg_index where indrelid in ('pg_toast.images'::regclass, 'pg_toast.pg_toast_2618'::regclass);
select pg_relation_size('pg_toast.images') as full \gset
delete from scan where id <= 5;
vacuum pg_toast.images;
insert into scan select i, repeat(md5(i::text), 600) from generate_series(1, 3) i;
select pg_relation_size('pg_toast.images') between 100000 and :full as reused;
delete from scan where id > 4;
cluster pg_toast.images using images_index;
select pg_relation_size('pg_toast.images') < :full / 2 as shrunk;
delete from scan where id > 1;
vacuum full pg_toast.images;
select pg_relation_size('pg_toast.images') < :full / 5 as shrunk, md5(image) from scan;
-- A rewrite drops it when no column needs it.
alter table scan alter image type int using length(image);
select relname, reltoastrelid from pg_class where relname = 'scan' or relname like 'images%';
-- Event triggers hear nothing of that.
create function tell() returns event_trigger language plpgsql
  as $$ begin raise notice '%', array(select object_type from pg_event_trigger_dropped_objects()); end $$;
create event trigger tell on sql_drop execute function tell();
alter table scan add caption text;
alter table scan drop caption, add luck float8 default random();
