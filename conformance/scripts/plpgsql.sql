-- Functions in PL/pgSQL, and DO.
create function double(x int) returns int language plpgsql as $$
begin
  return x * 2;
end $$;
select double(21), double(null);
select double(i) from generate_series(1, 3) i;
-- Declarations: defaults, constants, types taken from elsewhere, aliases.
create table item (id int primary key, name text not null, price numeric(8, 2));
insert into item values (1, 'pen', 1.5), (2, 'ink', 12), (3, 'pad', 3.25);
create function declared() returns text language plpgsql as $$
<<outermost>>
declare
  a int := 1;
  b constant text default 'b';
  c item.price%type := 1.005;
  d item%rowtype;
  e record;
  f a%type;
  g alias for a;
begin
  select * into d from item where id = 2;
  select id, name into e from item where id = 3;
  f := a + 1;
  g := 5;
  declare a text := 'inner';
  begin
    return a || outermost.a || b || c || d.name || e.id || e.name || f;
  end;
end $$;
select declared();
do $$ declare a constant int := 1; begin a := 2; end $$;
do $$ declare a int not null; begin end $$;
do $$ declare a int not null := 1; begin a := null; end $$;
do $$ declare r record; begin raise notice '%', r.x; end $$;
do $$ declare r record; begin select 1 as x into r; raise notice '%', r.y; end $$;
do $$ begin x := 1; end $$;
do $$ begin select 1 into nowhere; end $$;
-- Control.
create function controlled(n int) returns setof text language plpgsql as $$
declare i int; r record; w text;
begin
  if n = 0 then return next 'zero'; elsif n < 0 then return next 'below'; else return next 'above'; end if;
  case n when 1, 2 then return next 'few'; when 3 then return next 'three'; else return next 'many'; end case;
  case when n > 2 then return next 'more than two'; else null; end case;
  for i in 1..n loop continue when i = 2; return next 'i ' || i; end loop;
  for i in reverse 6..1 by 2 loop return next 'r ' || i; end loop;
  i := 0;
  while i < 2 loop i := i + 1; return next 'w ' || i; end loop;
  <<outer_loop>>
  loop
    loop
      i := i + 1;
      exit outer_loop when i > 4;
    end loop;
  end loop;
  return next 'l ' || i;
  for r in select id, name from item order by id loop return next r.id || ' ' || r.name; end loop;
  for i, w in select id, name from item order by id desc limit 1 loop return next i || '=' || w; end loop;
  for r in execute 'select $1 + 1 as x' using n loop return next 'x ' || r.x; end loop;
  foreach i in array array[[1, 2], [3, 4]] loop return next 'e ' || i; end loop;
  return query select 'q ' || g from generate_series(1, 2) g;
  return query execute 'select ''d '' || $1' using n;
end $$;
select * from controlled(3);
select * from controlled(0);
do $$ begin case 5 when 1 then null; end case; end $$;
do $$ begin for i in 1..null loop null; end loop; end $$;
do $$ begin for i in 1..2 by 0 loop null; end loop; end $$;
do $$ declare a int[]; begin foreach a slice 1 in array array[[1,2],[3,4]] loop raise notice '%', a; end loop; end $$;
do $$ begin exit; end $$;
do $$ begin exit nowhere; end $$;
do $$ begin <<a>> begin continue a; end; end $$;
-- Parts of values.
do $$
declare a int[]; r item; j int[] := '{1,2,3}'; n item[];
begin
  a[3] := 7; a[1] := 5; j[2] := j[1] + j[3]; j[4] := 9;
  r.name := 'new'; r.id := '12';
  raise notice '% % % % %', a, j, r, r.id, found;
  r := row(1, 'x', 2.345);
  raise notice '%', r;
  n[1] := r; n[1].name := 'in array';
  raise notice '%', n;
  j[2:3] := array[20, 30];
  raise notice '%', j;
end $$;
do $$ declare r item; begin r.wrong := 1; end $$;
do $$ declare a int; begin a[1] := 1; end $$;
-- Queries and FOUND.
create function asked(wanted int) returns text language plpgsql as $$
declare n text; c int;
begin
  select name into n from item where id = wanted;
  if not found then return 'none'; end if;
  update item set price = price + 1 where id = wanted;
  get diagnostics c = row_count;
  perform 1 from item where price > 1000;
  return n || ' ' || c || ' ' || found;
