-- Each kind of statement, by each way in which a routine can run it. `@` stands for a variable whose value is 2.
\pset format unaligned
\pset tuples_only on
create domain positive as int check (value > 0);
create table t (n positive);
insert into t values (1), (2), (3);
create procedure doubled(inout n int) language plpgsql as $$ begin n := n * 2; end $$;
create procedure add(n int) language sql as $$ insert into t values (n) $$;
prepare above(int) as select n from t where n > $1 order by n;
prepare adding as insert into t values (7), (8) returning n;
prepare emptying as delete from t;
create table statements (id serial, sql text, type text);
insert into statements (sql, type) values
  ('select n from t where n >= @ order by n', 'positive'), ('values (@)', 'int'),
  ('insert into t values (@), (9) returning n', 'positive'), ('update t set n = 5 where n = @ returning n', 'positive'),
  ('delete from t where n >= @ returning n', 'positive'),
  ('with gone as (delete from t where n >= @ returning n) select n from gone', 'positive'),
  ('execute above(1)', 'positive'), ('execute above(5)', 'positive'), ('execute adding', 'positive'),
  ('execute above(@)', 'positive'), ('show datestyle', 'text'),
  ('explain (costs off) select * from t where n = @', 'text'), ('explain (costs off, format json) select @', 'json'),
  ('explain (analyze, costs off, timing off, summary off) delete from t where n = @', 'text'),
  ('explain (costs off) execute above(1)', 'text'),
  ('explain (analyze, costs off, timing off, summary off) create table made as select @', 'text'),
  ('fetch 2 from outside', 'positive'), ('call doubled(@)', 'int'),
  ('insert into t values (@)', null), ('merge into t using (select @ as m) s on n = m when matched then delete', null),
  ('execute emptying', null), ('call add(@)', null), ('move 2 in outside', null),
  ('create table made as select n from t where n >= @', null), ('create table made as select @ with no data', null),
  ('create table made as execute above(1)', null), ('create materialized view made as select @', null),
  ('create view made as select @', null), ('create table made (n int default @)', null),
  ('declare inside cursor for select @', null), ('truncate t', null), ('lock t', null), ('analyze t', null),
  ('vacuum t', null), ('create index concurrently on t (n)', null), ('set local work_mem = 1000', null),
  ('notify channel', null), ('savepoint s', null), ('copy t to stdout', null), ('do ''begin delete from t; end''', null);
create table ways (id serial, name text, body text, needs_rows bool);
insert into ways (name, body, needs_rows) values
  ('plain', '%1$s; get diagnostics counted = row_count; return next counted', false),
  ('execute', 'execute %2$L using v; get diagnostics counted = row_count; return next counted', false),
  ('into', '%1$s into r; return next r::text', true),
  ('execute into', 'execute %2$L into r using v; return next r::text', true),
  ('for', 'for r in %1$s loop return next r::text; end loop', true),
  ('for execute', 'for r in execute %2$L using v loop return next r::text; end loop', true),
  ('open', 'open c for %1$s; fetch c into r; close c; return next r::text', true),
  ('open execute', 'open c for execute %2$L using v; fetch c into r; close c; return next r::text', true),
  ('open only', 'open c for execute %2$L using v; close c', true),
  ('scroll', 'open c scroll for execute %2$L using v; move last in c; fetch first from c into r; return next r::text', true),
  ('return query', 'return query %1$s', true),
  ('return query execute', 'return query execute %2$L using v', true),
  ('sql', null, false);
create function attempt(s statements, w ways) returns text language plpgsql as $f$
declare
  result text; made text; outside refcursor := 'outside'; inside refcursor := 'inside';
