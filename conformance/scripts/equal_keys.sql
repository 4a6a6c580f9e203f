-- Values that are equal have equal keys and hashes, however they were made, and the hashes are PostgreSQL's.
\pset format unaligned
\pset tuples_only on
set timezone = 'UTC';
create table spellings (type regtype, ways text[]);
insert into spellings select type::regtype, string_to_array(ways, ' ; ') from (values
  ('bool', $$'yes' ; 1 = 1 ; 7$$),
  ('"char"', $$'a' ; 97 ; 'abc'::text$$),
  ('int2', $$'-7' ; -7.2$$), ('int4', $$'-7' ; -7.2::float8$$), ('int8', $$'-5000000000' ; -5e9$$),
  ('oid', $$'4294967295' ; -1$$), ('xid', $$'7' ; '7'::xid8$$), ('xid8', $$'5000000000'$$), ('cid', $$'7'$$),
  ('tid', $$'(70000,3)'$$), ('pg_lsn', $$'1/A' ; '1/0'::pg_lsn + 10$$), ('money', $$'1.50' ; 1.499$$),
  ('float4', $$'0' ; '-0'$$), ('float4', $$'NaN' ; 'inf'::float4 - 'inf'$$), ('float4', $$1.1 ; 1.1::float8$$),
  ('float8', $$'0' ; '-0'$$), ('float8', $$'NaN' ; -'NaN'::float8$$), ('float8', $$'-inf'$$),
  ('numeric', $$10000 ; 1e4 ; 10000.00000 ; 9999.5 + 0.5 ; 1e8 / 1e4$$), ('numeric', $$0 ; -0.00 ; round(-0.1)$$),
  ('numeric', $$'NaN'$$), ('numeric', $$'-inf'$$), ('numeric', $$-0.00001 ; -1e-5::float8$$),
  ('text', $$'äb' ; 'äb  '::bpchar$$), ('text', $$''$$), ('name', $$repeat('n', 63) ; repeat('n', 70)$$),
  ('bpchar', $$'a' ; 'a  ' ; 'a'::char(9)$$), ('bytea', $$'\x0061' ; '\000a'$$),
  ('bit', $$'1' ; ~ B'0' ; 3$$), ('varbit', $$'010' ; ~ B'101' ; B'101' >> 1 ; B'01011'::bit(3) ; substring(B'10101' from 2 for 3)$$),
  ('date', $$'2020-02-29' ; timestamp '2020-02-29 23:00'$$), ('date', $$'-infinity'$$),
  ('time', $$'01:00' ; time '23:00' + '2 h'$$), ('timetz', $$'01:00+02' ; timetz '23:00+02' + interval '2 h'$$),
  ('timestamp', $$'1970-01-01' ; 'epoch'$$), ('timestamptz', $$'epoch' ; '1970-01-01 02:00+02'$$),
  ('interval', $$'1 month' ; '30 days' ; '720 hours' ; '2 months -30 days'$$), ('interval', $$'-170000000 years'$$),
  ('uuid', $$md5('') ; upper(md5(''))$$), ('macaddr', $$'08:00:2b:01:02:03' ; '08:00:2b:ff:fe:01:02:03'::macaddr8$$),
  ('macaddr8', $$'08:00:2b:01:02:03' ; '08:00:2b:ff:fe:01:02:03'$$),
  ('inet', $$'10.0.0.0/8' ; '10/8'::cidr ; network('10.1.1.1/8') ; ~ '245.255.255.255/8'::inet$$), ('inet', $$'::1' ; '::'::inet + 1$$),
  ('aclitem', $$'=r/postgres' ; makeaclitem(0, 10, 'select', false)$$),
  ('jsonb', $$'{"a": 1, "b": [true, null, {}]}' ; '{"b": [true, null, {}], "a": 0, "a": 1.00}'$$),
  ('jsonb', $$'{}' ; '{"a": 1}'::jsonb - 'a'$$), ('jsonb', $$'[]' ; '[1]'::jsonb - 0$$), ('jsonb', $$'[[], [[]], false]'$$),
  ('jsonb', $$'"a"' ; '["a"]'::jsonb -> 0$$), ('jsonb', $$'null'$$), ('jsonb', $$'false'$$), ('jsonb', $$'0' ; '-0.0'$$),
  ('tsvector', $$'a b' ; 'b a a' ; strip('a:1 b:2')$$), ('tsquery', $$'a & b' ; 'a'::tsquery && 'b'$$),
  ('oidvector', $$'23 25' ; array[23, 25] ; array['int4'::regtype, 'text'::regtype]$$), ('oidvector', $$''$$),
  ('int2vector', $$'1 2'$$), ('int4[]', $$'{1,2}' ; array[1, 2] ; ('{0,1,2}'::int[])[2:]$$),
  ('int4[]', $$'{}' ; array_remove('{1}', 1) ; ('{1}'::int[])[2:] ; array_fill(1, '{0}')$$), ('text[]', $$'{{a,NULL},{b,c}}'$$),
  ('int4range', $$'[1,3)' ; '(0,2]'$$), ('int4range', $$'empty' ; '[1,1)'$$), ('numrange', $$'[1,)' ; '[1.0,]'$$),
  ('int4multirange', $$'{[1,5),[7,8)}' ; '{[7,7],[1,2],[3,4]}'$$), ('int4multirange', $$'{}' ; '{empty}'$$)
) given (type, ways);
-- No type with an operator class is left out. An enum is hashed by its OID, and the rest stand for other types.
select distinct opcintype::regtype::text from pg_opclass where opcmethod in (403, 405)
  and opcintype not in (select type from spellings) order by 1;

