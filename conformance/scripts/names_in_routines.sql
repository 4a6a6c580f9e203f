-- Built-in functions in SQL write names by the caller's search path.
create table on_path ();
create function names_of(t regclass) returns text[] language plpgsql as $$
begin return array[t || '_i', 'of ' || t, quote_literal(t), quote_nullable(t)]; end $$;
select names_of('on_path'), names_of('on_path');
set search_path = pg_catalog;
select public.names_of('public.on_path');
reset search_path;
