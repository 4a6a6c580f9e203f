-- A snapshot lists a transaction once, however many exception blocks it has written in; also after its commit.
create table loaded (n int);
create procedure load() language plpgsql as $$
begin
  for i in 1..200 loop begin insert into loaded values (i); exception when unique_violation then null; end; end loop;
end $$;
\! psql -Xq -c "insert into loaded values (-1); call load(); select tick(); call await(2)" -c "select tick()" >/dev/null 2>&1 &
call await(1);
insert into loaded values (0);
begin isolation level repeatable read;
call load();
select pg_current_snapshot() as running \gset
select tick();
call await(3);
select pg_current_snapshot() as committed \gset
commit;
select n, listed from loaded, unnest(array[:'running', :'committed']::pg_snapshot[]) with ordinality s (snapshot, listed), pg_snapshot_xip(snapshot) x
where x::xid = loaded.xmin order by 1, 2;
