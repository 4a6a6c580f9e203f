-- UPDATE keeps the columns that it does not read, and they are there for whatever needs the whole row.
\pset format unaligned
create type pair as (a int, b text);
create table owners (name text primary key);
insert into owners values ('ann'), ('bob');
create table items (id int primary key, gone text, n int check (n < 100), note text not null, tags text[], body jsonb, none text,
                    price numeric, at timestamp, p pair, owner text references owners, code varchar(5));
insert into items select g, 'gone', g, repeat('note ', 20) || g, array['t' || g, null], jsonb_build_object('k', g), null,
                         g / 3.0, '2026-01-01'::timestamp + g * interval '1 day', (g, 'p')::pair, 'ann', 'c' || g from generate_series(1, 3) g;
alter table items drop gone, add later text default 'missing', add empty int;
update items set n = n + 1;
update items set none = 'set', owner = 'bob' where id = 2 returning body, later;
select * from items order by id;
-- Messages show the whole row.
update items set n = 100 where id = 1;
update items set note = null where id = 2;
update items set owner = 'nobody' where id = 3;
create view small as select * from items where n < 10 with check option;
update small set n = 50 where id = 3;
drop view small;
-- The stored values are older than their types.
set timezone = 'UTC';
alter table items alter at type timestamptz, alter code type text;
alter type pair add attribute c int;
update items set n = n + 1;
alter table items add twice int generated always as (n * 2) stored, add size int generated always as (length(note)) stored;
create index on items ((body->>'k'), n) where tags[1] <> 't2';
update items set n = n + 1;
set enable_seqscan = off;
select * from items where body->>'k' = '3' and tags[1] <> 't2';
reset enable_seqscan;
-- A row grows until other columns are TOASTed, and the same row is changed twice in one statement.
update items set none = (select string_agg(md5(g::text), '') from generate_series(1, 300) g) where id = 1;
with first as (update items set n = 1 where id < 3 returning id) update items set n = 2 from owners where id > 1 and id not in (table first);
update items set none = length(none) where id = 1;
select * from items order by id;
-- A row moves to a partition with other column numbers.
create table parts (k int, note text, body jsonb, tags int[]) partition by list (k);
create table part1 partition of parts for values in (1);
create table part2 (tags int[], body jsonb, k int, note text);
alter table parts attach partition part2 for values in (2);
insert into parts select 1, repeat('word ', 30) || g, to_jsonb(g), array[g] from generate_series(1, 2) g;
update parts set body = body || '0' returning tags;
update parts set k = 2;
select tableoid::regclass, * from parts order by body;
update part2 set k = 3;
update parts set k = 1 returning tags;
create function show() returns trigger language plpgsql as $$ begin raise notice '%', new; return new; end $$;
create trigger show before insert on part2 for each row execute function show();
update parts set k = 2 where tags = '{1}';
drop table items, owners, parts;
drop type pair;
drop function show;
