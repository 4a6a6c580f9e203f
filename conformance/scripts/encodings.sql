-- Names and aliases.
select n, pg_encoding_to_char(pg_char_to_encoding(n))
from unnest(array[$$'utf-8'$$, 'Unicode', 'iso-8859-15', 'windows-1250', 'Shift_JIS', 'alt', 'koi8', 'nosuch']) n;
set client_encoding = 'nosuch';
set client_encoding = ' Latin 2 ';
select pg_client_encoding();
reset client_encoding;
-- Every code of the encodings with one byte a character, and every 13th of the others: there and back.
create function both_ways(code int, encoding name) returns text language plpgsql as $$
declare
    c text;
begin
    c = convert_from(decode(to_hex(code), 'hex'), encoding);
    return c || convert_to(c, encoding)::text;
exception when others then
    return sqlstate;
end $$;
select e, md5(string_agg(both_ways(code, e), ',' order by code))
from generate_series(8, 34) n, pg_encoding_to_char(n) e, generate_series(128, 255) code group by e order by e;
select e, md5(string_agg(both_ways(code, e), ',' order by code))
from unnest('{EUC_CN,EUC_JP,EUC_KR,GBK,SJIS,UHC}'::name[]) e, generate_series(33088, 65535, 13) code
group by e order by e;
select convert('\xa4', 'latin9', 'utf8'), convert_to('№〜', 'sjis'), convert_from('\x8fb0a1', 'euc_jp');
select convert_to('€', 'latin1');
select convert_to('a', 'nosuch');
-- COPY: these bytes are UTF-8, and are taken for something else.
create table t (a text);
copy t from stdin (format csv, encoding 'win1252');
é€
\.
table t;
copy t to stdout (encoding 'win1252');
copy t to stdout (encoding 'latin1');
copy t from stdin (encoding 'win1252');
good
Á
\.
-- Codes of two, three and four bytes in the larger character sets.
select e, md5(string_agg(both_ways(code, e), ',' order by code))
from unnest('{BIG5,GB18030,EUC_JIS_2004,SHIFT_JIS_2004}'::name[]) e, generate_series(33088, 65535, 29) code
group by e order by e;
select md5(convert_to(s, 'gb18030')), convert_from(convert_to(s, 'gb18030'), 'gb18030') = s
from (select string_agg(chr(c), '' order by c) from generate_series(128, 1114111, 97) c where c not between 55296 and 57343) t (s);
select convert_from('\xe3329a36', 'gb18030');
-- One code for two characters, and the second plane.
select e, b, length(b, e), convert_from(b, e) = s, convert(b, e, 'euc_jis_2004'), convert(b, e, 'shift_jis_2004')
from unnest('{EUC_JIS_2004,SHIFT_JIS_2004}'::name[]) e, cast(U&'\304B\309A\304B\+020089\FF71' as text) s, convert_to(s, e) b;
-- MULE_INTERNAL has no way to Unicode.
select e, m, convert_from(convert(m, 'mule_internal', e), e)
from (values ('latin1', 'é'), ('win1250', 'ś'), ('win866', 'я'), ('sjis', 'ｱ山'), ('euc_jp', '丂'), ('euc_cn', '山'), ('euc_kr', '산'),
    ('big5', '山乂碁')) v (e, s), convert(convert_to(s, e), e, 'mule_internal') m;
select convert('\x81e9', 'mule_internal', 'latin2');
select convert('\x8141', 'mule_internal', 'latin1');
select convert_to('é', 'mule_internal');
-- What becomes a backslash or a delimiter is escaped as one.
copy (select '5¥' as "¥", '¥n‾' as b) to stdout (encoding 'shift_jis_2004', header);
copy (select '5¥', 'a‾b') to stdout (encoding 'sjis', format csv, delimiter '~');
