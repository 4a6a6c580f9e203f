-- Type xml; where shapes meet.
\pset format unaligned
\pset tuples_only on
\set VERBOSITY sqlstate
create table notes (body xml);
insert into notes values ('<?xml version="1.0" encoding="UTF-8"?><a b="&lt;">é</a>'), ('text <b/>'), (xmlcomment('c')), (null);
insert into notes values ('<a>');
select body, body::text from notes;
select xmlagg(body) from notes;
select t, xml_is_well_formed_content(t), xml_is_well_formed_document(t) from unnest(array['', '<a/>', '<a/><b/>', '<a></b>', '</a>',
  '<a b=1/>', '<a b="" b=""/>', '<1/>', '<a>&x;</a>', '<a>&#0;</a>', 'a & b', '<a><![CDATA[<]]></a>', '<!-- a -- b -->',
  '<!DOCTYPE a [<!ENTITY x "y">]><a>&x;</a>', ' <?xml version="1.0"?><a/>', '<?go now?><a/>']) t;
set xmloption = document;
select 'text'::xml;
select lseg '(0,0),(4,4)' # lseg '(0,4),(4,0)', point '(7,8)' <-> box '(0,0),(4,4)', point '(0,2)' ## line '{1,-1,0}';
select u @> polygon '(0,0),(5,0),(5,1)', u @> polygon '(0,4),(5,4),(5,0)', u && polygon '(2,2),(3,2),(3,3)', u <-> point '(2,3)'
  from cast('(0,0),(5,0),(5,5),(4,5),(4,1),(1,1),(1,5),(0,5)' as polygon) u;
