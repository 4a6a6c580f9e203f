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
