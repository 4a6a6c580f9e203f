-- Event triggers, and how objects are identified.
\pset format unaligned
create function tell() returns event_trigger language plpgsql as $$
declare r record;
begin
  if tg_event = 'ddl_command_start' then
    raise exception 'no %', tg_tag;
  elsif tg_event = 'table_rewrite' then
    raise notice 'rewrite % for %', pg_event_trigger_table_rewrite_oid()::regclass, pg_event_trigger_table_rewrite_reason();
  elsif tg_event = 'sql_drop' then
    for r in select original, object_type, schema_name, object_identity, address_names
      from pg_event_trigger_dropped_objects() order by object_identity collate "C", 2
    loop raise notice 'dropped %', r; end loop;
  else
    for r in select command_tag, object_type, schema_name, object_identity from pg_event_trigger_ddl_commands()
    loop raise notice 'done %', r; end loop;
  end if;
end $$;
create event trigger a on ddl_command_start when tag in ('create view') execute function tell();
create event trigger b on ddl_command_end execute function tell();
create event trigger c on sql_drop execute function tell();
create event trigger d on table_rewrite execute function tell();
create event trigger e on sql_drop when tag in ('DROP ROLE') execute function tell();
create schema s;
create table s.t (id serial primary key, n int);
create table if not exists s.t ();
create index concurrently on s.t (n);
create type s.mood as enum ('up');
create function s.f(text, int[]) returns int language sql as 'select 1';
create view s.v as select 1;
alter event trigger a disable;
create view s.v as select 1;
alter table s.t alter n type bigint;
alter table s.t rename n to m;
comment on column s.t.m is 'x';
grant select on s.t to public;
select i.*, pg_get_object_address(a.type, a.object_names, a.object_args) = (classid, objid, objsubid) as found
from (select distinct classid, objid, objsubid from pg_depend where refobjid in ('s'::regnamespace::oid, 's.t'::regclass::oid)) d,
  pg_identify_object(classid, objid, objsubid) i, pg_identify_object_as_address(classid, objid, objsubid) a
order by i.identity collate "C", i.type;
alter table s.t drop m;
drop table s.t;
select * from pg_event_trigger_dropped_objects();
alter event trigger d rename to z;
comment on event trigger z is 'last';
\dy+
drop function tell();
