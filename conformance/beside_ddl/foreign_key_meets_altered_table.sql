-- Checks and actions go by the other table as it is when they get its lock.
create table customer (unused int, id int primary key, credit int);
create table invoice (customer int references customer on delete cascade deferrable, amount int);
insert into customer values (0, 1, 0), (0, 2, 0);
\! psql -Xq -c "alter table customer drop unused, alter credit type bigint; insert into customer values (3, 0); delete from customer where id = 2; select tick(); call await(null, 1)" >/dev/null 2>&1 &
call await(1);
insert into invoice values (3, 30), (1, 10);
\! psql -Xq -c "alter table invoice rename customer to buyer; alter table invoice rename to bill; create table invoice (customer int); insert into invoice values (1); select tick(); call await(null, 1)" >/dev/null 2>&1 &
call await(2);
delete from customer where id = 1;
table bill;
table invoice;
begin;
set constraints all deferred;
insert into bill values (4, 40);
\! psql -Xq -c "set lock_timeout = 2000" -c "vacuum full customer" -c "insert into customer values (4, 0)"
commit;
table bill;
