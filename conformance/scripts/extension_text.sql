-- pg_trgm, unaccent and fuzzystrmatch.
\pset format unaligned
\pset tuples_only on
\pset null (null)
create extension pg_trgm;
create extension unaccent;
create extension fuzzystrmatch;
select show_trgm('A cat, a_Hat'), show_trgm('Größe 東京'), show_trgm(' - ');
select a % b, a <% b, b %> a, a <<% b, b %>> a, a <-> b, a <<-> b, a <->> b, a <<<-> b, a <->>> b from (values ('fort', 'old forts'), ('', ''), ('redout', 'Redoubt')) v(a, b);
select show_limit(), set_limit(0.9);
select 'redout' % 'redoubt', current_setting('pg_trgm.similarity_threshold');
set pg_trgm.word_similarity_threshold = 2;
create table texts as select i, translate(left(md5(i::text), 3 + i % 7), '0123456789abcdef', 'aaaabbbbcccÄä   ') a, translate(md5((-i)::text), '0123456789abcdef', 'aaaabbbbcccÄä   ') b,
  translate(left(md5(i::text), 2 + i % 9), '0123456789abcdef', case i % 3 when 0 then 'aeichhstgndwmbr ' when 1 then 'ouykpxzvqhgnclw2' else 'sschhttiaowmggeb' end) w from generate_series(1, 2000) i;
select md5(string_agg(similarity(a, b)::text, ' ' order by i)), md5(string_agg(word_similarity(a, b)::text, ' ' order by i)),
  md5(string_agg(strict_word_similarity(a, b)::text, ' ' order by i)) from texts;
select sum(levenshtein(a, b)), sum(levenshtein(b, a, 2, 3, 4)), sum(least(levenshtein_less_equal(a, w, 4), 5)), sum(difference('x' || a, 'x' || w)) from texts;
select md5(string_agg(soundex(w), ' ' order by i)), md5(string_agg(metaphone(w, 5), ' ' order by i)) from texts;
select w, soundex(w), metaphone(w, 10) from unnest('{Knight,Thompson,Ashcraft,school,"",laughed,Wright,thumb}'::text[]) w;
select w, dmetaphone(w), dmetaphone_alt(w) from unnest('{Javier,Schmidt,Filipowicz,"San Jacinto",cabrillo,"",Çelik,raj}'::text[]) w;
select md5(string_agg(dmetaphone(a || b || c) || '/' || dmetaphone_alt(a || b || c), ' ' order by i, j, k))
from string_to_array('a,e,i,o,u,y,ch,sch,cc,c,g,gh,gn,j,jose,ll,m,umb,ph,s,sh,sc,sz,t,th,w,wicz,x,z,d,van ,ier,r,h,ñ', ',') parts,
  unnest(parts) with ordinality x(a, i), unnest(parts) with ordinality y(b, j), unnest(parts) with ordinality z(c, k);
select levenshtein(repeat('a', 256), 'b');
select metaphone('a', 0);
select unaccent('Crème brûlée, Straße, Łódź, Œuvre ½ “ё” 東京'), unaccent('unaccent', U&'e\0301');
select ts_lexize('unaccent', 'Hôtel'), ts_lexize('unaccent', 'hotel');
create text search configuration plain (copy = english);
alter text search configuration plain alter mapping for word with unaccent, english_stem;
select to_tsvector('plain', 'Hôtels and cafés');
drop extension unaccent;
-- A crosstab with result columns of its own.
CREATE EXTENSION IF NOT EXISTS tablefunc;
CREATE FUNCTION own_crosstab(text, text, OUT name text, OUT x int, OUT y int) RETURNS SETOF record
AS '$libdir/tablefunc', 'crosstab_hash' LANGUAGE C STABLE STRICT;
SELECT * FROM own_crosstab($$VALUES ('a', 'x', 1), ('a', 'y', 2), ('b', 'y', 3)$$, $$VALUES ('x'), ('y')$$);