-- Says how many values each index, and grouping, takes for equal; then a digest of the seeded hashes.
create function compare(ways text[], with_hashes bool) returns text language plpgsql set enable_seqscan = off as $$
declare method text; way text; n int; counts int[]; answer text = '';
begin
  execute 'create table v (k) as values (' || array_to_string(ways, '), (') || ')';
  foreach method in array '{btree,hash}'::text[] loop
    begin
      execute format('create index i on v using %s (k)', method);
      counts = '{}';
      foreach way in array ways loop
        execute 'select count(*) from v where k = ' || way into n;
        counts = counts || n;
      end loop;
      drop index i;
      answer = concat_ws(' ', answer, method, counts, (select count(*) from (select from v group by k) g));
      if method = 'hash' and with_hashes then
        answer = concat_ws(' ', answer, (select string_agg(distinct left(md5(concat_ws(' ', hash_record(row(k)), hash_record_extended(row(k), 0),
          hash_record_extended(row(k), 1), hash_record_extended(row(k), -8816678312871386365))), 8), ' ') from v));
      end if;
    exception when undefined_object or undefined_function then
    end;
  end loop;
  drop table v;
  return answer;
end $$;
-- Each value by itself and in an array; then as a domain, also in a row and in an array.
create function nested(type regtype, ways text[]) returns setof text language plpgsql as $$
declare form text; is_last bool; name text = format_type(type, -1);
begin
  execute format('create domain d as %s; create type r as (f d)', name);
  foreach form in array array['(%s)::%s', 'array[(%s)::%s]', '(%s)::%s::d', 'row((%s)::%s)::r', 'array[(%s)::%s::d]'] loop
    -- PostgreSQL cannot hash a nested domain over a range. One over oidvector has the hash of an array here.
    is_last = form like '%::d' and name ~ 'range|oidvector';
    return next compare(array(select format(form, way, name) from unnest(ways) way), not is_last);
    exit when is_last or type in ('xid', 'cid', 'aclitem', 'money', 'bit', 'varbit', 'tsvector', 'tsquery');
  end loop;
  drop type r;
  drop domain d;
end $$;
select format('select %L, array_to_string(array(select nested(%1$L, %L)), '';'')', type, ways) from spellings
\set ECHO none
\gexec
-- Every seeded hash function, called by its name.
select format('select %L, %1$s((%s)::%s, 8816678312871386365)', proname, ways[1], format_type(type, -1))
from pg_proc join spellings on type = proargtypes[0] where proname ~ 'hash.*extended' order by 1 \gexec
\set ECHO all

select count(*) from pg_proc where proname = 'upper' and proargtypes = array['text'::regtype]::oidvector;
create table shapes (args oidvector primary key);
insert into shapes values ('23 25');
insert into shapes values (array[23, 25]::oidvector);
select array_dims(array[23, 25]::oidvector), array_dims(array[1, 2]::int2vector), array[1, 2]::int2vector = '1 2'::int2vector;
create domain signature as oidvector;
create type overload as (args signature);
create table spelled as select (row(k)::overload) as r, array[k] as a
from (values ('23 25'::signature), (array[23, 25]::oidvector::signature)) v (k);
create unique index on spelled (r);
create unique index on spelled (a);
create index on spelled (r);
create index on spelled (a);
set enable_seqscan = off;
select count(*) from spelled where r = row(array[23, 25]::oidvector)::overload;
select count(*) from spelled where a = array[array[23, 25]::oidvector::signature] and a @> array['23 25'::signature];
reset enable_seqscan;
select count(distinct r), count(distinct a) from spelled;
select count(*) from (table spelled union table spelled) u;
select count(*) from spelled natural join spelled s;
set enable_hashjoin = off;
select count(*) from spelled natural full join spelled s;
reset enable_hashjoin;
create domain places as int2vector;
create domain numbers as int2[];
select r::text::overload, a::text::signature[], row('1 2'::places, '{1,2}'::numbers) from spelled;
select format_type('bpchar'::regtype, -2);
create table bin (k jsonb) partition by hash (k);
create table bin_0 partition of bin for values with (modulus 2, remainder 0);
create table bin_1 partition of bin for values with (modulus 2, remainder 1);
insert into bin select jsonb_build_object('n', g) from generate_series(1, 12) g;
select tableoid::regclass, string_agg(k ->> 'n', ' ' order by k) from bin group by 1 order by 1;
