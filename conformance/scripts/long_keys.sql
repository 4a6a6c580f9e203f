-- B-tree keys of more than a third of a page, which PostgreSQL stores compressed.
\set VERBOSITY sqlstate
create function long(n int) returns text immutable return repeat(chr(97 + n % 3), (array[5, 2695, 2696, 3000, 40000])[1 + n % 5]) || n;
create function noise(n int) returns text immutable return (select string_agg(md5(i::text), '') from generate_series(1, n) i);
create table t (k text primary key, n int);
insert into t select long(n), n from generate_series(1, 40) n;
create unique index built on t (k desc, n);
create unique index concurrently beside on t (upper(k)) include (n);
create unique index on t (left(k, 2900));
create index on t (left(k, 2900));
select relname, reltuples from pg_class where relname = 'built';
insert into t values (long(4), 0);
insert into t values (upper(long(4)), 0);
insert into t values (long(4), 0), (long(44), 44) on conflict (k) do update set n = -t.n returning n;
insert into t values (noise(100), 0);
insert into t values (noise(300), 0);
set enable_seqscan = off;
set enable_sort = off;
select array(select n from t order by k);
select array(select n from t order by k desc, n);
select array(select n from t where k > long(3) and k <= long(34) order by k desc);
select array(select n from t where k in (long(9), long(8), long(99), long(5)) order by k);
select count(*) from t where left(k, 2900) = repeat('a', 2900);
select count(*) from t where k like repeat('b', 3001) || '%';
select right(min(k), 3), right(max(k), 3) from t;
delete from t where n % 2 = 0;
vacuum (index_cleanup on) t;
insert into t select long(n), n from generate_series(1, 50) n on conflict do nothing;
vacuum t;
select md5(array(select k from t order by k)::text), count(*) from t;
set enable_hashjoin = off;
set enable_nestloop = off;
select count(*) from t a join t b on left(a.k, 2900) = left(b.k, 2900);
cluster t using built;
reset all;
select array(select n from t);
create table child (k text references t on delete cascade, unique (k) deferrable);
insert into child values (long(9)), (long(24));
insert into child values (long(99));
update child set k = case k when long(9) then long(24) else long(9) end;
update child set k = long(9);
delete from t where n = 9;
select right(k, 3) from child;
create table loaded (k text default long(4), n int, unique (k, n), exclude (k with =, abs(n) with =));
copy loaded (n) from stdin;
1
2
\N
\N
\.
copy loaded (n) from stdin;
3
2
\.
insert into loaded (n) values (-1);
select n from loaded order by k, n;
-- Under a language's collation a key is longer than its text.
create table words (w text collate "en-x-icu" unique);
insert into words values (noise(80)), (upper(noise(80))), (noise(84)), ('z');
set enable_sort = off;
select left(w, 4), length(w) from words order by w;
