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
