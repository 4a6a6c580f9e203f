-- CREATE TABLE AS gathers rows, which must not show.
\pset format unaligned
\pset tuples_only
\set VERBOSITY sqlstate
-- Rows of all lengths lie in the order in which they came, here and wherever new storage is filled.
create view mixed as
select n, (select string_agg(md5(n || '.' || i), '') from generate_series(1, case when n % 97 = 0 then 400 else n * 7 % 31 end) i) as body
from generate_series(1, 700) n;
create table gathered with (fillfactor = 70) as table mixed;
select count(*) from (table mixed intersect table gathered) s;
create function misplaced(t regclass, out found_rows bigint) language plpgsql as $$ begin
    execute format('select count(*) from (select n, row_number() over (order by ctid) at from %s) s where n <> at', t) into found_rows;
end $$;
select misplaced('gathered');
create materialized view kept as table mixed;
select misplaced('kept');
create index by_n on gathered (n);
alter table gathered reset (fillfactor);
cluster gathered using by_n;
select misplaced('gathered');
alter table gathered set (fillfactor = 80);
vacuum full gathered;
select misplaced('gathered');
alter table gathered add token uuid default gen_random_uuid();
select misplaced('gathered');
begin;
create table copied (n int, body text);
\copy copied from program 'for n in $(seq 300); do printf "%d\t%0$((n * 211 % 997 + 1))d\n" $n 0; done'
commit;
select misplaced('copied'), count(*) from copied;
-- A function sees the rows before its own, also behind a domain or an aggregate.
create function so_far() returns bigint language plpgsql as $$ begin return (select count(*) from growing); end $$;
create table growing as select so_far() from generate_series(1, 3);
table growing;
drop table growing;
create domain in_turn as int check (value = so_far());
create table growing as select n::in_turn from generate_series(0, 2) n;
table growing;
drop table growing;
create function step(bigint, int) returns bigint language plpgsql as $$ begin return so_far(); end $$;
create aggregate seen(int) (sfunc = step, stype = bigint);
create table growing as select (select seen(i + n) from generate_series(1, 1) i) from generate_series(1, 3) n;
table growing;
drop table growing;
create table growing as select pg_relation_size(to_regclass('growing')) > 0 from generate_series(1, 2);
table growing;
-- A row that is too long fails before the next one is computed.
select 'create table wide as select 1 / n, ' || string_agg('random() c' || i, ', ') || ' from (values (1), (0)) v(n)' as wide
from generate_series(1, 1100) i \gset
:wide;
