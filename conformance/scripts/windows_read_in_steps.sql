-- Partitions are read in steps. Frames, peers and offsets that reach across a step give what the whole partition gives.
create table steps as select i, i / 400 as part, nullif(i / 37, 9) as peer, i % 90 - 45 as shift from generate_series(1, 1000) i;
create function digest(call text, definition text) returns text language plpgsql as $$
declare result text;
begin
  execute format('select md5(array_agg(v order by i)::text) from (select i, %s over (partition by part order by %s) v from steps) s',
                 call, definition) into result;
  return result;
end $$;
select call, digest(call, 'i') from unnest(array['row_number()', 'lead(i)', 'lead(i, 70)', 'lag(i, -70)', 'lag(i, shift)',
  'lead(i, shift * 2)', 'ntile(7)', 'percent_rank()', 'cume_dist()', 'last_value(i)']) call;
select frame, digest('sum(i)', frame) from unnest(array['peer', 'peer desc', 'i rows between 70 following and 80 following',
  'i rows between current row and unbounded following', 'peer groups between 1 preceding and 2 following exclude ties',
  'peer range between 2 following and 4 following', 'peer desc range between 3 preceding and 1 preceding']) frame;
select i from (select i, rank() over (partition by part order by i) from steps) s where rank < 3;
select i from (select i, rank() over (order by i) from steps) s where rank < 3;
