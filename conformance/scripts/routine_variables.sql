-- Variables, parameters and results of routines keep their types, constraints and names.
\set VERBOSITY terse
\pset tuples_only on
\pset format unaligned
create type pair as (a int, b text);
create type wrapped as (p pair, n int);
create domain required as int not null;
create domain ordered_pair as pair check ((value).a > 0);
create type with_required as (a int, b required);

-- One output parameter of a composite type is the result.
create function one_output(out p pair) language plpgsql as $$ begin p.a := 1; p.b := 'x'; end $$;
select one_output(), (one_output()).b;
select * from one_output();
create function one_column() returns table (p pair) language plpgsql as $$ begin p := (2, 'y'); return next; p := null; return next; end $$;
select * from one_column();
create function one_record(out r record) language plpgsql as $$ begin r := (1, 2); end $$;
select one_record();

-- Domains check what INTO assigns.
do $$ declare r required := 1; begin select null::int into r; end $$;
do $$ declare r required := 1; begin select 1 into r where false; end $$;
do $$ declare r with_required; begin select 1 into r; end $$;
do $$ declare r with_required; begin select 1, 2 into r where false; end $$;
do $$ declare r ordered_pair; begin select -1, 'x' into r; end $$;
do $$ declare r ordered_pair; begin select 1.2, 3 into r; raise notice '% %', r.a + 1, to_json(r); end $$;
do $$ declare r ordered_pair; begin select 1 into r; raise notice '%', r; end $$;
do $$ declare r required := 1; begin foreach r in array array[1, null] loop null; end loop; end $$;

-- INTO fills a row's fields; FOREACH assigns whole elements.
do $$ declare w wrapped; begin select (1, '2')::pair into w; raise notice '%', w; end $$;
do $$ declare p pair; begin foreach p in array array[(1, 'x'), null]::pair[] loop raise notice '%', p; end loop; end $$;
do $$ declare p pair := (1, 'x'); begin select 2 into p.a where false; raise notice '%', p; end $$;

-- An inner record hides the label of the function.
create function item(a int) returns int language plpgsql as $$ declare item pair := (7, 'x'); begin return item.a; end $$;
select item(1);
create function total(a int) returns int language plpgsql as $$ declare total int; begin total.a := 5; return total.a; end $$;
select total(1);

-- A variable has its type's modifier and its column's collation.
create table priced (code varchar(5) collate "en-x-icu", price numeric(6, 2));
create function prices() returns setof priced language plpgsql as $$
declare c priced.code%type := 'a'; p priced.price%type := 1;
begin return query select c, p; return next (c, p); raise notice '%', c < 'B'; end $$;
select * from prices();

-- A declared cursor is called as its variable.
create function opened() returns refcursor language plpgsql as $$ declare mine cursor for select 1; begin open mine; return mine; end $$;
begin;
select opened();
fetch mine;
commit;

-- Routines follow their tables, also if they were first called in the transaction that changed them.
create table growing (a int);
insert into growing values (1);
create function as_row() returns text language plpgsql as $$ declare r growing; begin select * into r from growing; return r; end $$;
create function in_sql() returns growing language sql as $$ select * from growing $$;
begin;
alter table growing add b int default 2;
select as_row(), in_sql();
alter table growing add c int default 3;
select as_row(), in_sql();
commit;
alter table growing drop a;
select as_row(), in_sql();
do $$ declare r growing; begin
  alter table growing add d int default 4;
  select * into r from growing;
  raise notice '%', r;
end $$;

-- Only the row that is taken is locked.
create table job (id int primary key);
insert into job values (1), (2), (3);
create function next_job() returns int language sql as $$ select id from job order by id for update skip locked $$;
begin;
do $$ declare n int; begin select id into n from job order by id for update skip locked; end $$;
select id from job where xmax <> 0;
select next_job();
select id from job where xmax <> 0;
rollback;

-- An error ends a loop over changed rows; COMMIT is allowed again.
do $$ declare n int; begin
  begin
    for n in update job set id = id returning id loop raise 'stop'; end loop;
  exception when others then null;
  end;
  commit;
end $$;

-- Output arguments.
create procedure doubled(inout n int) language plpgsql as $$ begin n := n * 2; end $$;
create function by_number(int) returns int language plpgsql as $$ begin call doubled($1); return $1; end $$;
select by_number(2);
do $$ declare n int; begin execute 'call doubled($1)' into n using 4; raise notice '%', n; end $$;

-- Utility statements with rows.
do $$ declare t text; begin show transaction_isolation into t; raise notice '%', t; end $$;
do $$ begin raise using errcode = 'unique_violation'; end $$;

-- Rows of a cursor keep their collations and domains.
do $$ declare c cursor for select 'a'::text collate "en-x-icu" t, 1::required d; begin
  for r in c loop raise notice '% %', r.t < 'B', pg_typeof(r.d); end loop;
end $$;

-- A NULL slice makes a NULL array empty.
do $$ declare a int[]; begin a[1:2] := null; raise notice '%', a; end $$;
