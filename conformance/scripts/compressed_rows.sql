-- Values that are compressed inside their rows read as any others.
\pset format unaligned
create extension amcheck;
create function phrase(n int) returns text language sql immutable return repeat(md5(n::text), 90);
create table letter (id int primary key, body text, n int, doc jsonb compression lz4) with (fillfactor = 80);
insert into letter select i, phrase(i % 7), i, case when i % 50 = 0 then jsonb_build_object('k', phrase(i)) end
  from generate_series(1, 200) i;
select pg_relation_size(oid) < 8 * 8192 as small, pg_relation_size(reltoastrelid) from pg_class where relname = 'letter';
select pg_column_compression(body), pg_column_compression(doc), doc ->> 'k' = phrase(50), md5(letter::text) from letter where id = 50;
select body, n from letter where id = 3 \gset
select :'body' = phrase(3), :n;
select left(body, 4), count(*), sum(n) from letter where n > 20 and body > '5' group by body order by 1;
set redoubt.executor = datafusion;
select left(body, 4), count(*), sum(n) from letter where n > 20 and body > '5' group by body order by 1;
reset redoubt.executor;
-- An update beside an indexed compressed value needs no index entry, and keeps the value's method.
create index letter_body on letter (body);
alter table letter alter body set compression lz4;
begin;
update letter set n = -n where id = 8 returning body = phrase(1);
select pg_stat_get_xact_tuples_hot_updated('letter'::regclass);
commit;
update letter set body = phrase(100) where id = 9;
update letter set body = 'short' where id = 10;
update letter set body = repeat(body, 5) where id = 11;
insert into letter values (12) on conflict (id) do update set n = length(letter.body);
delete from letter where id = 13 returning body = phrase(6);
create view few as select id, n, md5(body), pg_column_compression(body) from letter where id between 8 and 13 order by id;
table few;
set enable_seqscan = off;
select id from letter where body = phrase(100);
reset enable_seqscan;
select bt_index_check('letter_body', true), (select count(*) from verify_heapam('letter', check_toast => true));
-- Copies keep their method.
vacuum full letter;
table few;
create table copied as select id, body from letter where id in (8, 9);
insert into copied select id, body from letter where id = 11;
insert into copied select -id, body || '.' from letter where id = 9;
select id, pg_column_compression(body) from copied order by id;
update copied set body = phrase(100) where id = 8;
update copied set body = letter.body from letter where copied.id = 8 and letter.id = 9;
select pg_column_compression(body) from copied where id = 8;
-- MAIN is compressed and stays; EXTERNAL leaves as it is.
create table modes (stays text, leaves text);
alter table modes alter stays set storage main, alter leaves set storage external;
insert into modes values (repeat(phrase(1), 20), null);
select pg_relation_size(reltoastrelid) from pg_class where relname = 'modes';
update modes set leaves = phrase(2);
select pg_relation_size(reltoastrelid) from pg_class where relname = 'modes';
select pg_column_compression(stays), pg_column_compression(leaves), md5(stays || leaves) from modes;
-- Compressed values leave too when there are many.
select format('create table wide as select %s', string_agg(format('phrase(%s) c%1$s', i), ', ')) as sql from generate_series(1, 150) i \gset
:sql;
update wide set c1 = c150, c150 = c1;
vacuum wide;
select md5(wide::text) from wide;
