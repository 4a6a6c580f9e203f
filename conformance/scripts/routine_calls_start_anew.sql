-- A call takes over the frame and the programs of an earlier one, and nothing else.
create function fresh(n int, out o text) language plpgsql as $$
declare t text; a int[]; r record; m numeric(4, 1) := n; s bigint not null := 0;
begin
  o := concat(o, t, a, found, m);
  for i in 1..n loop a := a || i; t := coalesce(t, '') || a[i]; s := s + nullif(i, 5); end loop;
  if n = 2 then select 'x'::text as f into r; o := o || r.f; end if;
  o := o || ' ' || t || ' ' || 6 / (n - 3) || a::text[]::text;
end $$;
select fresh(n) from unnest(array[2, 1, 4, 2]) n;
select fresh(3);
select fresh(5);
select fresh(1000);
select fresh(1);

create function nested(n int) returns text language plpgsql as $$
declare own text := n % 10;
begin
  if n = 0 then return ''; end if;
  return (own || '(') || nested(n - 1) || (')' || own);
end $$;
select nested(n) from unnest(array[3, 40, 2]) n;

-- What a name means changes between calls, within a statement, and within a call.
create schema shadow;
create function shadow.abs(int) returns int language sql immutable as 'select 42';
create function magnitude(n int) returns int language plpgsql as $$ begin return abs(n); end $$;
select magnitude(-i), set_config('search_path', case i when 2 then 'shadow, pg_catalog, public' else 'public' end, false)
from generate_series(1, 4) i;
create function switching() returns text language plpgsql as $$
declare t text := '';
begin
  for i in 1..4 loop
    t := t || ' ' || abs(-i) || ' ' || to_char(timestamptz '2020-01-01 00:00Z', 'HH24');
    perform set_config('search_path', case i when 2 then 'shadow, pg_catalog' else 'public' end, false),
      set_config('timezone', i::text, true);
  end loop;
  return t;
end $$;
set timezone = 'UTC';
select switching() from generate_series(1, 2);
create function step(n int) returns int language sql immutable as 'select n + 1';
create function replacing() returns int language plpgsql as $$
declare s int := 0;
begin
  for i in 1..4 loop
    s := step(s);
    if i = 2 then create or replace function step(n int) returns int language sql immutable as 'select n + 100'; end if;
  end loop;
  return s;
end $$;
begin;
select replacing();
rollback;
select replacing() from generate_series(1, 2);

create type mood as enum ('calm');
create function renaming(m mood) returns text language plpgsql as $$
declare t text;
begin
  for i in 1..3 loop
    t := concat(t, ' ', m);
    if i = 2 then execute format('alter type mood rename value %L to %L', m, m || 'er'); end if;
  end loop;
  return t;
end $$;
select renaming('calm') from generate_series(1, 2);

-- A cast from a short string is not the one from a long string.
create function narrow(t text) returns text language plpgsql as $$
declare short varchar(2) := 'a'; long varchar(9) := t; middle varchar(4);
begin middle := short; middle := long; return middle; end $$;
select narrow('abc'), narrow('abcd  ');
select narrow('abcde');

create table one(id int, note text);
create table two(note varchar(30), extra int, id bigint);
create function noting() returns trigger language plpgsql as $$
declare operation alias for TG_OP;
begin new.note := concat_ws(' ', operation, Tg_Table_Name, tg_nargs, tg_argv[0], new.id + 1, old.id); return new; end $$;
create trigger noting before insert or update on one for each row execute function noting();
create trigger noting before insert or update on two for each row execute function noting('x');
insert into one values (1), (2) returning *;
insert into two(id) values (3), (4) returning *;
update one set id = 7 returning *;
insert into one values (5) returning *;

-- Callees see where their callers are.
create function place() returns text language plpgsql stable as $$
declare c text; begin get diagnostics c = pg_context; return c; end $$;
create function places() returns setof text language plpgsql as $$
declare n int := 0; t text := place();
begin
  return next t;
  while n < 2 loop
    n := n + 1;
    perform 1;
    t := place();
    return next t;
  end loop;
end $$;
select places();

-- A constraint is validated under a search path that is not its callees'.
create function named(r regclass) returns text immutable language plpgsql as $$ begin return format('%s', r); end $$;
create table checked as select 'one'::regclass as r from generate_series(1, 3);
alter table checked add constraint is_one check (named(r) = 'one') not valid;
alter table checked validate constraint is_one;

create function rounds(a int, b int, step int) returns text language plpgsql as $$
declare t text := '';
begin
  for i in a..b by step loop t := t || i || ' '; i := null; end loop;
  t := t || found;
  for i in reverse b..a by step loop t := t || ' ' || i; end loop;
  return t;
end $$;
select rounds(a, b, step) from (values (1, 1, 1), (1, 0, 2), (1, 6, 2), (-2147483648, 2147483647, 2147483647)) v(a, b, step);
