-- Sorts by every pair of these columns, whose keys end before, at and behind the 127 bits that are compared first.
\set VERBOSITY terse \pset format unaligned \pset tuples_only on \pset null NULL
create table v as select g as id,
  ('{t,f}'::bool[])[g % 3 + 1] as b, ('{-32768,-1,0,32767}'::int2[])[g % 5 + 1] as s,
  ('{-9223372036854775808,-1,0,1,2,9223372036854775807}'::int8[])[g % 7 + 1] as l,
  ('{-infinity,2000-01-01,2000-01-01 00:00:00.000001}'::timestamp[])[g % 4 + 1] as at,
  (repeat('a', g % 19) || ('{"",a,b,é}'::text[])[g / 19 % 5 + 1]) collate "C" as t,
  (repeat('a', g % 17) || ('{""," ","         "," b"}'::text[])[g / 17 % 5 + 1])::bpchar collate "C" as c,
  ('{0,0.0,-1,-1.0001,1e-30,1e30,NaN,-Infinity,1234567890123456789012,1234567890123456789013,-1e30,1}'::numeric[])[g % 13 + 1] as n,
  ('{0,-0,NaN,-1,5e-324}'::float8[])[g % 6 + 1] as f, (repeat('f', 31) || nullif(g % 8, 7))::uuid as u,
  nullif(array[g % 4], '{3}') as list
from generate_series(1, 150) g;
create function sorted(keys text, out ids text) language plpgsql as $$ begin
  execute format('select array(select id from v order by %1$s) || array(select id from v order by %1$s, id limit 9)
    || (select array_agg(id order by %1$s, id desc) from v)', keys) into ids;
end $$;
select one, md5(string_agg(sorted(format(form, one, two)), '' order by two collate "C", form collate "C"))
  from unnest('{b,s,l,at,t,c,n,f,u,list}'::text[]) one, unnest('{b,l,t,c,n,u,list}'::text[]) two,
    unnest(array['%s, %s desc', '%s desc nulls last, %s nulls first']) form
  group by one order by one collate "C";
set work_mem = 64;
select md5(array(select id * g from v, generate_series(1, 20) g order by t desc, l, g, id)::text);