end $$;
select asked(1), asked(9);
do $$ declare n int; begin select id into strict n from item; end $$;
do $$ declare n int; begin select id into strict n from item where id = 9; end $$;
do $$ begin select 1; end $$;
do $$ declare n int; begin insert into item values (4, 'cap', 1) returning id into n; raise notice '%', n; delete from item where id = n; raise notice '%', found; end $$;
create function ambiguous(id int) returns int language plpgsql as $$ begin return (select id from item where item.id = 1); end $$;
select ambiguous(5);
create function by_column(id int) returns int language plpgsql as $$ #variable_conflict use_column
begin return (select id from item where item.id = 1); end $$;
create function by_variable(id int) returns int language plpgsql as $$ #variable_conflict use_variable
begin return (select id from item where item.id = 1); end $$;
select by_column(5), by_variable(5);
do $$ begin execute null; end $$;
do $$ declare a int; b text; begin execute 'select 1, $1' into a, b using 'two'; raise notice '% %', a, b; end $$;
do $$ begin execute 'selec 1'; end $$;
-- Errors, and where they come from.
create function fails(a int) returns int language plpgsql as $$
begin
  return 1 / a;
end $$;
select fails(0);
create function calls_it(a int) returns int language plpgsql as $$
declare b int;
begin
  b := fails(a);
  return b;
end $$;
select calls_it(0);
create function caught(a int) returns text language plpgsql as $$
declare s text; m text; d text; h text; c text;
begin
  insert into item values (10, 'gone', 0);
  begin
    insert into item values (11, 'gone too', 0);
    if a = 1 then perform 1 / 0;
    elsif a = 2 then raise exception 'mine %', a using detail = 'more', hint = 'try', errcode = 'P1234';
    elsif a = 3 then insert into item values (1, 'twice', 0);
    elsif a = 4 then raise unique_violation using message = 'made up';
    else raise exception using errcode = '22012';
    end if;
  exception
    when division_by_zero then return 'division ' || sqlstate || ' ' || sqlerrm || ' ' || (select count(*) from item where id > 9);
    when unique_violation then
      get stacked diagnostics s = returned_sqlstate, m = message_text, c = constraint_name, d = table_name;
      return s || ' ' || m || ' ' || c || ' ' || d;
    when others then
      get stacked diagnostics s = returned_sqlstate, m = message_text, d = pg_exception_detail, h = pg_exception_hint, c = pg_exception_context;
      return s || ' ' || m || ' ' || d || ' ' || h || ' ' || c;
  end;
end $$;
begin;
select caught(1);
rollback;
begin; select caught(2); rollback;
begin; select caught(3); rollback;
begin; select caught(4); rollback;
begin; select caught(5); rollback;
select count(*) from item;
do $$ begin begin perform 1/0; exception when division_by_zero then raise; end; end $$;
do $$ begin raise; end $$;
do $$ begin raise exception 'a % b %% c %', 1, null; end $$;
do $$ begin raise warning 'w' using hint = 'h'; raise info 'i'; raise notice using message = 'm'; raise sqlstate '22012'; end $$;
do $$ begin raise notice '%'; end $$;
do $$ begin raise notice 'a', 1; end $$;
do $$ begin raise wrong_condition; end $$;
do $$ begin assert 1 = 1; assert 1 = 2, 'not so'; end $$;
do $$ begin assert false; exception when others then null; end $$;
set plpgsql.check_asserts = off;
do $$ begin assert false; end $$;
reset plpgsql.check_asserts;
-- Syntax.
create function broken() returns int language plpgsql as $$
begin
  if true the return 1; end if;
end $$;
create function broken() returns int language plpgsql as $$
begin
  return 1 +;
