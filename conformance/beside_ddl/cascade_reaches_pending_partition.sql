-- A partition keeps its foreign key when it is detached, so actions must reach it while the detach is pending.
-- PostgreSQL leaves orphans there: this output is not its own.
create table invoice (id int primary key);
create table line (invoice int references invoice on delete cascade on update cascade, month int) partition by list (month);
create table january partition of line for values in (1);
create table february partition of line for values in (2);
insert into invoice values (1), (2);
insert into line values (1, 2), (2, 2);
begin;
select from line where month = 1;
\! psql -Xq -c "set lock_timeout = 100" -c "alter table line detach partition february concurrently"
commit;
alter table line rename invoice to bill;
delete from invoice where id = 1;
update invoice set id = 3;
alter table line detach partition february finalize;
table february;
