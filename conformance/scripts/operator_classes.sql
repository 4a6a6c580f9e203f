-- Operator classes and families of users; INCLUDE in GiST; SP-GiST over text.
\pset format unaligned
\pset tuples_only on
create function same_size(int, int) returns bool immutable strict language plpgsql as 'begin return abs($1) = abs($2); end';
create function smaller(int, int) returns bool immutable strict return abs($1) < abs($2);
create function size_of(int) returns int immutable strict return abs($1);
create function size_of(int, bigint) returns bigint immutable strict return abs($1);
create operator |=| (function = same_size, leftarg = int, rightarg = int);
create operator |<| (function = smaller, leftarg = int, rightarg = int);
create operator class size_ops for type int using hash as operator 1 |=|, function 1 size_of(int), function 2 size_of(int, bigint);
create operator family size_ops using hash;
create operator family size_ops using btree;
create function by_size(int, int) returns int immutable strict return abs($1) - abs($2);
alter operator family size_ops using btree add operator 1 |<| (int, int), operator 3 |=| (int, int), function 1 by_size(int, int);
alter operator family size_ops using btree add operator 9 < (int, int);
alter operator family size_ops using btree add function 1 size_of(int);
select array(select n from unnest('{-3,1,4,-2}'::int[]) n order by n using |<|);
alter operator family size_ops using btree drop operator 1 (int, int);
alter operator family size_ops using btree drop operator 1 (int, int);
create table numbers (n int) partition by hash (n size_ops);
create table one partition of numbers for values with (modulus 2, remainder 0);
create table other partition of numbers for values with (modulus 2, remainder 1);
create index by_size on one using hash (n size_ops);
insert into numbers select generate_series(-4, 4);
select array(table one), array(table other);
set enable_seqscan = off; set enable_bitmapscan = off;
explain (costs off) select * from one where n |=| 3;
select * from one where n |=| 3 order by 1;
alter operator class size_ops using hash rename to magnitude_ops;
select pg_get_indexdef('by_size'::regclass);
drop table numbers;
drop function size_of(int);
drop operator family size_ops using hash;
drop operator class magnitude_ops using hash;
create table places (spot box, name text, note text, unique (name) include (note));
create index on places using gist (spot) include (name);
create index on places using spgist (name);
insert into places select box(point(n, n)), 'p' || n from generate_series(1, 900) n;
select name from places where spot && '(7,7),(8,8)' order by 1;
alter table places drop column note;
select indexdef from pg_indexes where tablename = 'places' order by 1;
select (select count(*) from places where name ^@ 'p8'), (select count(*) from places where name < 'p2');
-- A class is valid if it has all that its method needs.
CREATE OPERATOR CLASS half_made_ops FOR TYPE int4 USING btree AS OPERATOR 1 <, FUNCTION 1 btint4cmp(int4, int4);
\set VERBOSITY sqlstate
SELECT count(*) FROM pg_opclass WHERE oid < 16384 AND NOT amvalidate(oid);
SELECT amvalidate(oid) FROM pg_opclass WHERE opcname = 'half_made_ops';
-- An index does not hide rows that match only by a user's comparison.
create function blind_cmp(text, text) returns int immutable strict return bttextcmp(lower($1), lower($2));
create function blind_overlap(text[], text[]) returns bool immutable strict language plpgsql
  as 'begin return lower($1::text)::text[] && lower($2::text)::text[]; end';
create operator &~ (function = blind_overlap, leftarg = text[], rightarg = text[]);
create operator class blind_ops for type text[] using gin as operator 1 &~, storage text, function 1 blind_cmp,
  function 2 ginarrayextract(anyarray, internal, internal), function 3 ginqueryarrayextract, function 4 ginarrayconsistent;
create table tagged as values ('{red}'::text[]), ('{RED}'), ('{blue}');
create index on tagged using gin (column1 blind_ops);
set enable_seqscan = off;
reset enable_bitmapscan;
select count(*) from tagged where column1 &~ '{Red}';
create function less_far(int, int) returns bool immutable strict language plpgsql as 'begin return abs($1) < abs($2); end';
create function farther(int, int) returns bool immutable strict language plpgsql as 'begin return abs($1) > abs($2); end';
create operator <~ (function = less_far, leftarg = int, rightarg = int);
create operator >~ (function = farther, leftarg = int, rightarg = int);
create operator class far_ops for type int using brin as operator 1 <~, operator 5 >~, function 1 brin_minmax_opcinfo,
  function 2 brin_minmax_add_value, function 3 brin_minmax_consistent, function 4 brin_minmax_union;
