-- A session that has used a row type does not wait for a lock under which the columns stay.
\pset format unaligned
create table staging (id int);
create table account as select 0 as balance;
create function try_load() returns text language plpgsql as $$
declare r staging;
begin
  lock staging nowait;
  return 'loaded';
exception when lock_not_available then return 'busy';
end $$;
select try_load(), id from json_populate_record(null::staging, '{"id": 1}');
begin;
update account set balance = balance + 1;
\! psql -Xq -c "truncate staging; select tick(); update account set balance = balance + 10" -c "select tick()" >/dev/null 2>&1 &
call await(1);
select try_load();
select id from json_populate_record(null::staging, '{"id": 2}');
commit;
call await(2);
table account;
