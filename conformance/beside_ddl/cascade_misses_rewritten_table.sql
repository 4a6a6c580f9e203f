-- A cascade reaches the rows of a table that was rewritten while the DELETE ran.
create table customer (id int primary key);
create table invoice (id int primary key, customer int references customer on delete cascade);
create table line (invoice int references invoice on delete cascade, amount int);
insert into customer values (1), (2);
insert into invoice values (1, 1), (2, 2);
insert into line values (1, 10), (2, 20);
\! psql -Xq -c "alter table line alter amount type bigint; select tick(); call await(null, 1)" >/dev/null 2>&1 &
call await(1);
delete from customer where id = 1;
select * from line order by 1;
-- The same with VACUUM FULL, which ends while the DELETE waits for a row.
begin;
select id from customer for update;
\! psql -Xq -c "delete from customer" -c "select tick()" >/dev/null 2>&1 &
call await(null, 1);
\! psql -Xq -c "vacuum full line"
commit;
call await(2);
select * from line order by 1;
