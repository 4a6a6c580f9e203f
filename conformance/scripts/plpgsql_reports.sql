-- Positions, details and contexts of PL/pgSQL's errors and warnings.
\pset format unaligned
do $$ declare c cursor (a int, b int) for select a; begin open c(1, a := 2); end $$;
do $$ declare c cursor (a int, b int) for select a; begin open c(1, x := 2); end $$;
do $$ declare c cursor (a int, b int) for select a; begin open c(1 ); end $$;
do $$ declare c cursor (a int, b int) for select a; begin open c(1, 2, 3); end $$;
do $$ declare c cursor (a int, b int) for select a; begin open c(1, nothing); end $$;
do $$ declare z int = 0; c cursor (a int, b int) for select a; begin open c(b := 1 / z, a := 2); end $$;
do $$ begin if 2147483647 + 1 > 0 then end if; end $$;
do $$ declare r record; begin for r in execute 'reset work_mem' loop end loop; end $$;
set plpgsql.print_strict_params = on;
do $$ declare n int; begin execute 'select 1 where $1 = $2' into strict n using 'it''s', null::text; end $$;
create function rows_of(q text) returns setof int language plpgsql as $$ begin return query execute q; end $$;
select rows_of('reset work_mem');
select rows_of('select 1 into made');
create table pair (a int, b int);
create function halves() returns pair language plpgsql as $$ begin return row('1', 2); end $$;
select halves();
create function empty_it() returns trigger language plpgsql as $$ begin delete from added; end $$;
create trigger t after insert on pair referencing new table added execute function empty_it();
insert into pair values (1, 2);
set plpgsql.extra_warnings = shadowed_variables;
create function hides(n int) returns void
  language plpgsql as $$ declare n int; begin end $$;
set standard_conforming_strings = off;
create function letter() returns text language plpgsql as $$ begin return 'é' || '\101'; end $$;
select letter();
select letter();
set escape_string_warning = off;
do $$ begin perform '\101', '\102'; nothing := 1; end $$;
