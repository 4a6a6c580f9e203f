-- Single statements that migrations and dumps are made of.
create extension if not exists plpgsql with schema pg_catalog;
create extension plpgsql;
drop extension if exists hstore;
create table jobs (id int primary key, queue text, n int);
create function say() returns trigger language plpgsql as $$ begin raise notice 'fired %', new; return new; end $$;
create trigger queued after insert on jobs for each row when (new.queue is not null) execute function say();
alter table jobs rename to tasks;
alter table tasks rename queue to lane;
insert into tasks values (1, 'a', 1), (2, null, 1);
select pg_get_triggerdef(oid) from pg_trigger;
alter table tasks drop lane;
alter table tasks alter n set (n_distinct = -0.25);
alter table tasks alter n set (colour = 1);
analyze tasks;
select n_distinct from pg_stats where tablename = 'tasks' and attname = 'n';
alter table tasks alter n reset (n_distinct);
select attoptions from pg_attribute where attrelid = 'tasks'::regclass and attname = 'n';

create materialized view lanes as select id, lane from tasks;
refresh materialized view concurrently lanes;
create unique index on lanes (lane);
update tasks set lane = 'b' where id = 2;
begin;
refresh materialized view concurrently lanes;
select count(*) from pg_locks where relation = 'lanes'::regclass and mode = 'AccessExclusiveLock';
commit;
update tasks set lane = 'b';
\set VERBOSITY sqlstate
refresh materialized view concurrently lanes;
\set VERBOSITY default
set enable_seqscan = off;
select * from lanes order by lane;

select relfilenode as before from pg_class where relname = 'tasks_pkey' \gset
reindex database postgres;
select relfilenode <> :before as rebuilt from pg_class where relname = 'tasks_pkey';
select * from tasks where id = 2;
reindex database template1;
begin; reindex database postgres; rollback;

create type pair as (a int, b int);
alter type pair add attribute c text, drop attribute a, alter attribute b type numeric;
select ('(1.5,x)'::pair).*;
alter type tasks add attribute x int;
create table pairs (p pair);
alter type pair alter attribute b type int;
create type source as enum ('upload');
begin; alter type source add value 'mail'; select 'upload'::source; select 'mail'::source; rollback;
alter type source add value 'mail';
select 'mail'::source;

-- Names in the definitions of domains and in defaults of parameters follow a renaming.
create function one() returns int immutable language sql as 'select 1';
create domain small as int default one() check (value <= one());
create function added(a int default one(), b text default 'x', c source default 'mail') returns text language sql as 'select a || b || c';
alter function one rename to unit;
alter type source rename value 'mail' to 'email';
create table smalls (a small);
insert into smalls default values returning a;
select added(), 1::small;
select 2::small;

-- What a table's owner has written runs as that role, and leaves nothing for later.
create role author;
create function who(int) returns int immutable language plpgsql as $$ begin raise notice '%', current_user; return $1; end $$;
alter table tasks owner to author;
create index on tasks (who(id));
create constraint trigger later after insert on pairs initially deferred for each row execute function say();
create function leaves() returns int language sql as 'insert into public.pairs values (null) returning 1';
\set VERBOSITY terse
create materialized view sly as select leaves();
