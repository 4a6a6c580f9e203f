-- Composite values that outlive a change of their type.
create type c as (b int, c int);
create table k (t text, n bigint unique);
do $$ declare r c := row(1, 2); x text; y bigint; begin
  alter type c alter attribute b type text, alter attribute c type bigint;
  x := r.b; y := r.c;
  insert into k values (x, y), (r.b, r.c + 1);
end $$;
select t || '!', n + 1 from k order by n;
insert into k values ('', 2);
create table source (a int, b int);
insert into source values (1, 2);
do $$ declare r source; begin
  select * into r from source;
  alter table source alter a type numeric;
  insert into source values (r.a, r.b);
end $$;
select a / 2, b from source;
-- A field that was added is NULL; one that was dropped is gone.
create type grows as (a int, gone int);
create table holder (g grows, gs grows[]);
do $$ declare r grows := row(1, 2); rs grows[] := array[r]; begin
  alter type grows add attribute b text, drop attribute gone;
  insert into holder values (rs[1], rs);
  raise notice '% %', (rs[1]).b, (select count(*) from unnest(rs) where b is null);
end $$;
select *, (g).b, g = row(1, null)::grows from holder;
-- A value that comes from a column has its fields' names.
do $$ declare r grows; begin r := (select g from holder); r.b := 'set'; raise notice '%', r; end $$;
-- Collations that conflict in variables.
\set VERBOSITY sqlstate
do $$ declare a text collate "C" := 'a'; b text collate "en-x-icu" := 'B'; begin raise notice '%', a < b; end $$;
do $$ declare a text collate "C" := 'a'; b text collate "en-x-icu" := 'B'; begin raise notice '%', upper(a || b); end $$;
do $$ declare a text collate "C" := 'a'; b text collate "en-x-icu" := 'B'; begin perform where a < b; end $$;
do $$ declare a text collate "C" := 'a'; b text collate "en-x-icu" := 'B'; begin raise notice '%', greatest(a, b); end $$;
do $$ declare a text collate "C" := 'a'; b text collate "en-x-icu" := 'B'; begin raise notice '%', a < b collate "C"; end $$;
create function less(a text, b text) returns bool language plpgsql as 'begin return a < b; end';
create table two as select 'a' collate "C" as a, 'B' collate "en-x-icu" as b;
select less(a, b) from two;
create function before(a text, b text) returns bool language sql as 'select a < b limit 1';
select before(a, b) from two;
select less(a, 'B'), less('a', b) from two;
create function pinned(a text) returns bool language plpgsql as $$ declare b text collate "C" := 'a'; begin return a < b; end $$;
select pinned(b) from two;
-- Casts without a function, from and to domains.
create domain number as int;
create domain object as oid;
create table ids (n number, o object, i int, p oid);
insert into ids values (1, 2, 3, 4);
insert into ids select o, n, o, n from ids;
insert into ids select p, i, p, i from ids;
insert into ids values (5::oid, 5, 5::object, 5::number);
select n + 1, o = 1::oid, i + 1, p = 1::oid from ids;
