-- A change that no foreign key has to look at does not wait for the key's other table.
create table customer (id int primary key, name text);
create table invoice (customer int references customer, amount int);
insert into customer values (1, 'a');
insert into invoice values (1, 10);
begin;
lock invoice;
\! psql -Xq -c "set lock_timeout = 2000" -c "insert into customer values (2, 'b')" -c "update customer set name = 'c'"
commit;
begin;
lock customer;
\! psql -Xq -c "set lock_timeout = 2000" -c "update invoice set amount = 20" -c "delete from invoice"
commit;
