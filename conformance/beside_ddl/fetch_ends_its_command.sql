-- The statement after a FETCH sees what the cursor's functions have written.
create table counter as select 0 as n;
create function bump() returns int language sql as 'update counter set n = n + 1 returning n';
begin;
declare c cursor for select bump() from generate_series(1, 2);
fetch c;
table counter;
commit;
