-- REINDEX CONCURRENTLY does not compute keys of dead rows that the index never had.
create table t as select n from generate_series(0, 2) n;
\connect postgres
begin isolation level repeatable read;
select;
\! psql -X -c "delete from t where n = 0" -c "create index concurrently i on t ((1 / n))" -c "reindex index concurrently i"
commit;
