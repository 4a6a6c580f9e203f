-- FINALIZE waits for a transaction that has read the parent, although not the partition.
create table reading (day int) partition by list (day);
create table first partition of reading for values in (1);
create table second partition of reading for values in (2);
insert into reading values (1), (2);
begin isolation level repeatable read;
select * from reading where day = 1;
\! psql -Xq -c "set lock_timeout = 100" -c "alter table reading detach partition second concurrently" -c "alter table reading detach partition second finalize"
table reading;
commit;
