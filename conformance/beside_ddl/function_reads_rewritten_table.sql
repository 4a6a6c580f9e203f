-- A statement waits for the tables of its SQL functions before it takes its snapshot.
create table t as select 1 as n;
create function total() returns bigint stable language sql as 'select count(*) from t';
\! psql -Xq -c "alter table t alter n type bigint; select tick(); call await(null, 1)" >/dev/null &
call await(1);
select total();
