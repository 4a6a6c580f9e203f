-- STORAGE and COMPRESSION decide how long values are kept, and never what is read back.
\pset format unaligned
create function prose(words int) returns text language sql immutable
  return (select string_agg(left(md5((n * n % 97)::text), 3 + n % 29) || repeat(' ', n % 40 / 39 * n % 600), '')
          from generate_series(1, words) n);
create table notes (id int, usual text, fast text compression lz4, bare text);
alter table notes alter bare set storage external;
insert into notes select n, t, t, t from unnest(array[1, 700, 9000]) n, prose(n) t;
insert into notes select 0, t, null, t from (select string_agg(md5(n::text), '') t from generate_series(1, 500) n) noise;
create view methods as
  select id, pg_column_compression(usual) u, pg_column_compression(fast) f, pg_column_compression(bare) b,
         usual = bare and fast = bare as same, md5(bare) from notes order by id;
table methods;
alter table notes alter fast set compression pglz;
update notes set id = id + 1;
set default_toast_compression = lz4;
update notes set usual = usual || '.', fast = fast || '.', bare = bare || '.' where id = 701;
vacuum (index_cleanup off) notes;
table methods;
create table packed as select repeat('many words ', 100000) t;
create table loose (t text) with (fillfactor = 50, toast.autovacuum_enabled = off, autovacuum_vacuum_cost_delay = 2);
alter table loose alter t set storage external;
insert into loose select t || '.' from packed;
select relname, pg_table_size(oid) > 1e6 as whole, pg_relation_size(reltoastrelid) > 1e6 as outside
  from pg_class where relname in ('packed', 'loose') order by 1;
alter table loose set (autovacuum_enabled = on, toast.vacuum_truncate = off), reset (toast.autovacuum_enabled);
select c.reloptions, t.reloptions from pg_class c join pg_class t on t.oid = c.reltoastrelid where c.relname = 'loose';
create table kept (t text);
alter table kept alter t set storage plain;
create table roomy (t text) with (toast_tuple_target = 8000);
insert into kept values (repeat('x', 7000));
insert into roomy values (repeat('x', 7000));
select pg_column_compression(k.t), pg_column_compression(r.t) from kept k, roomy r;
drop table notes, packed, loose, kept, roomy cascade;
select count(*) from pg_class where relkind = 't' and oid > 16384;
