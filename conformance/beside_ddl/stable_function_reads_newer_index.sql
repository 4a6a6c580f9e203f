-- Under READ COMMITTED, a STABLE function sees its caller's rows, also if an index is newer than those.
create table task (id int, state int) with (fillfactor = 50);
insert into task select i, i from generate_series(1, 5000) i;
analyze task;
create function in_state(int) returns bigint stable language sql as 'select count(*) from task where state = $1';
begin;
declare c cursor for select in_state(7);
\! psql -Xq -c "update task set state = 0 where id = 7" -c "create index on task (state)"
fetch c;
commit;
