-- Large objects. \lo_unlink and \lo_export use the protocol's function call.
\pset format unaligned
select lo_from_bytea(7, 'hello'), lo_create(8);
select lo_put(7, 2046, 'across'), lo_put(7, 9000, 'far'), lo_put(7, 1, 'E');
select length(lo_get(7)), lo_get(7, 0, 7), lo_get(7, 2044, 10), lo_get(7, 8999, 100), lo_get(7, 99999, 1);
begin;
select lo_open(7, 393216), lo_open(7, 262144);
select lo_lseek(0, -3, 2), loread(0, 10), lo_tell(0), lo_truncate(0, 2048), lo_lseek64(0, 0, 2);
savepoint s;
select lowrite(1, 'x');
rollback to s;
select lo_open(8, 131072), lowrite(2, 'undone');
rollback to s;
select lo_tell(2);
rollback;
select length(lo_get(7)), lo_get(8);
select lo_tell(0);
-- A statement does not meet its own rows because of the objects that it writes.
create table files as select 0::oid as content;
update files set content = lo_from_bytea(9, 'x');
insert into files select lo_from_bytea(10, lo_get(content) || 'y') from files;
select content, lo_get(content) from files order by 1;
create role visitor;
grant select on large object 9 to visitor;
alter large object 8 owner to visitor;
comment on large object 9 is 'nine';
\dl+
set role visitor;
select lo_get(9);
select lo_put(9, 0, 'z');
select lo_get(7);
select lo_export(9, '/dev/null');
\lo_unlink 9
\lo_export 9 /dev/null
reset role;
begin read only;
select lo_get(10);
commit;
\lo_import large_objects.sql
select encode(lo_get(:LASTOID, 0, 16), 'escape');
\lo_unlink :LASTOID
\lo_unlink 7
drop owned by visitor;
drop role visitor;
select oid, (select count(*) from pg_largeobject) from pg_largeobject_metadata order by 1;
-- A descriptor for reading does not see its own transaction's later writes.
select lo_from_bytea(5001, 'abc');
begin;
select lo_open(5001, 262144);
select lo_put(5001, 0, 'xyzw');
select lo_open(5001, 262144);
select lo_truncate(lo_open(5001, 131072), 1);
select loread(0, 10), lo_lseek(0, 0, 2), loread(1, 10), lo_lseek(1, 0, 2);
select lo_put(5001, 0, '1'), lo_get(5001), loread(lo_open(5001, 393216), 10);
do $$ declare object oid; bytes bytea; written int; begin
  object := lo_from_bytea(0, 'q'); bytes := lo_get(object); raise notice '%', bytes;
  written := lowrite(lo_open(object, 131072), 'zz'); bytes := loread(lo_open(object, 262144), 5); raise notice '%', bytes;
  perform lo_put(object, 2, 'y'); raise notice '%', lo_get(object);
end $$;
select lo_get(lo_from_bytea(5002, 'new'));
rollback;
-- Every range of an object with holes and short chunks, between two others.
select lo_from_bytea(6000, 'before'), lo_create(6001), lo_from_bytea(6002, 'after');
select lo_put(6001, 0, 'short'), lo_put(6001, 4090, 'across chunks'), lo_put(6001, 10240, 'alone'), lo_put(6001, 600000, 'end');
select lo_put(6001, 3000, convert_to(repeat('over', 2000), 'utf8')), lo_put(6001, 700000, '');
select md5(string_agg(md5(lo_get(6001, start, len)), '' order by start, len))
from unnest('{0, 3, 5, 9, 2047, 2048, 10999, 11000, 12288, 300000, 600002, 600003, 602112}'::int[]) start,
  unnest('{0, 1, 2048, 2049, 9000, 262144, 700000}'::int[]) len;
begin;
select lo_open(6001, 393216);
select lo_lseek(0, 0, 2), lo_truncate(0, 8192), lo_lseek(0, 0, 2), length(lo_get(6001)), lo_truncate(0, 20480), length(lo_get(6001));
select lo_truncate64(0, 4398046509056), lo_lseek64(0, -2, 2), loread(0, 10), lo_truncate(0, 0), lo_lseek(0, 0, 2);
commit;
select lo_get(6000), lo_get(6001), lo_get(6002);