create table debts as select -n as n from generate_series(1, 1000) n;
create index on debts using brin (n far_ops) with (pages_per_range = 1);
select count(*) from debts where n >~ 100;
create operator class reverse_ops for type int using brin as operator 1 >, operator 5 <, function 1 brin_minmax_opcinfo,
  function 2 brin_minmax_add_value, function 3 brin_minmax_consistent, function 4 brin_minmax_union;
create index on debts using brin (n reverse_ops);
select count(*) from debts where n < 0;
create operator class cents_ops for type int using btree as operator 1 <, operator 3 =, function 1 btint4cmp;
create function is_cents(int, int8) returns bool immutable strict language plpgsql as 'begin return $1 * 100 = $2; end';
create function cents_cmp(int, int8) returns int immutable strict return btint8cmp($1 * 100, $2);
create operator =# (function = is_cents, leftarg = int, rightarg = int8);
alter operator family cents_ops using btree add operator 3 =# (int, int8), function 1 cents_cmp;
create index on debts (n cents_ops);
select count(*) from debts where n =# '-300';
-- An exclusion constraint calls a user's operator.
create operator =~ (function = same_size, leftarg = int, rightarg = int, commutator = =~);
create operator class distance_ops for type int using hash as operator 1 =~, function 1 abs(int);
create table distances (n int, exclude using hash (n distance_ops with =~));
insert into distances values (5), (6);
insert into distances values (-5);
\set VERBOSITY terse
-- A class that repeats a built-in one's operators is searched.
create table shapes as select n, box(point(n, n)) as b, point(n, n) as p, array[n] as a, n > 5 as flag from generate_series(1, 9) n;
create function is_near(box, box) returns bool immutable strict language plpgsql as 'begin return $1 <-> $2 < 2; end';
create operator &~ (function = is_near, leftarg = box, rightarg = box, commutator = &~);
create operator class near_ops for type box using gist as operator 3 &~, operator 1 >>, operator 8 <@, function 1 gist_box_consistent,
  function 2 gist_box_union, function 5 gist_box_penalty, function 6 gist_box_picksplit, function 7 gist_box_same;
create operator class mirror_ops for type point using spgist as operator 1 >>, operator 6 ~=, function 1 spg_quad_config,
  function 2 spg_quad_choose, function 3 spg_quad_picksplit, function 4 spg_quad_inner_consistent, function 5 spg_quad_leaf_consistent;
create operator class some_ops for type int[] using gin as operator 2 && (anyarray, anyarray), operator 4 = (anyarray, anyarray), storage int,
  function 1 btint4cmp, function 2 ginarrayextract(anyarray, internal, internal), function 3 ginqueryarrayextract, function 4 ginarrayconsistent;
create operator class flag_ops for type bool using brin as operator 1 <, operator 2 <=, operator 3 =, operator 4 >=, operator 5 >,
  function 1 brin_minmax_opcinfo, function 2 brin_minmax_add_value, function 3 brin_minmax_consistent, function 4 brin_minmax_union;
alter operator family cents_ops using btree add operator 1 > (int, int2), operator 3 = (int, int2), function 1 btint42cmp;
alter operator family far_ops using brin add operator 3 <> (int, int);
create index on shapes using gist (b near_ops);
create index on shapes using spgist (p mirror_ops);
create index on shapes using gin (a some_ops);
create index on shapes using brin (flag flag_ops);
create index on shapes using brin (n far_ops);
create index on shapes (n cents_ops);
create function search(test text, out by_index bool, out matches int) language plpgsql as $$
declare plan json;
begin
  execute 'explain (format json) select * from shapes where ' || test into plan;
  execute 'select count(*) from shapes where ' || test into matches;
  by_index := plan::text like '%Index Cond%';
end $$;
select test, search(test) from unnest(array['b <@ box ''0,0,2,2''', 'p ~= ''3,3''', 'a = ''{3}''', 'flag > false', 'n = int2 ''3''']) test;
-- Under another number an operator is not searched. PostgreSQL would believe the class, so there the table is scanned.
do $$ begin if current_setting('redoubt.executor', true) is null then set enable_seqscan = on; end if; end $$;
select test, search(test)
from unnest(array['b &~ ''3,3,3,3''', 'b >> ''3,3,3,3''', 'p >> ''3,3''', 'a && ''{3,4}''', 'n > int2 ''3''', 'n <> 20']) test;
