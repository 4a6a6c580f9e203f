-- The session's own DDL beside a statement that has not run yet, or that is filling a new table.
\pset format unaligned
\pset tuples_only on
\set VERBOSITY terse
set enable_seqscan = off;
create table t (id int primary key, n int);
insert into t values (1, 1);
create table parent (id int primary key);
insert into parent values (1);
create function double_n() returns trigger language plpgsql as $$ begin new.n := new.n * 2; return new; end $$;
-- Opens a cursor, runs a command, fetches, and gives the answer to a question or the error.
create function outcome(change text, command text, question text) returns text language plpgsql as $$
declare c refcursor; x int; answer text;
begin
  open c for execute change;
  execute command;
  fetch c into x;
  close c;
  execute question into answer;
  raise '%', answer;
exception when raise_exception then return sqlerrm; when others then return sqlstate;
end $$;
select command, outcome('insert into t values (2, 2) returning id', command, 'select sum(n) from t where id = 2 and n > 0'),
       outcome('update t set id = 2, n = 2 returning id', command, 'select sum(id) from t where n > 1')
from unnest('{reindex table t, reindex index t_pkey, create index on t (n), "create unique index on t ((n / 5))", truncate t,
              cluster t using t_pkey, alter table t add check (n < 2), alter table t drop constraint t_pkey,
              alter table t add foreign key (n) references parent,
              create trigger d before insert or update on t for each row execute function double_n()}'::text[]) command;
-- A plan does not depend on names.
select outcome('insert into t values (2, 2) returning id', 'alter table t rename to u; create table t (like u)',
               'select row((select count(*) from t), count(*)) from u');
select outcome('insert into t values (2, 2) returning id', 'alter table t rename n to m', 'select sum(m) from t');
-- A static statement keeps the values that its variables had at OPEN.
do $$
declare c refcursor; x int := 2;
begin
  open c for insert into t values (x, x) returning id;
  x := 3;
  reindex table t;
  fetch c into x;
  close c;
end $$;
select count(*) from t where id = 2;
insert into t values (2) on conflict do nothing returning id;
-- New partitions get their rows.
create table parts (k int) partition by list (k);
create table others partition of parts default;
select outcome(change, 'create table two partition of parts for values in (2)', 'select tableoid::regclass from parts where k = 2')
from unnest('{insert into parts values (2) returning k, insert into others values (2) returning k}'::text[]) change;
create table one partition of parts for values in (1);
select outcome(change, 'alter table parts detach partition one; alter table parts attach partition one for values in (3)',
               'select tableoid::regclass from parts where k = 1')
from unnest('{insert into parts values (1) returning k, insert into one values (1) returning k}'::text[]) change;
-- A table is in use while it is filled.
create function at_third(n int, command text) returns int language plpgsql as $$
begin if n = 3 then execute command; end if; return n; end $$;
create function filling(statement text, command text) returns text language plpgsql as $$
begin
  execute format(statement || ' select at_third(g, %L) a from generate_series(1, 5) g', command);
  raise 'accepted';
exception when others then return sqlerrm;
end $$;
select filling('create table made as', command), filling('explain analyze create table made as', command)
from unnest('{create index on made (a), truncate made, drop table made, alter table made add check (a < 4),
              alter table made alter a type text, analyze t}'::text[]) command;
select filling('create materialized view made as', command)
from unnest('{create index on public.made (a), refresh materialized view public.made with no data}'::text[]) command;
