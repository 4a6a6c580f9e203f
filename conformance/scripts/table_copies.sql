-- Tables made of other tables, their rows as their parents', and what old dumps and migrations say.
\pset format unaligned
create or replace procedural language plpgsql;
alter procedural language plpgsql owner to postgres;
drop language plpgsql;
create table parent (id serial primary key, word varchar(5), small smallint);
comment on index parent_pkey is 'key';
create table child (extra int, like parent including all, foreign key (extra) references child);
alter table child inherit parent;
select obj_description('child_pkey'::regclass);
insert into child (word) values ('one');
create view as_parents as select n, c::parent from generate_series(1, 2) n left join child c on id = n;
select * from as_parents order by n;
-- A value that does not fit costs no number, however often the statement has come.
insert into parent (small) values (40000);
insert into parent (small) values (40001);
insert into parent (small) values (1) returning id;
create table words (word varchar(5));
insert into words values ('hello');
alter table words alter word type varchar(9);
select relfilenode = oid from pg_class where relname = 'words';
alter table words alter word type varchar(4);
-- An upsert needs INSERT on the columns that it inserts and UPDATE on those that it updates.
create role writer;
grant select, insert (id, word), update (small) on parent to writer;
set role writer;
insert into parent (id, word) values (2, 'x') on conflict (id) do update set small = 2 returning *;
insert into parent (id, word) values (2, 'x') on conflict (id) do update set word = 'y';
reset role;
drop owned by writer;
drop role writer;
-- A new index of a partitioned table adopts a partition's unfinished one.
CREATE TABLE adopting (a int) PARTITION BY LIST (a);
CREATE TABLE adopting_1 PARTITION OF adopting DEFAULT PARTITION BY LIST (a);
CREATE TABLE adopting_11 PARTITION OF adopting_1 DEFAULT;
CREATE INDEX ON ONLY adopting_1 (a);
CREATE INDEX ON adopting (a);
SELECT relid FROM pg_partition_tree('adopting_a_idx');
