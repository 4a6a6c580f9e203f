-- A row that was made before a migration replaced its column gives its value or fails. NULL is not stored for it.
\pset format unaligned
create table t (id int, v int);
create function put(given json) returns void language plpgsql as $$
declare r t;
begin
  r := json_populate_record(null::t, given);
  insert into t (id, v) values (r.id, r.v);
exception when datatype_mismatch then null;
end $$;
select put('{"id": 1, "v": 10}');
\! psql -Xq -c "lock t; select tick(); call await(null, 1); alter table t add w int; update t set w = v; alter table t drop v; alter table t rename w to v" >/dev/null 2>&1 &
call await(1);
select put('{"id": 2, "v": 20}');
select count(*) from t where v is null;
