-- An index with the keys of later versions stays closed to a snapshot from before them, also one of the own transaction.
create table task (id int, state int);
insert into task values (7, 7);
create function in_state(int) returns bigint stable language plpgsql as 'begin return (select count(*) from task where state = $1); end';
set enable_seqscan = off;
begin;
declare c cursor for select in_state(7);
update task set state = 0;
create index on task (state);
select in_state(7);
fetch c;
commit;
begin isolation level repeatable read;
select 'snapshot taken' as state;
\! psql -Xq -c "update task set id = 8" -c "create index on task (id)" -c "reindex table task"
select * from task where id = 7;
commit;
