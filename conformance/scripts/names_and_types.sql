\pset format unaligned
-- A table does not hide the functions that have its name.
create table format (id int);
create table length (id int);
create view count as select 1 as one;
create table account (name text);
create function account(varchar) returns text language sql return 'called with ' || $1;
create table audit (what text);
create procedure audit(varchar) language sql begin atomic insert into audit values ($1); end;
call audit('started');
select format('100%%'), length('abc'), length(what::varchar), count(what), account('(bank)') from audit group by what;
create table lone (a int);
select lone('(1)');
-- A domain over an array is an array.
create domain tag_list as text[];
create table posts (tags tag_list);
insert into posts values ('{a,b}');
select tags || '{c}', tags || 'c'::text, tags || null, '{c}' || tags, tags || tags from posts;
select array_agg(tags), pg_typeof(array_agg(tags)) from posts;
select array[tags, tags], array[tags, '{c,d}'::text[]] from posts;
select array[tags, null] from posts;
create function scalar_only(anynonarray) returns int language sql as 'select 1';
create function compatible_scalar(anycompatiblenonarray) returns int language sql as 'select 1';
select scalar_only(tags) from posts;
select compatible_scalar(tags) from posts;
-- A domain over a composite type has its fields.
create type pair as (low int, high int);
create domain ordered_pair as pair check ((value).low <= (value).high);
select high((1, 2)::ordered_pair), b(r) from (select 1 as a, 2 as b) r;
create function pairs() returns setof ordered_pair language plpgsql as 'begin return query values (1, 2), (3, 4); end';
select pairs(), * from pairs();
-- Conversions to JSON use a type's cast to json.
create type level as enum ('low', 'high');
create domain known_level as level;
create function level_json(level) returns json language sql immutable as $$ select to_json(array_position(enum_range($1), $1)) $$;
create table alarm (id int, l level, k known_level, ls level[]);
insert into alarm values (1, 'high', 'low', '{low,NULL}');
select to_json(a) from alarm a;
create cast (level as json) with function level_json(level);
select to_json(l), to_jsonb(k), row_to_json(a), to_jsonb(a), json_build_object('l', l), jsonb_build_array(ls), array_to_json(ls) from alarm a;
select json_agg(l), jsonb_agg(l), json_object_agg(id, k), jsonb_object_agg(id, l) from alarm;
select json_build_object(l, 1) from alarm;
create or replace function level_json(level) returns json language plpgsql as $$ begin return to_json(upper($1::text) || (select count(*) from alarm)); end $$;
do $$ declare l level := 'low'; j jsonb; begin j := to_jsonb(l); raise notice '%', j; end $$;
-- Trailing spaces do not count in a partition key that nests a domain over bpchar.
create domain code as bpchar;
create type stop as (name code);
create table route (stops code[] primary key) partition by range (stops);
create table route_low partition of route for values from (minvalue) to ('{"m "}');
create table route_high partition of route for values from ('{"m "}') to (maxvalue);
insert into route values ('{m}'), ('{a}') returning tableoid::regclass;
insert into route values ('{"m "}');
create table halt (at stop) partition by list (at);
create table halt_m partition of halt for values in ('("m ")');
create table halt_again partition of halt for values in ('(m)');
insert into halt values ('(m)') returning tableoid::regclass;
-- The error for a missing partition names the table.
create schema log;
create table log.event (kind int, day int) partition by list (kind);
create table log.event_1 partition of log.event for values in (1) partition by range (day);
create function missing(kind int, out s text, out t text) language plpgsql as $$
begin
  insert into log.event values (kind, 1);
exception when check_violation then
  get stacked diagnostics s = schema_name, t = table_name;
end $$;
select missing(1), missing(2);
alter schema log rename to journal;
create or replace function missing(kind int, out s text, out t text) language plpgsql as $$
begin
  insert into journal.event values (kind, 1);
exception when check_violation then
  get stacked diagnostics s = schema_name, t = table_name;
end $$;
select missing(1), missing(2);
-- A read-only transaction names the statement that it refuses.
set default_transaction_read_only = on;
select * from lone for key share;
select * from lone for share;
select * from lone for no key update;
select * from lone for update;
with added as (insert into lone values (1) returning a) table added;
reset default_transaction_read_only;
-- SELECT INTO can be prepared.
prepare keep as select $1::int + 1 as n into kept;
execute keep (1);
table kept;
execute keep (2);
prepare nothing as select * into kept from nowhere;
begin read only; execute keep (3); rollback;
