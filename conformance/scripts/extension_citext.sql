-- citext wherever values are compared.
\pset format unaligned
\pset tuples_only on
\pset null (null)
create extension citext;
create domain address as citext check (value ~ '^[a-zä]*$');
create table users (name citext primary key, mail address, tags citext[]);
insert into users values ('Ann', 'ANN', '{Red}'), ('bob', 'Ärger', '{RED,blue}'), ('Ärger', 'ann', null), ('Cy', '', '{}');
insert into users values ('äRGER');
insert into users values ('ANN') on conflict (name) do update set name = excluded.name returning *;
select name, name = 'ann', name::text = 'ann', name = 'ann'::text, name < 'C', name in ('BOB', 'cy'), tags @> '{red}', name || '!', length(name) from users order by name;
select string_agg(name, ',' order by name::text), min(name), max(name), count(distinct mail), count(distinct mail::text) from users;
select name from users order by name using ~>~;
select lower(mail), count(*) from users group by mail order by mail;
select 'a'::citext, 'A'::citext from users group by 1, 2;
select count(*) from (select name from users intersect select mail from users) s;
select name, count(*) over (partition by mail), (select mail::text) from users order by 1;
set enable_nestloop = off;
select a.name, b.name from users a join users b on a.name = b.mail order by 1, 2;
set enable_hashjoin = off;
select a.name, b.name from users a join users b on a.name = b.mail order by 1, 2;
reset all;
create index on users using hash (mail);
analyze users;
set enable_seqscan = off;
select name from users where name = 'BOB';
select name from users where name = any ('{ann,CY}') order by 1;
select name from users where name like 'B%';
select name from users where mail = 'aNN' order by 1;
select name from users where name = 'ann' and name::text = 'ANN';
reset all;
create table posts (author citext references users on update cascade, title text);
insert into posts values ('BOB', 'Hello'), ('cy', 'HELLO');
insert into posts values ('dan');
update users set name = 'Bob' where name = 'bob';
delete from users where name = 'CY';
create table exact (k text primary key);
create table loose (k citext references exact, mail address references users);
insert into exact values ('K'), ('k');
insert into loose values ('K', 'cY');
delete from exact where k = 'k';
delete from exact;
insert into loose values ('k');
create table many as select (array['x', 'X'])[i % 2 + 1]::citext k from generate_series(1, 2000) i;
analyze many;
select t, count(*) from many, lateral (select k::text t from users limit 1) s group by 1 order by 1;
select count(*) from many where exists (select from exact where exact.k || many.k = 'KX');
select count(*) from (select k, count(*) over (partition by k) n from many) s where k::text = 'X' and n = 2000;
create unique index on posts (title);
\set VERBOSITY terse
alter table posts alter title type citext;
\set VERBOSITY default
drop index posts_title_idx;
alter table posts alter title type citext;
select * from posts where title = 'hello' order by 1;
alter table posts alter title type varchar(9), add extra citext default 'New';
select to_json(posts), to_jsonb(author), format('%s %L', author, extra) from posts where title = 'Hello';
select * from json_populate_record(null::users, '{"name": "Jo", "tags": ["A"]}');
create table parts (k citext) partition by list (k);
create table parts_a partition of parts for values in ('a');
create table parts_other partition of parts default partition by hash (k);
create table parts_0 partition of parts_other for values with (modulus 2, remainder 0);
create table parts_1 partition of parts_other for values with (modulus 2, remainder 1);
insert into parts values ('A'), ('B'), ('b'), ('C'), ('D');
select tableoid::regclass, k from parts where k in ('a', 'b', 'c', 'd') order by k::text;
-- Stored expressions keep the operators that their syntax does not name.
create view implied as select name, nullif(name, 'bob') n, name is distinct from 'cy' d, case name when 'ann' then 1 end c,
  name between 'b' and 'd' b, (name, 1) = ('cy', 1) r, (name, 1) < ('b', 1) l, name in (select mail from users) i, greatest(name, 'b') g from users;
select * from implied order by 1;
create view joined as select count(*) from users join (select mail::citext as name from users) m using (name);
select * from joined;
create function noted() returns trigger language plpgsql as $$ declare t text := new.mail; begin raise notice '%', t; return new; end $$;
create trigger changed before update on users for each row when (old.mail is distinct from new.mail) execute function noted();
update users set mail = 'Ann' where name <= 'bob';
select regexp_match(t, 'B(.)'), regexp_replace(t, 'a', '-', 'g'), regexp_replace(t, 'a', '-', 'c'), regexp_split_to_array(t, 'B'), strpos(t, 'C'),
  replace(t, 'A.', '_'), split_part(t, 'B', 2), split_part(t, 'B', 9), translate(t, 'aB', 'xy'), t !~ 'ABC', t not like 'a%' from (values ('Abca.B'::citext)) v(t);
select regexp_matches('aA'::citext, 'a', 'g'), regexp_split_to_table('1x2X3'::citext, 'x');
select true::citext, 'a '::char(3)::citext, '1.2.3.4'::inet::citext, 12::citext::int, 'Long'::citext::varchar(2), '{A}'::text[]::citext[], citext_hash('Ab'), citext_hash_extended('Ab', 1);
create table long as select repeat('Ab', 50000)::citext t;
select length(t), left(t, 3), t = repeat('aB', 50000)::citext from long;
