-- The columns of system views that are neither NULL nor zero in some row.
create function pg_temp.filled(view regclass) returns setof text language plpgsql as $$
begin
  return query execute format('select distinct %1$L || ''.'' || key from %1$s v, json_each_text(to_json(v)) where value not in (''0'', '''')', view);
end $$;
select pg_temp.filled(oid) from pg_class where relkind = 'v' and relnamespace = 11 and relname !~ '_sys_|_all_|timezone';
