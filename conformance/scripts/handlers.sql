-- Objects over built-in handlers, and details of routines and transactions.
\pset format unaligned
create trusted language other handler plpgsql_call_handler inline plpgsql_inline_handler;
create function stack() returns text language other as $$
  declare t text; begin get diagnostics t = pg_context; return t; end $$;
alter language other rename to renamed;
do language renamed $$ begin raise notice '%', stack(); end $$;
drop language renamed;
create access method pile type table handler heap_tableam_handler;
set default_table_access_method = pile;
create table things (id int, changed timestamptz);
reset default_table_access_method;
drop access method pile;
alter table things set access method heap;
drop access method pile;
create default conversion western for 'latin1' to 'utf8' from iso8859_1_to_utf8;
\dc
create text search parser words (start = prsd_start, gettoken = prsd_nexttoken, end = prsd_end, lextypes = prsd_lextype);
create text search template lower (init = dsimple_init, lexize = dsimple_lexize);
create text search dictionary lower (template = lower);
create text search configuration mine (parser = words);
alter text search configuration mine add mapping for asciiword with lower;
select to_tsvector('mine', 'Two 2 Words');
drop text search parser words;
create extension autoinc;
create extension moddatetime;
create sequence ids;
create trigger a before insert on things for each row execute function autoinc(id, ids);
create trigger b before update on things for each row execute function moddatetime(changed);
insert into things values (null), (9), (0);
update things set id = id returning id, changed = now();
-- A volatile function in FROM runs once, however often it is scanned.
select (select n + g * 0 from nextval('ids') n) from generate_series(1, 3) g;
select (select n from setval('ids', g) n) from generate_series(1, 3) g;
set plpgsql.extra_warnings = 'all';
do $$ declare a int; b int; begin
  select id into a, b from things;
  foreach a, b in array array[(1, 2)] loop raise notice '% %', a, b; end loop;
end $$;
set plpgsql.extra_errors = 'shadowed_variables';
create function hides(n int) returns int language plpgsql as $$ declare n int; begin return n; end $$;
create function widen() returns void language sql set work_mem = '1MB' as $$ set work_mem = '9MB' $$;
select widen();
show work_mem;
create temp table scratch (n int);
begin;
savepoint before;
set transaction read only;
insert into scratch values (1) returning n;
prepare wipe as delete from things;
execute wipe;
rollback to before;
show transaction_read_only;
create table heir () inherits (things);
create view shown as table things;
commit;
begin;
lock shown in share mode;
select relation::regclass::text from pg_locks where mode = 'ShareLock' order by 1;
commit;
create role guest;
alter default privileges revoke usage on types from public;
create type secret as enum ();
grant select (ctid) on heir to guest;
set role guest;
select has_type_privilege('secret', 'usage'), count(ctid) from heir;
select xmin from heir;
reset role;
drop owned by guest;
drop role guest;

-- A volatile condition counts where there is no table to test it on.
select 1 where random() < 0;
select * from (select 1) one where random() < 0;
select exists (select where random() < 0), count(*) from things, (select where random() < 0) never;
select id, n from things left join (select 1 as n where random() < 0) never on true order by id;
insert into things select 5 where random() < 0 returning id;
