-- Under SERIALIZABLE, a search of the view's index that finds nothing conflicts with the refresh that adds the row.
create table source (id int);
create materialized view known as select id from source;
create unique index on known (id);
insert into source values (1);
set enable_seqscan = off;
begin isolation level serializable;
select * from known where id = 1;
\! psql -Xq -c "begin isolation level serializable; refresh materialized view concurrently known; commit"
\set VERBOSITY sqlstate
insert into source values (2);
rollback;
