-- A REPEATABLE READ transaction finds its rows by their key during and after REINDEX CONCURRENTLY.
create table account (id int primary key, balance int);
create index on account (balance);
create table entry (account int references account);
insert into account select i, 100 from generate_series(1, 5000) i;
analyze account;
begin isolation level repeatable read;
select 'snapshot taken' as state;
\! psql -Xq -c "update account set balance = 90 where id = 7" -c "reindex index concurrently account_pkey" -c "select tick()" >/dev/null 2>&1 &
call await(1, 1);
select * from account where id = 7;
savepoint s;
update account set balance = balance + 5 where id = 7;
rollback to s;
insert into entry values (7);
rollback;
call await(1, null, true);
