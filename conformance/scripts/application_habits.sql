-- What migrations and frameworks rely on.
\pset format unaligned
\pset tuples_only on

-- As a replica, a session does not check a deferrable exclusion constraint between the rows of a swap.
create table slot (id int primary key, hours int4range, exclude using gist (hours with &&) deferrable);
insert into slot values (1, '[1,2)'), (2, '[2,3)');
set session_replication_role = replica;
begin;
update slot set hours = '[2,3)' where id = 1;
update slot set hours = '[1,2)' where id = 2;
commit;
select * from slot order by id;
create table rank (id int, place int unique deferrable);
insert into rank values (1, 1), (2, 2);
update rank set place = 2 where id = 1;
update rank set place = 1 where id = 2;
reset session_replication_role;
update rank set place = 1 where id = 1;

-- pg_depend has a view on the columns it reads and not on their table too, a check normally on its column, an expression index on its table.
create table bins (id int, depth int constraint deep check (depth > 0), tag text);
create view bin_ids as select id from bins;
create index bins_by_tag on bins (lower(tag));
select pg_describe_object(classid, objid, objsubid) as what, refobjsubid, deptype
from pg_depend where refobjid = 'bins'::regclass and deptype <> 'i' order by 1, 2, 3;
alter table bins alter depth type bigint;
alter table bins drop depth, drop tag;
drop table bins;

-- A migration may switch a table's indexes off through pg_index.indisready, fill a column, switch them on and reindex.
create table crates (id int primary key, kilos int);
create index crates_by_kilos on crates (kilos);
insert into crates select g, 0 from generate_series(1, 20) g;
begin;
update pg_index set indisready = false where indrelid = 'crates'::regclass;
update crates set kilos = id * 3;
update pg_index set indisready = true where indrelid = 'crates'::regclass;
reindex table crates;
commit;
set enable_seqscan = off;
select id from crates where kilos = 21;
update pg_index set indisready = false where indrelid = 'crates'::regclass;
insert into crates values (21, 21);
reindex table crates;
select id from crates where kilos = 21 order by id;
reset enable_seqscan;
reindex (tablespace nowhere) index concurrently crates_by_kilos;
select count(*) from pg_index where indrelid = 'crates'::regclass;

-- A statement may be prepared with more parameters than the protocol can bind; SQL's EXECUTE passes them.
do $$
declare n int;
begin
  execute (select 'prepare wide as select cardinality(array[' || string_agg('$' || g || '::int', ',') || '])' from generate_series(1, 65536) g);
  execute (select 'execute wide(' || string_agg('1', ',') || ')' from generate_series(1, 65536)) into n;
  raise notice '% values', n;
exception when others then raise notice '%', sqlerrm;
end $$;

-- INTO assigns column by column, also if the only column is a row.
create type note as (body text, rank int);
create function f() returns note language plpgsql as $$
declare n note;
begin
  select p into n from (values (1, 2)) p (x, y);
  return n;
end $$;
select * from f();

-- A correlated subquery reads a setting anew for each outer row.
create table doc as select i, i % 3 as tenant from generate_series(1, 3000) i;
set app.tenant = 0;
select set_config('app.tenant', t::text, true), (select sum(i) from doc where tenant = current_setting('app.tenant')::int and i > low)
from (values (0, 0), (1, 0), (2, 0)) v (t, low);

-- A variadic argument can be given by name.
create function total(base int, variadic parts int[]) returns int language sql as 'select base + cardinality(parts)';
select total(base => 1, variadic parts => array[5, 6]);
create function scaled(base int, factor int default 2, variadic parts int[] default '{7}') returns int language sql as 'select base * factor';
select scaled(factor => 3, base => 1, variadic parts => array[5]);
\set VERBOSITY sqlstate
select total(base => 1, parts => array[5]);
select total(parts => array[5], variadic base => 1);
select scaled(base => 1);
create view totals as select total(1, variadic parts => '{1}'), scaled(factor => 1, base => 4, variadic parts => '{}');
\sv totals
table totals;

