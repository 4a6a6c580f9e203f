-- An expression's error has the same context when others have changed the catalogs since the one before it.
create function pause(steps int) returns int language plpgsql as 'begin perform tick(); call await(steps); return 0; end';
create function zero(steps int) returns int language plpgsql immutable as 'begin return pause(steps); end';
\! psql -Xq -c "call await(2)" -c "create table other ()" -c "select tick()" >/dev/null 2>&1 &
-- The first pause takes the locks, which would bring the catalogs up to date.
do $$ declare n int := 3; begin perform pause(1); n := zero(n); n := 1 / n; end $$;
