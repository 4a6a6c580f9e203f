-- hstore.
\pset format unaligned
\pset tuples_only on
\pset null (null)
create extension hstore;
select t::hstore from unnest(array['', ' bb => 1 , a=>NULL,c=>"NULL",', 'a=>1,a=>2', '"a \"b"=>"\\", ""=>""', 'a\ b=>c=>d', 'ä,=>,x']) t;
select 'a'::hstore;
select 'a=>1 b'::hstore;
select 'a= >1'::hstore;
select '=>1'::hstore;
select 'a=>"1'::hstore;
create table t (id int, h hstore);
insert into t values (1, 'a=>1, bb=>t, c=>NULL, d=>01, e=>1.5e3'), (2, ''), (3, null), (4, 'a=>1'), (5, 'a1=>""'), (6, 'a1=>NULL'), (7, 'a=>1');
select h -> 'a', h['bb'], h -> '{{a,x},{NULL,bb}}'::text[], h ? 'c', defined(h, 'c'), h ?| '{x,a}', h ?& '{a,c,NULL}', h @> 'c=>NULL', h <@ 'a=>1,z=>2' from t where id < 5;
select h - 'a'::text, h - '{a,d,e}'::text[], h - 'a=>2,bb=>t'::hstore, h || 'a=>9', slice(h, '{c,x}') from t where id < 3;
select akeys(h), avals(h), %% h, %# h, hstore_send(h) from t where id < 3;
select h::json, h::jsonb, hstore_to_json_loose(h), hstore_to_jsonb_loose(h) from t where id < 3;
select to_json(t), to_jsonb(h), json_build_object('h', array[h]), jsonb_build_array(h) from t where id = 4;
select skeys(h), svals(h), (each(h)).* from t where id = 1;
select key, count(value) from t, each(h) group by 1 order by 1;
select h, count(*) from t group by h order by h;
update t set h['x'] = id, h['a'] = null where id in (3, 4) returning h;
update t set h[null] = '';
select h['a']['b'] from t;
select hstore('a', null), hstore(null, 'a'), hstore(array['a', 'b'], null), hstore(array['a'], array['1']), array['a', '1']::hstore, hstore('{{a,1},{b,2}}'::text[]);
select hstore(array['a']);
select hstore(array[null, 'a']);
select hstore(array['a'], array['1', '2']);
select hstore(t), hstore(t.*) - 'h'::text, hstore(row(1, true)), hstore(null::t), t #= 'id=>9, other=>1' from t where id = 7;
select * from populate_record(null::t, 'id=>3');
select populate_record(null::t, 'id=>x');
create function audit() returns trigger language plpgsql as $$ begin raise notice '%', hstore(new) - hstore(old); return new #= 'h=>NULL'; end $$;
create trigger audit before update on t for each row execute function audit();
update t set id = 8 where id = 7 returning *;
do $$ declare h hstore; begin h['a'] := 1; h[2] := null; raise notice '% %', h, h['a']; end $$;
copy t to stdout;
