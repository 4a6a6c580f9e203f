-- A check by an old snapshot finds its row, although the key's index was built for later ones.
create table customer (id int, visits int);
create index on customer (visits);
create table invoice (customer int);
insert into customer values (1, 0);
begin isolation level repeatable read;
select 'snapshot taken' as state;
\! psql -Xq -c "update customer set id = 2" -c "alter table customer add primary key (id)" -c "alter table invoice add foreign key (customer) references customer"
savepoint s;
insert into invoice values (2);
rollback to s;
set local enable_seqscan = off;
select * from customer where id = 1;
rollback;
