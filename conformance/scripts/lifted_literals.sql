-- The second run of a query is sorted like the first, also behind a column that is called offset.
create table message ("offset" int, id int);
insert into message values (0, 1), (0, 2), (0, 3);
select m.id from message m order by m.offset, 1 desc;
select m.id from message m order by m.offset, 1 desc;
\set VERBOSITY terse
\pset format unaligned
\pset tuples_only
create table t (id serial, "where" int, "limit" int, small smallint, short varchar(3), word text, day date, span interval day);
insert into t values (default, 1, 2, 0, '01', '01', '2020-01-02'), (default, 2, 1, 1, 'b', 'b', '2020-01-03');
-- Each runs three times.
select query from unnest(array[
  $$select t.limit from t order by t.where * 0, 1$$,
  $$select count(*), t.where from t group by t.limit, 2 order by 2$$,
  $$select 1 as where, 'a', 2 union all select 3, 'b', 4 order by 1$$,
  $$select id from t where case when id > 0 then id end - 1 = 0$$,
  $$select id from t where day > current_date - 1 or id = - - 1 or id = -(2)$$,
  $$select id from t where id > -2147483648 and id > -9223372036854775808 and id > -1.5 and id > -3000000000$$,
  $$select id from t where ('01' in (small, word)) order by 1$$,
  $$select id from t where 1 / small = 1 or 1 = 1$$,
  $$select id from t where id < 0 and id = 1 / 0$$,
  $$select id from t where day = date '2020-01-02' and span is distinct from interval '1' day$$,
  $$select id from t where (id, word) in ((1, '01'), (2, 'c')) fetch first 2 rows only$$,
  $$select (select 1 where t.id = 1) from t group by grouping sets ((id), ((select 1 where t.id = 1))) order by 1$$,
  $$update t set small = 100000 where id = 0$$,
  $$update t set short = 'too long' where id = 0$$,
  $$insert into t (short) values ('too long')$$,
  $$insert into t (span) values ('7') returning id, span$$
]) with ordinality as queries (query, place), generate_series(1, 3) order by place \gexec
-- Literals that stay are a part of the key.
select format('select %s, %L, id from t where id < %s order by %s desc, 3', n % 2, n / 4, 2 + n % 3, 2 + n % 2) from generate_series(0, 11) n \gexec
-- A function that is wrongly IMMUTABLE is still called for each statement.
create function rate() returns int immutable language plpgsql as 'begin return (select small from t where id = 1); end';
select 'update t set small = small + 1', 'select rate()' from generate_series(1, 4) \gexec
create view v as select 1;
set restrict_nonsystem_relation_kind = 'view';
select 'select * from v' from generate_series(1, 3) \gexec
reset all;
-- What is prepared keeps the time at which it was read.
create function read_now() returns boolean language plpgsql as $$ begin return (select 'now' = now() from t limit 1); end $$;
prepare plain as select 'now' = now();
prepare with_value (int) as select 'now' = now(), $1;
execute plain;
execute with_value (1);
select read_now();
select read_now();
set timezone = 'UTC';
prepare constants as select timestamptz '2020-01-01', date '1/2/2020';
set timezone = 'Asia/Tokyo';
set datestyle = dmy;
execute constants;
\set VERBOSITY sqlstate
select 'select id from t where id = 1 and day::timestamp(7) is null' from generate_series(1, 3) \gexec
