-- Languages, and users' dictionaries and configurations.
\pset format unaligned
\pset tuples_only on
select c, to_tsvector(c::regconfig, t) from (values
  ('english', 'They added universities'), ('german', 'Die Häuser wurden gerechnet'), ('french', 'les époux et la laïcité'),
  ('spanish', 'la evaluacion de canciones'), ('russian', 'и подъём книгами running'), ('swedish', 'och femtiotalet bilarna'),
  ('dutch', 'de mogelijkheden'), ('finnish', 'ja taloissa'), ('italian', 'il divano'), ('catalan', 'cantaven'),
  ('romanian', 'delicateţe'), ('hindi', 'लड़कियों'), ('greek', 'Ανθρώπων'), ('indonesian', 'membacakan')) v (c, t);
select length(to_tsvector('greek', 'αντίθετε'));
create text search dictionary stops (template = simple, stopwords = german, accept = false);
create text search dictionary stems (template = pg_catalog.snowball, language = 'english');
select ts_lexize('stops', 'Und'), ts_lexize('stops', 'cats') is null, ts_lexize('stems', 'Having');
create text search dictionary bad (template = simple, colour = red);
create text search dictionary bad (template = snowball);
create text search dictionary bad (template = snowball, language = latin);
create text search dictionary bad (language = english);
create text search configuration mine (copy = english);
create text search configuration mine (parser = default);
create text search configuration bare (parser = default);
alter text search configuration bare add mapping for uint, uint with simple;
\set sample 'the cats und 9 lives'
select to_tsvector('mine', :'sample'), to_tsvector('bare', :'sample');
alter text search configuration mine alter mapping for asciiword with stops, stems;
alter text search configuration mine drop mapping if exists for uint, tag;
alter text search configuration mine drop mapping for uint;
alter text search configuration mine add mapping for noun with simple;
select to_tsvector('mine', :'sample');
begin;
alter text search dictionary stops (stopwords, accept = 1);
select dictinitoption, to_tsvector('mine', :'sample') from pg_ts_dict where dictname = 'stops';
rollback;
select to_tsvector('mine', :'sample');
drop text search dictionary stems;
alter text search configuration mine alter mapping replace stems with english_stem;
drop text search dictionary stems;
drop text search dictionary if exists stems;
-- What names a configuration follows it.
create table notes (body text, words tsvector generated always as (to_tsvector('mine', body)) stored);
create schema search;
alter text search configuration mine rename to ours;
alter text search configuration ours set schema search;
alter schema search rename to finder;
insert into notes values (:'sample') returning words;
drop text search configuration finder.ours;
set default_text_search_config = 'finder.ours';
select plainto_tsquery(:'sample');
\dF+ bare
create role editor;
alter text search configuration bare owner to editor;
set role editor;
alter text search dictionary stops (accept = true);
drop text search configuration english;
alter text search configuration bare drop mapping for uint;
reset role;
drop role editor;
drop owned by editor;
drop role editor;
drop text search dictionary stops cascade;
