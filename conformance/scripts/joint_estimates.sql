create function estimate(condition text) returns int language plpgsql as $$
declare
    plan json;
begin
    execute 'explain (format json) select from trips where ' || condition into plan;
    return plan #>> '{0,Plan,Plan Rows}';
end $$;
-- Half of the trips are at a few places, and each of the others has its own.
create table trips as
select place as origin, place as destination, array[i % 10, 10] as lines
from generate_series(1, 2000) i, lateral (select case when i <= 1000 then i % 20 else i end) p (place);
create statistics trips_ends (mcv) on origin, destination from trips;
analyze trips;
-- Rows that meet both sides of an OR count once.
select estimate('origin = 3 or destination = 3'), estimate('origin = 3 or destination = 4');
select estimate('3 = any (lines)'), estimate('10 = any (lines)'), estimate('3 <> all (lines)'), estimate('11 = any (lines)');