-- Names that are read after set_config go by the new search path.
create schema north;
create sequence north.ticket start 100;
create sequence public.ticket;
select set_config('search_path', 'north', true), current_schema(), nextval('ticket'::text);
grant usage on north.ticket to public;
create type north.mood as enum ();
select set_config('search_path', path, true), current_schemas(false), to_regtype(left('mood', 4 + length(path))), format_type(t.oid, null), pg_type_is_visible(t.oid),
  has_sequence_privilege('pg_monitor', left('ticket', 6 + length(path)), 'usage')
from unnest('{north,public,north}'::text[]) path, pg_type t where typname = 'mood';

-- Storage parameters: all that PostgreSQL has, on every kind of relation.
create table o (n int, p point, a int[], t text);
create materialized view o_materialized as select t from o;
create view o_view as table o;
create index o_btree on o (n);
create index o_hash on o using hash (n);
create index o_brin on o using brin (n);
create index o_gist on o using gist (p);
create index o_spgist on o using spgist (p);
create index o_gin on o using gin (a);
create function takes(relation text, option text) returns bool language plpgsql as $$
begin
  execute format('alter table %s set (%s)', relation, option);
  return true;
exception when invalid_parameter_value then return false;
end $$;
select option, takes('o', option) and takes('o', 'toast.' || option),
  array(select r from unnest('{o,o_materialized,o_view,o_btree,o_hash,o_brin,o_gist,o_spgist,o_gin}'::text[]) r where takes(r, option))
