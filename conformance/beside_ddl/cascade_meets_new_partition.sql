-- A cascade that has waited for the creation of a partition goes on.
create table customer (id int primary key);
create table invoice (id int primary key, customer int references customer on delete cascade);
create table line (invoice int references invoice on delete cascade, amount int) partition by range (amount);
create table line_low partition of line for values from (0) to (100);
insert into customer values (1), (2);
insert into invoice values (1, 1), (2, 2);
insert into line values (1, 10), (2, 20);
\! psql -Xq -c "create table line_high partition of line for values from (100) to (200); select tick(); call await(null, 1)" >/dev/null 2>&1 &
call await(1);
\set VERBOSITY sqlstate
delete from customer where id = 1;
select * from line order by 1;
