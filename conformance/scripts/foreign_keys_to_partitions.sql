-- Foreign keys that refer to partitioned tables.
create table calls (id int primary key, note text) partition by range (id);
create table calls_0 partition of calls for values from (0) to (10);
create table calls_1 partition of calls for values from (10) to (30) partition by range (id);
create table calls_1a (note text, id int not null);
alter table calls_1 attach partition calls_1a for values from (10) to (20);
insert into calls values (1), (2), (11);
create table ratings (call bigint references calls on update cascade on delete cascade);
create table calls_1b partition of calls_1 for values from (20) to (30);
select conname, confrelid::regclass, conindid::regclass, confkey, conislocal from pg_constraint where contype = 'f' order by 1;
\d ratings
\d calls_1a
insert into ratings values (1), (2), (11);
insert into ratings values (3);
insert into ratings values (99);
update calls set id = 21 where id = 1;
update calls_1 set id = 22 where id = 11;
delete from calls_0;
select * from ratings order by 1;
truncate calls_1b;
drop table calls_1b;
alter table calls detach partition calls_1;
alter table calls detach partition calls_0;
insert into calls_0 values (5);
insert into ratings values (5);
alter table calls attach partition calls_0 for values from (0) to (10);
insert into ratings values (5);
alter table ratings drop constraint ratings_call_fkey1;
alter table ratings alter constraint ratings_call_fkey1 deferrable;
alter table ratings alter call type int;
delete from calls_0;
select * from ratings order by 1;
drop table ratings;

-- From a partitioned table, deferred.
create table notes (call int) partition by list (call);
create table notes_rest partition of notes default;
insert into notes values (21), (7);
alter table notes add constraint about foreign key (call) references calls;
delete from notes where call = 7;
alter table notes add constraint about foreign key (call) references calls;
update calls set id = 1 where id = 21;
alter table notes alter constraint about deferrable;
begin; set constraints about deferred; delete from calls where id = 21; insert into notes values (7); insert into calls values (7), (21); commit;
alter table notes detach partition notes_rest;
delete from calls where id = 7;
alter table notes attach partition notes_rest default;
select conrelid::regclass, count(*) from pg_constraint where contype = 'f' group by 1 order by 2;
delete from calls where id = 7;
create table inner_only (call int references calls_1);
update calls set id = 2 where id = 22;
truncate calls cascade;
select count(*) from notes;
drop table calls cascade;
select count(*) from pg_trigger;

-- As pg_dump writes it.
create table dumped (id numeric not null) partition by list (id);
create table dumped_1 partition of dumped default;
alter table only dumped add primary key (id);
create table user_of (id numeric references dumped on update cascade);
alter table only dumped_1 add primary key (id);
alter index dumped_pkey attach partition dumped_1_pkey;
create table user_of (id numeric references dumped on update cascade);
insert into dumped values (1.0); insert into user_of values (1.0);
update dumped set id = 1.00;
select * from user_of;

-- To itself.
create table tree (id int primary key, up int references tree) partition by hash (id);
create table tree_0 partition of tree for values with (modulus 2, remainder 0);
create table tree_1 partition of tree for values with (modulus 2, remainder 1);
insert into tree values (1, null), (2, 1), (3, 2);
\set VERBOSITY sqlstate
insert into tree values (4, 5);
delete from tree where id = 2;
delete from tree;
drop table tree;
