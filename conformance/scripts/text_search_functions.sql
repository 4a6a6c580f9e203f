-- Headlines, rewriting, statistics, JSON, and the built-in triggers.
\pset format unaligned
\pset tuples_only on
\set story 'The harbour pilot boards at dawn, when the tide is low. A <i>well-worn</i> chart lies on the table; 12 ships wait outside. By noon the tide has turned and the pilot brings the last ship in to harbour.'
select o, ts_headline(:'story', to_tsquery(q), o)
from unnest(array['pilot & tide', 'last <-> ship', 'worn | sh:* | ship', 'whale']) q,
  unnest(array['', 'MaxWords=5, MinWords=2', 'MaxFragments=2 MaxWords=6 MinWords=1 FragmentDelimiter=" | "',
    'HighlightAll=true, StartSel=[, StopSel=]']) o order by q, o;
select ts_headline('', 'x'), ts_headline('simple', 'a b', 'b');
select ts_headline('a', 'a', 'MinWords=40');
select ts_headline('a', 'a', 'Colour=red');
select ts_headline('a', 'a', 'MaxWords');
\set doc '{"title": "Ships wait", "n": [1.50, true, null, "the"], "by": {"name": "harbour pilots"}}'
select to_tsvector(:'doc'::json), to_tsvector('simple', :'doc'::jsonb);
select json_to_tsvector(:'doc', '"all"'), jsonb_to_tsvector('english', :'doc', '["key", "numeric"]');
select jsonb_to_tsvector(:'doc', '"keys"');
select ts_headline(:'doc'::json, 'ship'), ts_headline(:'doc'::jsonb, 'pilot', 'StartSel=*');
select 'fat cats' @@ 'cat', 'fat cats'::text @@ to_tsquery('dog');
select ts_rewrite('a & b & c & d', 'c & a', 'x | y'), ts_rewrite('a <-> b | !a', 'a', ''::text::tsquery), ts_rewrite('a <2> b', 'a <-> b', 'c');
select ts_rewrite('boat & red', $$values ('boat'::tsquery, 'boat | ship'::tsquery), ('ship', 'ship | ferry'), (null, 'x')$$);
select ts_rewrite('a', 'select 1');
select querytree('a & !b'), querytree('a | !b');
create table pages (title varchar(20), body text, lang regconfig, words tsvector, own tsvector);
create trigger a before insert or update on pages for each row
  execute function tsvector_update_trigger(words, 'pg_catalog.english', title, body);
create trigger b before insert or update on pages for each row execute function tsvector_update_trigger_column(own, lang, title);
insert into pages values ('Main_Page', 'Pages about pages', 'simple'), ('Seiten', null, 'german') returning words, own;
insert into pages values ('none');
update pages set words = 'kept' returning words;
update pages set body = body returning words;
create trigger z before update on pages for each row execute function suppress_redundant_updates_trigger();
update pages set title = 'Seiten' returning words;
select * from ts_stat('select words from pages') order by word;
select * from ts_stat($$select 'a:1A,2 b:3 c'::tsvector$$, 'ab');
select * from ts_stat('select 1');
select * from ts_stat('delete from pages');
create role reader;
set role reader;
\set VERBOSITY terse
select * from ts_stat('select words from pages');
reset role;
drop role reader;
-- Of the positions that a concatenation moves to the limit, the first keeps its weight.
SELECT 'a:16383 b:5'::tsvector || 'a:1A b:1,2A c:1C,2A'::tsvector, 'a:16380'::tsvector || 'a:1,3D,4A'::tsvector;
