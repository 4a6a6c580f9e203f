-- start: --postgres-version 18
\pset format unaligned
\pset tuples_only on
\pset null ~
-- The provider builtin.
create table words (simple text collate pg_c_utf8, fast text collate pg_unicode_fast);
insert into words select w, w from unnest(array['Straße ΟΔΟΣ', 'ǉubav ﬁn', '٣x+', 'İı', U&'\A7CB']) w;
create index on words (simple);
select upper(simple), initcap(simple), casefold(simple), simple ~ '\d', simple ~ '[[:punct:]]' from words order by simple;
select upper(fast), initcap(fast), casefold(fast), fast ~ '\d', fast ~ '[[:punct:]]' from words order by fast;
select 'a' < 'B' collate unicode, 'a' < 'B' collate ucs_basic, casefold('ÄB' collate "C");
select unicode_version(), unicode_assigned(U&'\A7CB'), unicode_assigned(U&'\0378'), normalize(U&'\+01CCD6', nfkc);
create collation own (provider = builtin, locale = 'C.UTF8');
select collprovider, collencoding, colllocale, collversion from pg_collation where collname = 'own';
create collation wrong (provider = builtin, locale = 'de_DE');
create collation wrong (provider = builtin, locale = 'C', rules = '&b < a');
-- Searches where different strings are equal.
create collation loose (provider = icu, locale = 'de@colStrength=primary', deterministic = false);
create table streets (name text collate loose unique);
insert into streets values ('Große Straße'), ('STRASSE 1'), (U&'Alle\0301e'), ('50%'), ('');
select pattern, array(select name from streets where name like pattern order by 1)
  from unnest(array['%strasse', 'straße%', '%ss%ss_', 'allee', '_lle_', '%\%', '%', '']) pattern;
select strpos(name, 'ss'), replace(name, 'e', '.'), split_part(name, 'ß', -1), string_to_array(name, 'SS', 'É')
  from streets order by name;
select string_to_table('1x2X3' collate loose, 'x');
select name ilike 'a' from streets;
-- A database's locale.
create database builtin_locale template template0 locale_provider builtin;
create database builtin_locale template template0 builtin_locale 'C';
create database builtin_locale template template0 locale_provider builtin builtin_locale 'PG_UNICODE_FAST';
\set home :DBNAME
\c builtin_locale
select upper('maß'), datlocale, datcollversion from pg_database where datname = current_database();
\c :home
drop database builtin_locale;
