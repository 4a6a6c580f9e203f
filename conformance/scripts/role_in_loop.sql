-- A loop's body changes the role while its query still calls a function, as in Supabase's realtime.apply_rls.
\set VERBOSITY sqlstate
create role loop_subscriber;
create schema feed;
create table feed.filters as select 2 as divisor;
grant select on feed.filters to loop_subscriber;
create function passes(n int) returns bool stable language sql as 'select bool_and(n % divisor = 0) from feed.filters';
create function visit() returns int language plpgsql as $$
declare
    id int;
    visited int := 0;
begin
    for id in select n from generate_series(1, 200) n where passes(n) loop
        perform set_config('role', 'loop_subscriber', true), set_config('request.claims', id::text, true);
        visited := visited + 1;
    end loop;
    return visited;
end $$;
select visit();
-- The role has gained nothing for its own statements.
select set_config('role', 'loop_subscriber', true), set_config('request.claims', '198', true), passes(n) from generate_series(1, 2) n;
set role loop_subscriber;
select passes(2);
reset role;
-- Privileges on tables are checked at every call.
revoke select on feed.filters from loop_subscriber;
select visit();
drop role loop_subscriber;
