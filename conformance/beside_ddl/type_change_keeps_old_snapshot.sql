-- Changes of type that rewrite nothing in PostgreSQL leave an older snapshot its rows.
create extension citext;
create type spot as (a int, b int);
create table mail (id int primary key, address citext, body text);
create table object (id int primary key, n int);
create table place (id int primary key, s spot);
insert into mail select i, 'A' || i, (select string_agg(md5(j::text), '') from generate_series(1, 500) j) from generate_series(1, 3) i;
insert into object values (1, 1), (2, null), (3, 3);
insert into place select i, row(i, i)::spot from generate_series(1, 3) i;
begin isolation level repeatable read;
select 'snapshot taken' as state;
\! psql -Xq -c "update mail set address = 'B' where id = 1; delete from object where id = 2; insert into place values (4); delete from place where id = 1"
\! psql -Xq -c "alter table mail alter address type text; alter table object alter n set not null; alter table object alter n type oid; alter type spot drop attribute a, add attribute c int"
select id, address, md5(body) from mail order by 1;
select * from object order by 1;
set local enable_seqscan = off;
select * from place order by 1;
commit;
select id, address, md5(body) from mail order by 1;
select * from object order by 1;
select * from place order by 1;
