-- Making XML, XPath, XMLTABLE, and tables as XML.
\pset format unaligned
\set VERBOSITY sqlstate
SELECT xmlelement(NAME a, xmlattributes(t AS b), t) FROM (VALUES (E'\r&#13;')) v (t);
CREATE TABLE shop AS SELECT xml '<shop xmlns:t="urn:tax" xml:lang="en-GB"><!--open--><item id="1" t:rate="7"><name>Tea &amp; milk</name><price>2.5</price></item><item id="2"><name> Rye  bread </name><price>4</price><?sale now?></item><item id="3"><name><![CDATA[<Jam>]]></name></item></shop>' AS doc;
SELECT path, xpath(path, doc, '{{x,urn:tax}}') FROM shop, unnest(ARRAY[
    '//item[price > 3]/@id', '//item[last()]/name', '//name/text()', '//@x:rate', '//item[1]', 'sum(//price) div 2',
    '//item[3]/preceding-sibling::*[1]/@id', '(//item[3]/preceding-sibling::*)[1]/@id', 'count(//price/ancestor::*)',
    '//item[2]/following::name', '//item[2]/preceding::price', '//comment() | //processing-instruction()', 'count(//node())',
    '//price != 4', 'not(//price = 4)', '//none = false()', 'normalize-space(//item[2]/name)', 'name(//@x:*)', '-7 mod 4',
    'substring("redoubt", 1.5, 2.6)', 'translate("abcd", "abc", "X")', 'round(-2.5)', 'number("x")', 'string(1 div 0)',
    'count(//*[lang("en")])', 'concat(substring-before("a-b", "-"), string-length("äö"))', '//item[not(price)][1]/@id'
]) AS path;
SELECT xpath('/a', 'one<a/>');
CREATE VIEW items AS SELECT t.* FROM shop, XMLTABLE(XMLNAMESPACES('urn:tax' AS x), '//item' PASSING doc
    COLUMNS n FOR ORDINALITY, name text, price numeric(4,2) DEFAULT 0, rate int PATH '@x:rate', node xml PATH 'price') t;
TABLE items;
SELECT * FROM shop, XMLTABLE('//item' PASSING doc COLUMNS price text NOT NULL);
SELECT * FROM shop, XMLTABLE('/shop' PASSING doc COLUMNS item text);
CREATE VIEW offer AS SELECT xmlelement(NAME "an item", xmlattributes(name, rate), xmlforest(price, date '2020-02-03' AS day),
    xmlpi(NAME go, 'on'), ARRAY[n], '\x01ff'::bytea) AS x FROM items;
\sv offer
SELECT xmlserialize(DOCUMENT xmlroot(x, VERSION '1.0', STANDALONE YES) AS text), xmlconcat(x, x) IS DOCUMENT,
    xmlexists('//@rate' PASSING x) FROM offer;
SELECT query_to_xml('SELECT name, rate FROM items', true, false, '');
SELECT table_to_xmlschema('shop', false, true, 'urn:shop');