from regexp_split_to_table('autosummarize autovacuum_enabled user_catalog_table fastupdate security_barrier security_invoker
  vacuum_truncate deduplicate_items fillfactor=50 autovacuum_vacuum_threshold=1 autovacuum_vacuum_insert_threshold=1
  autovacuum_analyze_threshold=1 autovacuum_vacuum_cost_limit=1 autovacuum_freeze_min_age=1 autovacuum_multixact_freeze_min_age=1
  autovacuum_freeze_max_age=100000 autovacuum_multixact_freeze_max_age=10000 autovacuum_freeze_table_age=1
  autovacuum_multixact_freeze_table_age=1 log_autovacuum_min_duration=250 toast_tuple_target=128 pages_per_range=1
  gin_pending_list_limit=64 effective_io_concurrency=1 maintenance_io_concurrency=1 parallel_workers=1 autovacuum_vacuum_cost_delay=0.5
  autovacuum_vacuum_scale_factor=0.5 autovacuum_vacuum_insert_scale_factor=0.5 autovacuum_analyze_scale_factor=0.5 seq_page_cost=1
  random_page_cost=1 n_distinct=1 n_distinct_inherited=1 vacuum_cleanup_index_scale_factor=0.5 vacuum_index_cleanup=auto buffering=auto
  check_option=local autovacuum_vacuum_max_threshold=1 vacuum_max_eager_freeze_failure_rate=0.5', '\s+') option;
select relname, reloptions from pg_class where relname ~ '^o($|_)' order by 1;

-- Every built-in type has one name, and a type that is called like a key word is quoted where it must be.
select string_agg(concat_ws('/', format_type(oid, null), nullif(format_type(oid, -1), format_type(oid, null))), ' ' order by oid),
  bool_and(format_type(oid, null) = oid::regtype::text and format_type(oid, -1)::regtype = oid)
from pg_type where oid < 10000;
select string_agg(format_type(oid, case when typname ~ 'interval' then 2147418115 else 5 end), ' ' order by oid) from pg_type where typmodout <> 0;
create schema words;
do $$
declare word text;
begin
  for word in select k.word from pg_get_keywords() k loop
    execute format('create domain words.%I as int', word);
  end loop;
end $$;
set search_path = words, pg_catalog;
select string_agg(format_type(oid, null), ' ' order by typname), bool_and(format_type(oid, null)::regtype = oid)
from pg_type where typnamespace = 'words'::regnamespace and typtype = 'd';
select string_agg(format_type(oid, -1), ' ' order by typname) from pg_type join pg_get_keywords() on word = typname where oid < 10000;
reset search_path;

-- Definitions are printed as PostgreSQL prints them, so that tools which compare schemas see no change.
create domain weight as integer;
create domain cargo as weight constraint cargo_above_zero check (value > 0);
select pg_get_constraintdef(oid) from pg_constraint where conname = 'cargo_above_zero';
create table trips (day date, code text, a int, b int,
  constraint c1 check (extract('YEAR' from day) > 2000),
  constraint c2 check (substring(code from '[0-9]+') <> ''),
  constraint c3 check ((a, b, code) is distinct from (0, 0, '')));
select conname, pg_get_constraintdef(oid) from pg_constraint where conrelid = 'trips'::regclass order by 1;
create function sign_of(n int) returns int return case when n < 0 then -1 else 1 end;
select pg_get_function_sqlbody('sign_of'::regproc);
select 0::cargo;
select (1, null) is not distinct from (1, null), (1, 2, 3) is distinct from (1, 2, null), row(1) is not distinct from row(2);
create unique index on trips (a) where a is distinct from 0 or b is distinct from 0 or code is distinct from '';
insert into trips (a) values (1), (1) on conflict (a) where (a, b, code) is distinct from (0, 0, '') do nothing returning a;
create function busiest() returns int return (with w (x) as (select 1), v as (values (1), (2))
  select t.a from trips t join trips u using (a), w, unnest('{1}'::int[], '{2}'::int[]) z (p, q)
  where (t.a, t.b) is distinct from (p, q) group by t.a union (select 1 limit 1) order by 1 limit 1);
\sf busiest
revoke all on trips from postgres;
select relacl, array_length(relacl, 1), array_to_string(relacl, ''), to_json(relacl), array(select aclexplode(relacl)) from pg_class where relname = 'trips';

-- A migration that names an earlier version of an extension installs it, and can update it later.
create extension pg_trgm version '1.5';
create extension hstore version '1.7';
create extension btree_gist version '1.6';
select extname, extversion from pg_extension where extname <> 'plpgsql' order by 1;
alter extension pg_trgm update;
select extversion from pg_extension where extname = 'pg_trgm';
create extension amcheck version '1.1';
create extension citext version '1.4';
alter extension citext update to '1.5';
select 'a'::citext = 'A', bt_index_check('crates_pkey');
alter extension amcheck update;
alter extension citext update;
alter extension btree_gist update;
select name, installed_version, (select string_agg(version, ' ' order by version) from pg_available_extension_versions v where v.name = e.name)
from pg_available_extensions e where name ~ '^(amcheck|btree_.*|citext|cube|hstore|intarray|isn|ltree|pg_prewarm|pg_trgm|pgstattuple|postgres_fdw)$' order by 1;

-- A view's stored rule tells which table column each output column comes from; REST servers find the keys of views that way.
create table shelves (id int primary key, room text);
create table jars (id int primary key, shelf int references shelves, grams int);
create view jar_list as select j.shelf as place, j.id as jar, s.room, j.grams * 2 as twice from jars j join shelves s on s.id = j.shelf;
select ev_action::text like '({QUERY %' as is_query_list, ev_action::text like '% :targetList (%' as has_targets
from pg_rewrite where ev_class = 'jar_list'::regclass;
select m[1] as place, m[2]::oid::regclass as from_table, m[3] as from_column
from pg_rewrite, regexp_matches(ev_action::text, ':resno (\d+) [^{}]*:resorigtbl (\d+) :resorigcol (\d+)', 'g') m
where ev_class = 'jar_list'::regclass order by 1;
create view odd as with w as (select jar as "a}, {((<> :resno ""9" from jar_list) select 1 as one, * from (table w) s order by random();
create rule "}" as on insert to odd do instead insert into jars as "({" values (new.one);
create materialized view rooms as select id, room from shelves left join jars using (id);
select ev_class::regclass, m[1], m[2]::oid::regclass, m[3]
from pg_rewrite, regexp_matches(ev_action, ':resno (\d+) [^{}]*:resorigtbl (\d+) :resorigcol (\d+)', 'g') m where ev_class = 'rooms'::regclass;
-- Names do not disturb whoever takes the text apart at its braces.
select rulename, bare like '({QUERY %})', regexp_count(bare, '{') = regexp_count(bare, '{[A-Z]+ '), regexp_count(bare, '{') = regexp_count(bare, '}')
from pg_rewrite, regexp_replace(ev_action, '\\.', '', 'g') bare where ev_class = 'odd'::regclass order by 1;
insert into odd values (7);
table odd;

-- An option's word may be in capitals.
create table amounts (n int);
create view credits as select n from amounts where n > 0;
create view small_credits with (check_option = 'CASCADED') as select n from credits where n < 10;
insert into small_credits values (-1);
