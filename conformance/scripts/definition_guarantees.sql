-- What definitions promise, where a corner could break it.
\pset format unaligned
\set VERBOSITY terse
create table t (a int);
insert into t values (5);
create function rows_of_t() returns setof t language sql as 'table t';
create view numbered as select n, to_json(x) from (values (1), (2)) v(n) left join rows_of_t() with ordinality x on n = 1;
alter table t add b int default 7;
table numbered;
select pg_get_viewdef('numbered') ~ 'CASE';
create domain positive as int check (value > 0);
select pg_get_expr(conbin, conrelid) from pg_constraint where contypid = 'positive'::regtype;

create domain padded as bpchar;
create type holder as (p padded, t text);
create table keys (a padded[] unique, h holder unique);
insert into keys values ('{"a "}', '("a ",b)'), (null, '(a,"b ")');
insert into keys (a) values ('{a}');
insert into keys (h) values ('("a  ",b)');
insert into keys (a) values ('{"a  "}') on conflict (a) do update set h = null returning a;
create table refers (a padded[] references keys (a));
insert into refers values ('{a}'), ('{"a   "}');
delete from keys;
create unique index on refers (a);

create table g (a int, b int generated always as (a * 3) stored);
insert into g values (1);
alter table g add c regclass generated always as (tableoid) stored;
table g;
insert into t values (-1);
create table signed as table t;
alter table signed alter a type int using a::positive;

create table parts (a int) partition by list (a);
create table part partition of parts default;
insert into parts values (1), (1);
create unique index concurrently on part (a);
create unique index whole on parts (a);
select indisvalid from pg_index where indexrelid = 'whole'::regclass;

-- Changes of type that keep the table and its indexes.
create domain plain as text;
create domain number as int;
create table member (nick varchar(5) primary key, fee numeric(4, 1), seen timestamptz(3), bio text, id oid);
create index on member (fee, seen) include (nick);
create table friend (nick varchar(5) references member);
insert into member values ('a', 1, '2026-01-01', 'b', 4);
create table nodes as select relname, relfilenode from pg_class where relname like 'member%';
alter table member alter nick type text, alter fee type numeric(9, 1), alter seen type timestamptz(6), alter bio type plain;
select count(*) from nodes natural join pg_class;
\d member_fee_seen_nick_idx
insert into member values ('a');
insert into friend values ('a'), ('b');
alter table member alter nick type varchar, alter id type number;
set enable_seqscan = off;
select nick, id + 1 from member where nick = 'a';
select nick from member where fee = 1;
reset enable_seqscan;
create table span (low int, high int, constraint ordered check (high > low));
select conkey from pg_constraint where conname = 'ordered';

-- A simple SQL function with an immutable body may be indexed even if it is not declared IMMUTABLE.
create function squash(text) returns text language sql as $$ select upper(btrim($1)) $$;
create table tags (label varchar);
create unique index tags_squashed on tags (squash(label));
insert into tags values ('red');
insert into tags values (' RED ');
select count(*) from tags;
create function is_short(text) returns boolean language sql stable as $$ select length($1) < 4 $$;
create index on tags (label) where is_short(label);
create table derived (a text, b text generated always as (squash(a)) stored);
create table split (a text) partition by list (squash(a));
create function noisy(text) returns text language sql as $$ select $1 || random()::text $$;
create index on tags (noisy(label));

-- CREATE OPERATOR takes COMMUTATOR and NEGATOR in the form OPERATOR(schema.name), which pg_dump writes.
create type pair as (a int, b int);
create function before(pair, pair) returns boolean language sql immutable as 'select $1.a < $2.a';
create operator public.< (function = before, leftarg = pair, rightarg = pair, commutator = operator(public.>), negator = operator(public.>=));
create operator public.<<< (function = before, leftarg = pair, rightarg = pair, commutator = operator(public.>>>));
select oprname, oprcom::regoperator, oprnegate::regoperator from pg_operator where oprleft = 'pair'::regtype order by 1;

-- The usual way to index unaccented text, an IMMUTABLE alias of the extension's C function, works.
create extension unaccent;
create function plain_letters(regdictionary, text) returns text immutable strict language c as '$libdir/unaccent', 'unaccent_dict';
select plain_letters('unaccent', 'crème');
create table dishes (name text);
create index on dishes (plain_letters('unaccent', name));
