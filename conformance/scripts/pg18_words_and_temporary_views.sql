-- start: --postgres-version 18
-- Format characters, such as the zero-width non-joiner and the soft hyphen, continue a word.
\pset format unaligned
select c, array(select tokid || ':' || length(token) from ts_parse('default', format('a%1$sb %1$s1 2%1$s x-y%1$sz', chr(c))))
from unnest('{173,8203,8204,8205,8232,8288,65279,73472,917505}'::int[]) c;
select length(to_tsvector('simple', U&'\0645\06CC\200C\0631\0648\0645'));
select to_tsvector('simple', U&'co\00ADoperate') @@ plainto_tsquery('simple', 'operate');
-- A materialized view in the temporary schema is temporary.
create table t as select 1 as n;
create materialized view pg_temp.m as select n, repeat('x', 5000) as long from t;
create unique index on m (n);
select relkind, relpersistence from pg_class where relname like 'm' or relname like 'm\_n%' order by relname;
insert into t values (2);
refresh materialized view m;
insert into t values (3);
refresh materialized view concurrently m;
vacuum analyze m;
select n, length(long) from m order by n;
discard temp;
table m;