begin
  open outside for table t;
  if w.body is null then
    execute format('create function run(v int) returns int language sql as %L', replace(s.sql, '@', 'v') || '; select 0');
  else
    execute format('create function run(v int) returns setof %s language plpgsql as %L',
      case when w.name like 'return%' then s.type else 'text' end,
      'declare r record; c refcursor; counted int; begin '
        || format(w.body, replace(s.sql, '@', 'v'), replace(s.sql, '@', '$1')) || '; end');
  end if;
  if s.sql not like '%outside' then close outside; end if;
  execute 'select string_agg(x::text, '' '') from run(2) x' into result;
  if to_regclass('made') is not null then execute 'select count(*) from made' into made; end if;
  if s.sql like 'declare%' then fetch inside into made; end if;
  raise '% t=% %', left(regexp_replace(result, '\s+', ' ', 'g'), 50), array(table t order by 1), made;
exception when raise_exception then return sqlerrm; when others then return sqlstate;
end $f$;
-- Written out, EXECUTE, FETCH, MOVE and DECLARE are PL/pgSQL's own statements.
select s.sql, string_agg(E'\n  ' || w.name || ': ' || attempt(s, w), '' order by w.id)
from statements s, ways w
where (s.type is not null or not w.needs_rows)
  and not (s.sql ~ '^(execute|fetch|move|declare)' and coalesce(w.body, '') like '%1$s%')
  and not (s.sql like 'call%' and s.type is not null and w.name in ('into', 'sql'))
  and not (s.sql ~ '^(insert|update|delete)' and w.name = 'scroll') -- PostgreSQL 15 gives no row here.
group by s.id, s.sql order by s.id;

-- A cursor over a utility statement outlives its function, and runs at the first fetch.
create function opened(c refcursor, q text) returns refcursor language plpgsql as $$
begin open c for execute q; return c; end $$;
begin;
select opened('c', 'execute above(2)');
insert into t values (4);
fetch all from c;
rollback;
select opened('c', 'truncate t');
select opened('c', 'select 1; select 2');
do $$ declare c cursor for show datestyle; begin for r in c loop raise notice '%', r; end loop; end $$;

-- A record of one column is a row of a scalar result.
create function lines(q text) returns setof text language plpgsql as $$
declare r record; begin for r in execute q loop return next r; end loop; end $$;
select lines('show datestyle');

-- Transition tables and record fields in utility statements.
create function keep() returns trigger language plpgsql as $$
begin create table kept as select n, tg_op as op, new.n as own from added; return null; end $$;
create trigger keep after insert on t referencing new table as added for each row execute function keep();
insert into t values (6);
table kept;

-- Contexts name all callers.
create function fails() returns int language plpgsql as $$ begin raise 'no'; end $$;
create function catches() returns text language plpgsql as $$
declare stack text;
begin perform fails();
exception when others then get stacked diagnostics stack = pg_exception_context; return stack; end $$;
create function calls() returns text language plpgsql as $$ declare s text; begin execute 'select catches()' into s; return s; end $$;
do $$ begin raise notice '%', calls(); end $$;
do $$ declare r record; begin for r in execute 'select * from fails()' loop end loop; end $$;
do $$ begin execute format('create index %s on t (n)', repeat('x', 70)); end $$;

-- Backslashes in bodies.
set escape_string_warning = off;
create function in_sql() returns text language sql strict as $$ select 'a\041' $$;
create function own_setting() returns text language sql set standard_conforming_strings = off as $$ select 'a\041' $$;
select in_sql(), own_setting();
set standard_conforming_strings = off;
create function in_plpgsql(out a text, out b text) language plpgsql as $$
begin a := 'it\'s'; execute $q$ select 'b\041' $q$ into b; end $$;
select in_sql(), in_plpgsql();
reset standard_conforming_strings;

-- Results of SQL functions are converted.
create type pair as (a int8, b varchar(3));
create function returned() returns pair language sql return row(1, 'a');
create function selected() returns setof pair language sql stable as $$ select row(1, 'a') $$;
create function untyped() returns record language sql as $$ select 1, 1.234 $$;
create function whole() returns record language sql as $$ select returned() $$;
select returned(), * from selected();
select *, untyped() from untyped() x(a int8, b numeric(3, 1)), untyped() y(a text, b int), whole() z(a int8, b varchar(3));
