-- GiST over tsvector and tsquery finds what a scan finds.
\pset format unaligned
\pset tuples_only on
create table docs (words tsvector, query tsquery);
insert into docs select format('a%s:1A b%s:2 c%s:3', i % 7, i % 31, i)::tsvector, format('a%s & !b%s', i % 7, i % 31)::tsquery
  from generate_series(1, 1500) i;
create index on docs using gist (words);
create index on docs using gist (query);
insert into docs values ('', 'a1'), (null, null), ('late a1', 'late');
set enable_seqscan = off;
set enable_bitmapscan = off;
explain (costs off) select * from docs where words @@ 'c77';
select q, (select count(*) from docs where words @@ q) from unnest('{c77, late, none, a1 & b2, a1 | b2, !a1, a1 & !b2,
  c14:*, a1:B, !a1:B, a1 <-> b2, b2 <-> a1, !a1 <-> b2, (c1 | c2) & (a2 | none)}'::tsquery[]) q;
explain (costs off) select * from docs where query @> 'a1';
select count(*) from docs where query @> 'a1 | b2';
select count(*) from docs where query <@ 'a1 & b2 & b3';
