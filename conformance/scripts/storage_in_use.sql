-- What a query of the session still scans is not rewritten, emptied or dropped.
\pset format unaligned
\pset tuples_only on
\set VERBOSITY terse
create schema s;
create table s.page (id int primary key, rank int, body text);
insert into s.page select i, 10 - i, repeat(md5(i::text), 300) from generate_series(1, 5) i;
create index page_rank on s.page (rank);
create materialized view totals as select 1 as n;
create temp table scratch as select 1 as n;
create table parts (k int) partition by list (k);
create table part_1 partition of parts for values in (1); create table part_2 partition of parts for values in (2);
insert into parts values (1), (2);
set client_min_messages = warning;
create function outcome(command text) returns text language plpgsql as $$
begin execute command; raise 'accepted'; exception when others then return sqlerrm; end $$;
create function in_loop(query text, command text) returns text language plpgsql as $$
declare r record; begin for r in execute query loop return outcome(command); end loop; end $$;
create function in_cursor(query text, command text, out result text) language plpgsql as $$
declare c refcursor; begin open c for execute query; result := outcome(command); close c; end $$;
create function in_sql(command text) returns text language sql as 'select outcome(command) from s.page';
select command, in_loop('table s.page', command), in_cursor('table s.page', command) = in_sql(command)
from unnest('{cluster s.page using page_rank, truncate s.page, drop table s.page, drop schema s cascade, alter table s.page alter rank type bigint,
              alter table s.page add r float8 default random(), reindex table s.page, drop index s.page_rank}'::text[]) command;
select in_loop(query, command), in_cursor(query, command) from (values
  ('table totals', 'refresh materialized view totals'), ('table scratch', 'discard temp'), ('table parts', 'truncate part_2'),
  ('select * from parts where k = 1', 'truncate part_2')) cases (query, command);
copy (select outcome('truncate scratch') from scratch) to stdout;
create table made as select outcome('truncate scratch') from scratch; table made;
set enable_seqscan = off;
select command, in_loop(query, command), in_cursor(query, command)
from unnest('{reindex index s.page_rank, reindex table s.page, drop index s.page_rank, reindex index s.page_pkey}'::text[]) command,
     text('select * from s.page where rank > 0') query;
-- A loop lets go however it ends.
do $$
declare r record;
begin
  for r in table scratch loop exit; end loop;
  begin for r in table scratch loop raise 'out'; end loop; exception when others then null; end;
  for r in delete from scratch returning * loop truncate scratch; end loop;
  drop table scratch;
end $$;
declare held cursor with hold for select id from s.page where rank = 9;
drop schema s cascade;
fetch held;
