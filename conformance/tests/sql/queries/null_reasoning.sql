-- The planner against the evaluator. In FILTER a condition is only evaluated; in WHERE and ON it also reduces and reorders
-- outer joins, excludes partitions and child tables, and proves the predicates of indexes. The counts have to agree.
create table n (x int, y int, empty int[] default '{}');
insert into n select x, y from unnest('{1,2,NULL}'::int[]) x, unnest('{1,NULL}'::int[]) y;
create index on n (y) where x is not null;
create view left_joined as select b.x, a.y, a.empty from n a left join n b on a.y = b.x;
create view full_joined as select a.x, b.y, b.empty from n a full join n b on a.x = b.y;
create table listed (like n) partition by list (x);
create table listed_null partition of listed for values in (null);
create table listed_one partition of listed for values in (1);
create table listed_rest partition of listed default;
insert into listed table n;
create table ranged (like n) partition by range (x, y);
create table ranged_low partition of ranged for values from (minvalue, minvalue) to (2, 0);
create table ranged_rest partition of ranged default;
insert into ranged table n;
create table checked (like n);
create table checked_null (check (x is null)) inherits (checked);
create table checked_low (check (x < 2 and not y = 2)) inherits (checked);
insert into checked_null select * from n where x is null;
insert into checked_low select * from n where x is distinct from 2;
create table atom as select unnest(array[
  'x = 1', 'x <> y', 'x is null', 'x in (1, null)', 'x not in (1, y)', 'x = any (''{}'')', 'x <> all (''{}'')',
  'x = any (empty)', 'x = any (array[empty])', 'x > all (array[y])', '1 = any (array[x, y])', 'x is distinct from 1',
  '(x, y) < (2, 1)', '(x, y) is null', 'nullif(1, x) = 1', 'greatest(x::text, ''1'') = ''1''', 'concat(x) = ''''',
  'x || empty = empty', 'x in (select 1 where false)']) as condition;
create table wrapper as select unnest(array[
  '%s', 'not (%s)', '(%s) is true', '(%s) is false', '(%s) is not null', '(%s)::int = 0', '(%s) and x is null',
  '(%s) or y = 1']) as form;
create function agrees(source text, condition text) returns bool language plpgsql as $$
declare result bool;
begin
  execute format('select (select count(*) from %1$s where %2$s) = (select count(*) filter (where %2$s) from %1$s)',
    source, condition) into result;
  return result;
end $$;
create table conditions as
  select distinct format(a.form, format(b.form, condition)) as condition from atom, wrapper a, wrapper b;
set enable_seqscan = off;
select source, count(*), min(condition) filter (where not agrees(source, condition)) as wrong
from unnest('{n,left_joined,full_joined,listed,ranged,checked}'::text[]) source, conditions group by 1 order by 1;
