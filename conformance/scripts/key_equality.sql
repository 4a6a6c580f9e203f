\pset format unaligned
\pset tuples_only on
-- Both equalities on an enum, array or range column count: no draft is paid, and nothing is deleted.
create type state as enum ('draft', 'paid');
create table invoice (id int, state state, tags int[], span int4range);
insert into invoice values (1, 'draft', '{1}', '[1,2)'), (2, 'paid', '{2}', '[2,3)');
create view draft as select id, state from invoice where state = 'draft';
select id from invoice where state = 'draft' and state = 'paid';
select id from invoice where tags = '{1}' and tags = '{2}';
select id from invoice where span = '[1,2)' and span = '[2,3)';
select * from draft where state = 'paid';
select s, (select count(*) from draft where state = s) from unnest(enum_range(null::state)) s order by s;
delete from draft where state = 'paid';
select id, state from invoice order by id;
prepare both_states(state, state) as select id from invoice where state = $1 and state = $2;
set plan_cache_mode = force_generic_plan;
execute both_states('draft', 'paid');
execute both_states('paid', 'paid');
-- An equality with a value that two tables make together is tested too.
insert into invoice values (3, 'paid');
select a.id, b.id, c.id from invoice a, invoice b, invoice c
  where a.state = c.state and c.state = greatest(a.state, b.state) order by 1, 2, 3;

-- A full join may compare a date with a timestamp.
create table sale (day date);
insert into sale values ('2024-05-01'), ('2024-05-09');
select day, g::date from sale full join generate_series(timestamp '2024-05-01', '2024-05-02', '1 day') g on day = g order by 1, 2;
select day, g::date from generate_series(date '2024-05-01', '2024-05-02', '1 day') g full join sale on day = g order by 1, 2;

-- A varchar that is compared as a char ignores trailing blanks, whatever the plan.
create table loose (id int, v varchar unique);
create table fixed (id int, c char(3));
insert into loose values (1, 'a  '), (2, 'a'), (3, 'b '), (4, 'a ');
insert into fixed values (1, 'a'), (2, 'b');
select id from loose order by v::bpchar, id;
select distinct on (v::bpchar) id from loose order by v::bpchar, id;
select f.id, l.id from fixed f left join loose l on l.v = f.c order by 1, 2;
set enable_nestloop = off;
set join_collapse_limit = 1;
\set chain 'select count(*) from (select v from loose offset 0) x cross join (select v from loose offset 0) y join fixed on x.v = c and y.v = c'
:chain;
set enable_hashjoin = off;
:chain;
select count(*) from (select v from loose offset 0) x join (select v::char(3) c, v || '' t from loose offset 0) y on x.v = c and x.v = t;

-- A merge join needs its inner rows sorted by both keys, also if their outer side is one column.
create table m (id int primary key, k int, j int);
insert into m values (1, 1, 3), (2, 1, 1), (3, 1, 2), (4, 1, 1), (5, 2, 9), (6, 2, 2);
select a.id, b.id from (select * from m order by k, id offset 0) a
  join ((select * from m order by k, id offset 0) b left join (select id + 9 as id, k from m offset 0) c on b.k = c.id)
  on a.k = b.k and a.k = coalesce(c.k, b.j) order by 1, 2;
reset all;

-- An index of dates is not searched with a timestamp of a domain.
create domain moment as timestamp;
create index on sale (day);
set enable_seqscan = off;
select day from sale where day = any ('{2024-05-09}'::moment[]);
select (select count(*) from sale a, sale b where a.day = b.day and b.day = at) from (select '2024-05-09'::moment at offset 0) s;
reset all;

-- The operator decides the order, not the type.
create collation german (provider = icu, locale = 'de');
create table word (w varchar collate german);
insert into word values ('a'), ('B'), ('c');
select w from word order by w using ~<~;

-- An inner UNION keeps its own equality.
create extension citext;
select count(*) from (select 'x'::text union (select 'a'::citext union select 'A'::citext)) s;

-- A domain over bpchar ignores trailing blanks in arrays, rows and partition keys.
create domain padded as bpchar;
create table tagged (id int, tags padded[]);
create index on tagged (tags);
insert into tagged values (1, '{"a "}'), (2, '{a}'), (3, '{b}');
set enable_seqscan = off;
select id from tagged where tags = '{"a  "}' order by id;
select id from tagged where tags @> '{a}' order by id;
select count(*) from tagged group by tags order by 1;
select count(distinct row(tags[1])) from tagged;
reset all;
create table listed (k padded) partition by list (k);
create table listed_a partition of listed for values in ('a');
create table listed_rest partition of listed default;
insert into listed values ('a ') returning tableoid::regclass;
select count(*) from listed where k = 'a';

-- Fields keep their collations inside arrays.
create collation caseless (provider = icu, locale = 'und-u-ks-level2', deterministic = false);
create type person as (name text collate caseless);
select a @> '{(A)}', array_position(a, '(A)'), array_remove(a, '(A)') from (select '{(b),(a)}'::person[] a) s;

-- A check that depends on the time or on a setting says nothing of stored rows.
create table token (id int, expires int check (expires > current_setting('app.clock')::int)) partition by list (id);
create table token_1 partition of token for values in (1);
set app.clock = 1;
insert into token values (1, 5);
set app.clock = 9;
select id from token where expires <= current_setting('app.clock')::int;
-- Its immutable conjuncts still exclude a table.
create table visit (site int, at timestamptz);
create table visit_1 (check (site = 1 and at < now())) inherits (visit);
explain (costs off) select * from visit where site = 2;
-- So does a list of varchar values, which compare as text.
create table outlet (region varchar(9));
create table outlet_north (check (region in ('no', 'se'))) inherits (outlet);
create table outlet_south (check (region in ('es', 'it'))) inherits (outlet);
explain (costs off) select * from outlet where region = 'it';

-- A user's hashable operator is called, in IN as in a join.
create function same_size(int, int) returns bool language plpgsql immutable strict as 'begin return abs($1) = abs($2); end';
create function size_hash(int) returns int language sql immutable strict as 'select abs($1)';
create operator |=| (leftarg = int, rightarg = int, function = same_size, commutator = |=|, hashes);
create operator class size_ops for type int using hash as operator 1 |=|, function 1 size_hash(int);
select id, -id |=| any (select j from m) from m order by id;

-- Rows are equal by fields that have no order.
select r = r from (select row('1'::xid) r offset 0) s;

-- Rows of different types cannot be sorted.
select r from (select row(1) r union all select row('a'::text)) s order by r;
select r from (select row(int4range(1, 2)) r union all select row(numrange(1, 2))) s order by r;
