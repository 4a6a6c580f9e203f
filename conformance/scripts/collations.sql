-- Collations by ICU: in comparisons, sorts, groups, joins, indexes, partitions and routines.
\pset format unaligned
\pset tuples_only on
create collation blind (provider = icu, locale = 'und-u-ks-level1', deterministic = false);
create collation counting (provider = icu, locale = 'en@colNumeric=yes');
create collation phonebook (provider = icu, locale = 'de-u-co-phonebk');
create collation if not exists counting from "de-x-icu";
create collation wrong (locale = 'C', deterministic = false);
create collation wrong (provider = icu);
create table words (id serial, c text, de text collate "de-x-icu", sv varchar collate "sv-x-icu", b text collate blind);
insert into words (c, de, sv, b) select w, w, w, w from unnest('{Zug,Öl,ol,OL,Ofen,apfel,Äpfel,Bär,a10,a9,"",NULL}'::text[]) w;
select array_agg(c order by c), array_agg(de order by de), array_agg(sv order by sv desc) from words;
select array_agg(c order by c collate counting), array_agg(c order by c collate phonebook) from words;
select max(c), max(de), max(sv), max(de::char(6)), max(array[de]), count(distinct b), count(distinct de) from words;
select greatest(de, 'p'), least(sv, 'p'), de < 'p', (sv, 1) < ('p', 2), de < any ('{p,q}') from words where id = 2;
select array(select de from words order by de using ~<~), array(select c from words order by row(de, id));
select array(select c from words order by case when id > 0 then c else de end);
select upper('straße' collate "de-x-icu"), lower('ISI' collate "tr-x-icu"), lower('ΟΔΟΣ' collate "el-x-icu");
-- Derivation.
select collation for (c || de), collation for (de || sv), collation for (de || sv collate "C") from words limit 1;
select de < sv from words;
select de || sv from words order by 1;
select de collate "C" < lower(sv collate counting) from words;
select de from words union select sv from words;
create table mixed as select de || sv from words;
-- Strings that are equal and not the same, under each way to group and to join.
create unique index on words (c);
prepare equal as select
  (select array_agg(n order by n) from (select count(*) n from words group by b) s),
  (select count(*) from (select c from words union select b from words) s),
  (select count(*) from (select b from words except select 'öL') s),
  (select count(*) from (select distinct row(b), array[b] from words) s),
  (select count(*) from words x join words y on x.b = y.c),
  (select count(*) from words x left join words y on x.b = y.c),
  (select count(*) from words x join words y on x.de = y.c),
  (select count(*) from words where b in (select c from words)),
  (select count(*) from words where b not in (select c from words where id = 3)),
  (select count(*) from words where b in ('1', '2', '3', '4', '5', '6', '7', '8', 'A9', 'A10')),
  (select max(n) from (select count(*) over (partition by b) n from words) s);
execute equal;
set enable_hashjoin = off; set enable_hashagg = off; set enable_nestloop = off; discard plans;
execute equal;
set enable_mergejoin = off; reset enable_nestloop; discard plans;
execute equal;
reset all;
select b like 'o%' from words;
-- Indexes.
create index by_de on words (de);
create index by_sv on words (c collate "sv-x-icu" desc);
create index on words using hash (b);
create index on words using brin (sv);
create index on words (b text_pattern_ops);
vacuum words;
set enable_seqscan = off;
select array(select c from words where sv > 'p' order by id), array(select c from words where b = 'oL' order by id);
set enable_bitmapscan = off; set enable_sort = off;
explain (costs off) select de from words where de > 'b' order by de;
select array(select de from words where de > 'b' and de > 'Ä' and de <= 'Öl' order by de);
select array(select c from words where c > 'b' collate "sv-x-icu" order by c collate "sv-x-icu");
select (select count(*) from words where de like 'O%'), (select count(*) from words where de > 'b' collate "C");
select max(de) from words;
select max(de collate "C") from words;
create type pair as (word text collate "de-x-icu", n int);
create table pairs as select (c, id)::pair p from words;
select array(select (p).n from pairs where p > '(b,0)'::pair order by p);
create index on pairs (p);
select array(select (p).n from pairs where p > '(b,0)'::pair order by p);
reset all;
create table users (name text collate blind primary key);
create table posts (author text collate "C" references users on delete cascade);
insert into users values ('Zoë');
insert into users values ('zoe');
insert into users values ('ZOE') on conflict (name) do update set name = excluded.name returning *;
insert into posts values ('zoé');
delete from users;
select count(*) from posts;
-- Partitions.
create table shelf (word text collate "de-x-icu") partition by range (word);
create table front partition of shelf for values from (minvalue) to ('m');
create table back partition of shelf for values from ('m') to ('ZZ');
insert into shelf select c from words where c is not null;
select count(*) from front;
select count(*) from shelf where word > 'Ä';
select count(*) from shelf where word < 'a' collate "C";
-- Routines take the collation of their call.
create function before(text, text) returns bool language sql as 'select $1 < $2';
create function after(a text, b text) returns bool language plpgsql as 'declare c text = a; begin return c > b; end';
select before(de, 'p'), before(sv, 'p'), after(de, 'p'), after(sv, 'p') from words where id = 2;
-- The object.
create view numbered as select max(c collate counting) from words where c ~ '\d';
alter collation counting rename to natural_order;
table numbered;
alter collation natural_order refresh version;
drop collation natural_order;
drop collation natural_order cascade;
drop collation if exists natural_order;
-- A database's own.
create database swedish template template0 locale_provider icu icu_locale 'sv';
\c swedish
create table words (w text primary key);
insert into words values ('Öl'), ('Zug'), ('apfel'), ('Ofen');
select array_agg(w order by w), array_agg(w order by w collate "C"), min(w), count(*) filter (where w < 'P') from words;
select count(*) from information_schema.columns where table_name = 'words';
