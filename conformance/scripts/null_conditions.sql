-- NOT (x = ANY (empty array)) is true for a NULL x too: every count is 2.
create table post (id int, topic int);
create table topic (id int);
insert into post values (1, 7), (2, null);
insert into topic values (7);
select count(*) from post p left join topic t on t.id = p.topic where not (t.id = any ('{}'::int[]));
prepare without_muted(int[]) as select count(*) from post p left join topic t on t.id = p.topic where not (t.id = any ($1));
execute without_muted('{}');
create table parted (topic int) partition by list (topic);
create table parted_none partition of parted for values in (null);
create table parted_rest partition of parted default;
insert into parted values (7), (null);
select count(*) from parted where not (topic = any ('{}'::int[]));
create table muted as select '{}'::int[] as topics from generate_series(1, 3);
select count(*), count(topics) from post p left join topic t on t.id = p.topic left join muted on not (t.id = any (topics));
create index on post (id) where topic is not null;
set enable_seqscan = off;
select count(*) from post where not (topic = any ('{}'::int[]));
