-- A name in another database never means the local object.
\pset format unaligned
\pset tuples_only on
create table t (a int primary key, b int);
create type mood as enum ('good'); create type pair as (a int); create domain d int; create sequence s;
create function f(int) returns int return 1; create procedure p() language sql as '';
create aggregate total(int) (sfunc = int4pl, stype = int);
create operator === (function = int4eq, leftarg = int, rightarg = int);
create operator class ops for type int using hash as operator 1 =;
create collation plain from "C"; create statistics stats on a, b from t;
create conversion conv for 'LATIN1' to 'UTF8' from iso8859_1_to_utf8;
create text search configuration words (copy = simple); create text search dictionary dict (template = simple);
create function outcome(statement text) returns text language plpgsql as $$
begin execute statement; raise 'accepted'; exception when others then return sqlstate || ' ' || sqlerrm; end $$;
select outcome(statement), count(*)
from unnest('{table @t, sequence @s, type @mood, domain @d, function @f, routine @f(int), procedure @p, aggregate @total(int), collation @plain,
              statistics @stats, conversion @conv, operator class @ops using hash, operator family @ops using hash,
              text search configuration @words, text search dictionary @dict}'::text[]) object,
     unnest('{drop %s, alter %s rename to x, alter %s owner to postgres, alter %s set schema public, comment on %s is null}'::text[]) command,
     format(command, replace(object, '@', 'other.public.')) statement
group by 1 order by 1;
select statement, outcome(statement) from string_to_table($$select other.public.f(1)
select other.public.total(1)
select * from other.public.f(1)
select other.public.mood('good')
select null::other.public.mood
select 1 operator(other.public.===) 1
select 'a' collate other.public.plain
select from t tablesample other.pg_catalog.system (1)
select 'other.public.f'::regproc
select 'other.public.f(int)'::regprocedure
select 'other.public.==='::regoper
select 'other.public.===(int,int)'::regoperator
select 'other.public.mood'::regtype
select 'other.public.words'::regconfig
select 'other.public.t'::regclass
select pg_get_object_address('function', '{other,public,f}', '{int}')
select pg_get_serial_sequence('other.public.t', 'a')
select has_function_privilege('other.public.f(int)', 'execute')
call other.public.p()
insert into t values (1) on conflict (a other.pg_catalog.int4_ops) do nothing
set constraints other.public.t_pkey immediate
do 'declare x other.public.mood; begin end'
create table other.public.x ()
create table other.public.x as select 1
create view other.public.x as select 1
create materialized view other.public.x as select 1
create sequence other.public.x
create table x (a other.public.mood)
create table x (a text collate other.public.plain)
create table x of other.public.pair
create type other.public.x as enum ()
create type other.public.x as (a int)
create type x as range (subtype = float8, subtype_diff = other.pg_catalog.float8mi)
create domain other.public.x int
create function other.public.x() returns int return 1
create function x(other.public.mood) returns int return 1
create aggregate x(int) (sfunc = other.pg_catalog.int4pl, stype = int)
create operator other.public.!== (function = int4ne, leftarg = int, rightarg = int)
create operator !== (function = other.pg_catalog.int4ne, leftarg = int, rightarg = int)
create operator !== (function = int4ne, leftarg = int, rightarg = int, negator = operator(other.public.===))
create collation x from other.public.plain
create statistics other.public.x on a, b from t
create index on t (a other.pg_catalog.int4_ops)
create trigger x before update on t execute function other.pg_catalog.suppress_redundant_updates_trigger()
create text search configuration x (copy = other.public.words)
create text search dictionary x (template = other.pg_catalog.simple)
alter text search configuration words alter mapping for word with other.public.dict
alter type other.public.mood add value 'bad'
alter type other.public.pair add attribute c int
alter domain other.public.d set not null
grant execute on function other.public.f to public
grant usage on type other.public.mood to public
drop trigger if exists x on other.public.t
drop operator other.public.=== (int, int)
drop cast if exists (other.public.mood as int)
drop function a.b.public.f
drop type a.b.public.mood$$, E'\n') statement;
select :DBNAME.public.f(1) operator(:DBNAME.public.===) 1, 'good':: :DBNAME.public.mood;
drop function :DBNAME.public.f;
