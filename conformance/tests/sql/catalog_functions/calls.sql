-- The table `calls`: each function that SQL can call, with sample values, with NULLs, and over each object.
create temp table samples (type oid primary key, value text);
insert into samples select t.oid, format('%L::%s', value, t.oid::regtype)
from (values
  ('1', '{bool,char,name,int2,int4,int8,float4,float8,numeric,money,oid,xid,xid8,cid,text,varchar,bpchar,bytea,bit,varbit,cstring,
          int2vector,oidvector,tsvector,tsquery,refcursor,void,regproc,regprocedure,regoper,regoperator,regtype,regrole,regnamespace,
          regcollation}'),
  ('2001-02-03 04:05:06', '{date,time,timetz,timestamp,timestamptz}'), ('1 ms', '{interval}'), ('{"1": [1]}', '{json,jsonb}'),
  ('$', '{jsonpath}'), ('<a/>', '{xml}'), ('(1,2)', '{point,tid}'), ('((0,0),(2,3))', '{lseg,line,box,path,polygon}'),
  ('<(0,0),3>', '{circle}'), ('192.0.2.0/24', '{inet,cidr}'), ('01:02:03:04:05:06', '{macaddr,macaddr8}'), ('0/1', '{pg_lsn}'),
  (md5(''), '{uuid}'), ('3:5:', '{pg_snapshot,txid_snapshot}'), ('simple', '{regconfig,regdictionary}'), ('plain', '{regclass}'),
  ('=r/postgres', '{aclitem}'), ('{=r/postgres}', '{_aclitem}'), ('{1}', '{_text,_cstring,_int2,_int4,_oid,_char,_float4}'),
  ('{1,1}', '{_int8,_interval}'), ('{1,1,1}', '{_float8}'), ('empty', '{int4range,int8range,numrange,daterange,tsrange,tstzrange}')
) v(value, types) join pg_type t on typname = any (types::name[]);
insert into samples select t.oid, value
from (values
  ('1', '{any,anyelement,anynonarray,anycompatible,anycompatiblenonarray}'), ('array[1]', '{anyarray,anycompatiblearray}'),
  ('int4range(1, 3)', '{anyrange,anycompatiblerange}'), ('int4multirange(int4range(1, 3))', '{anymultirange,anycompatiblemultirange}'),
  ('''calm''::mood', '{anyenum}'), ('''(1,a)''::pair', '{record}'), ('''1''', '{unknown}'),
  ('(select adbin from pg_attrdef order by oid limit 1)', '{pg_node_tree}'),
  ('(select stxdmcv from pg_statistic_ext_data limit 1)', '{pg_mcv_list}'),
  ('(select stxdndistinct from pg_statistic_ext_data limit 1)', '{pg_ndistinct}'),
  ('(select stxddependencies from pg_statistic_ext_data limit 1)', '{pg_dependencies}')
) v(value, types) join pg_type t on typname = any (types::name[]);

create temp table objects (class oid, oid oid);
do $$ declare c regclass; begin
  for c in select attrelid from pg_attribute join pg_class c on c.oid = attrelid where attname = 'oid' and relkind = 'r' and relnamespace = 11 loop
    execute format('insert into objects (select tableoid, oid from %1$s o where oid >= 16384
      and not exists (select from pg_depend where objid = o.oid and deptype = ''e'')) union (select tableoid, oid from %1$s order by oid limit 1)', c);
  end loop;
end $$;
insert into objects values (1259, 1259), (1259, 1260), (1259, 'pg_tables'::regclass);
update objects set class = 'pg_largeobject'::regclass where class = 'pg_largeobject_metadata'::regclass;

create temp table arguments as
select p.oid, place, type, coalesce(value, 'null::' || type::regtype) as value
from pg_proc p, unnest(proargtypes::oid[]) with ordinality a(declared, place),
  lateral (select case when place = pronargs and provariadic <> 0 then provariadic else declared end as type) t left join samples using (type);

create temp table forms as
select p.oid, proname, proisstrict, provolatile, format('select %s.%I(%%s)', pronamespace::regnamespace, proname)
  || case when prokind = 'w' then ' over ()' else '' end as form
from pg_proc p left join pg_aggregate on aggfnoid = p.oid
where p.oid < 16384 and 'internal'::regtype <> all (proargtypes::oid[]) and coalesce(aggkind, 'n') = 'n' and proname <> 'pg_sleep';

create temp table calls as
select proname, format(form, string_agg(value, ', ' order by place)) as sql
from forms left join arguments using (oid) group by oid, proname, form
union all
select proname, format(form, string_agg(case when a.place = n.place then format('case when false then %s end', a.value) else a.value end, ', ' order by a.place))
from forms join arguments a using (oid) join arguments n using (oid) where not proisstrict group by oid, proname, form, n.place
union all
select proname, format('select %s(%s) within group (order by %s)', proname, string_agg(value, ',') filter (where place <= aggnumdirectargs),
  max(value) filter (where place = pronargs))
from pg_proc p join pg_aggregate on aggfnoid = p.oid join arguments using (oid) where aggkind <> 'n' group by p.oid, proname
union all values ('pg_sleep', 'select pg_sleep(0)');

-- Over objects: `o` is a row of `objects`.
insert into calls
select proname, format(form, string_agg(case
    when a.place = n.place then 'o.oid::' || a.type::regtype
    when proname ~ '_object' then case a.place when 1 then 'o.class' else '0' end
    when proname ~ 'has_.*(privilege|role)' and a.type = 'text'::regtype then quote_literal(case
      when proname ~ 'table_|column|sequence' then 'select' when proname ~ 'function' then 'execute'
      when proname ~ 'database|tablespace' then 'create' else 'usage' end)
    when proname ~ 'has_property' and a.type = 'text'::regtype then '''orderable'''
    when a.type = 'name'::regtype then 'current_user'
    else a.value end, ', ' order by a.place))
from forms join arguments a using (oid)
  join (select oid, max(place) as place from arguments where type::regtype::text ~ '^(oid|reg.*)$' group by oid) n using (oid)
where provolatile <> 'i' and proname !~ '^(lo_|binary_upgrade|pg_stat_get_db)|_in$' group by oid, proname, form;

-- Over the catalogs' columns.
insert into calls
select 'pg_get_expr', format('select pg_get_expr(%s, %s, %s) from %s', tree, relation, pretty, catalog)
from (values ('adbin', 'adrelid', 'pg_attrdef'), ('conbin', 'conrelid', 'pg_constraint'), ('indexprs', 'indrelid', 'pg_index'),
  ('indpred', 'indrelid', 'pg_index'), ('relpartbound', 'oid', 'pg_class'), ('relpartbound', '0', 'pg_class'),
  ('partexprs', 'partrelid', 'pg_partitioned_table'), ('polqual', 'polrelid', 'pg_policy'), ('polwithcheck', 'polrelid', 'pg_policy'),
  ('proargdefaults', '0', 'pg_proc'), ('prosqlbody', '0', 'pg_proc'), ('prqual', 'prrelid', 'pg_publication_rel'),
  ('stxexprs', 'stxrelid', 'pg_statistic_ext'), ('typdefaultbin', '0', 'pg_type'), ('tgqual', 'tgrelid', 'pg_trigger'),
  ('ev_qual', 'ev_class', 'pg_rewrite'), ('ev_action', 'ev_class', 'pg_rewrite')) v(tree, relation, catalog), unnest('{true,false}'::text[]) pretty
union all
select 'aclexplode', format('select aclexplode(%I) from %s', attname, attrelid::regclass) from pg_attribute where atttypid = 'aclitem[]'::regtype
union all
select relname, format('select length(t::text), length(to_json(t)::text) from %s t limit 50', oid::regclass) from pg_class
where oid < 16384 and relkind in ('r', 'v');

-- What a call answers: its rows or its error. Its effects are rolled back.
create function pg_temp.answer(sql text, out state text, out said text) language plpgsql as $$
declare r record;
begin
  for r in execute sql loop said := concat(said, r); end loop;
  raise sqlstate 'ZZ000';
exception when sqlstate 'ZZ000' then null; when others then state := sqlstate; said := sqlerrm;
end $$;

-- One error must not hide what the other objects answer.
create function pg_temp.answers(sql text) returns table (state text, said text) language plpgsql as $$
declare whole record := pg_temp.answer(sql || case when sql ~ 'o\.oid' then ' from objects o' else '' end);
begin
  if whole.state is null or sql !~ 'o\.oid' then
    return query select whole.state, whole.said;
  else
    return query select a.* from (select class, min(o.oid) as oid from objects o left join pg_class c using (oid) group by class, relkind, relam) o,
      pg_temp.answer(replace(replace(sql, 'o.oid', oid::text), 'o.class', class::text)) a;
  end if;
end $$;