end $$;
create function broken() returns int language plpgsql as $$ begin return; end $$;
create function broken() returns void language plpgsql as $$ begin return 1; end $$;
create function broken() returns int language plpgsql as $$ begin return next 1; end $$;
create function broken() returns int language plpgsql as $$ declare a int; a int; begin end $$;
create function broken() returns int language plpgsql as $$ declare a nosuchtype; begin end $$;
create function no_return() returns int language plpgsql as $$ begin end $$;
select no_return();
-- Output parameters, records, polymorphism.
create function outs(a int, out b int, out c text, inout d int) language plpgsql as $$ begin b := a + 1; c := 'c'; d := d * 2; end $$;
select outs(1, 2), (outs(1, 2)).c;
select * from outs(1, 2);
create function one_out(out b int) language plpgsql as $$ begin b := 7; end $$;
select one_out();
create function tabled(n int) returns table (x int, y text) language plpgsql as $$
begin for i in 1..n loop x := i; y := 'y' || i; return next; end loop; end $$;
select * from tabled(2);
create function anything(a anyelement, b anyarray) returns anyelement language plpgsql as $$ begin return b[1]; end $$;
select anything(1, array[5, 6]), anything('a'::text, array['b', 'c']);
create function rec() returns record language plpgsql as $$ declare r record; begin select 1 as a, 'x'::text as b into r; return r; end $$;
select * from rec() as (a int, b text);
select * from rec() as (a int, b int);
create function items() returns setof item language plpgsql as $$ begin return query select * from item order by id; return next row(9, 'row', 1)::item; end $$;
select * from items();
create function wrong_columns() returns setof item language plpgsql as $$ begin return query select id, name from item; end $$;
select * from wrong_columns();
create function cast_result() returns int language plpgsql as $$ begin return '42'; end $$;
select cast_result();
create function bad_result() returns int language plpgsql as $$ begin return 'x'; end $$;
select bad_result();
-- Cursors.
create function cursed() returns setof text language plpgsql as $$
declare c cursor (low int, high int) for select id, name from item where id between low and high order by id; r record; i int; n text; d refcursor;
begin
  open c(1, 2); fetch c into i, n; return next i || n; fetch c into i, n; return next i || n; fetch c into i, n; return next coalesce(n, 'null') || found; close c;
  for r in c(high := 3, low := 2) loop return next 'loop ' || r.name; end loop;
  open d scroll for select g from generate_series(1, 5) g;
  fetch last from d into i; return next i; fetch prior from d into i; return next i; fetch absolute 2 from d into i; return next i;
  move forward 2 from d; fetch d into i; return next i; close d;
  open d for execute 'select $1' using 3; fetch d into i; return next i;
end $$;
select * from cursed();
create function gives_cursor(refcursor) returns refcursor language plpgsql as $$ begin open $1 for select id from item order by id; return $1; end $$;
begin;
select gives_cursor('mine');
fetch all in mine;
commit;
do $$ declare c refcursor; begin fetch c into c; end $$;
-- What a function may do besides queries.
create function makes_table() returns int language plpgsql as $$
declare n int;
begin
  create temp table made (a int);
  insert into made select generate_series(1, 4);
  select sum(a) into n from made;
  drop table made;
  return n;
end $$;
select makes_table(), makes_table();
do $$ begin execute 'create table dynamic_one (a int)'; execute format('insert into %I values (%L)', 'dynamic_one', 3); end $$;
select * from dynamic_one;
create function stable_one() returns int stable language plpgsql as $$ begin insert into item values (5, 'no', 0); return 1; end $$;
select stable_one();
create function sets() returns text language plpgsql set work_mem = '1MB' as $$ begin return current_setting('work_mem'); end $$;
select sets(), current_setting('work_mem');
create function sets_inside() returns text language plpgsql as $$ begin perform set_config('my.setting', 'x', false); set local search_path = pg_catalog; return current_setting('my.setting') || current_setting('search_path'); end $$;
select sets_inside(), current_setting('search_path');
-- Procedures and transactions.
create table kept (a int);
create procedure commits(n int) language plpgsql as $$
begin
  for i in 1..n loop
    insert into kept values (i);
    if i % 2 = 0 then commit; else rollback; end if;
  end loop;
end $$;
call commits(5);
select * from kept;
begin; call commits(2); rollback;
do $$ begin insert into kept values (100); commit; insert into kept values (101); rollback; end $$;
select * from kept order by a;
create procedure gives(in a int, inout b int, out c text) language plpgsql as $$ begin b := b + a; c := 'c' || a; end $$;
call gives(1, 2, null);
do $$ declare x int := 5; y text; begin call gives(3, x, y); raise notice '% %', x, y; end $$;
create function commits_in_function() returns int language plpgsql as $$ begin commit; return 1; end $$;
select commits_in_function();
do $$ begin begin commit; exception when others then raise notice '%', sqlerrm; end; end $$;
for_loop: do $$ begin end $$;
do language sql $$ select 1 $$;
do language nosuch $$ select 1 $$;

-- EXECUTE takes the first row of several, and does them all.
CREATE TABLE several (a int);
DO $$ DECLARE first int; BEGIN
EXECUTE 'INSERT INTO several VALUES (1), (2) RETURNING a' INTO first; RAISE NOTICE 'first %', first; END $$;
SELECT * FROM several;
DROP TABLE several;
-- PERFORM accepts an empty select list.
DO $$ BEGIN PERFORM; ASSERT FOUND; END $$;
