-- start: --postgres-version 18
create table t (a int primary key, b int);
insert into t values (1, 1), (2, 1), (3, 2);
create function plan_of(options text, query text) returns jsonb language plpgsql as $$
declare plan json; begin execute format('explain (format json, %s) %s', options, query) into plan; return plan -> 0; end $$;
explain (generic_plan, costs off) select * from t where a = $1 and b > $2;
explain (generic_plan, analyze) select $1;
explain (serialize) select 1;
explain (analyze, serialize wrong) select 1;
explain (analyze, serialize, costs off, timing off, summary off, buffers off) select i from generate_series(1, 1000) i;
select plan_of('analyze, serialize binary, timing off, buffers off', 'select i::int8 from generate_series(1, 1000) i') -> 'Serialization';
select plan_of('memory', 'table t') @@ '$.Planning."Memory Allocated" > 0';
select plan_of('analyze', 'table t') -> 'Plan' ? 'Shared Hit Blocks';
explain (analyze, costs off, timing off, summary off, buffers off) select (select b from t i where i.a = o.a + 1) from t o;
explain (costs off) select * from t where b = (select 1) or b not in (select a from t) or b > all (select t.a);
explain (costs off) select sum(a) over w, rank() over (order by b) from t
window w as (partition by b order by a rows between 1 preceding and current row);
explain (costs off) select * from (select row_number() over (order by b) as n from t) s where n < 3;
set enable_seqscan = off;
explain (costs off) select * from t where b = 1;
select plan_of('costs', 'table t') @@ '$.Plan.Disabled == true && $.Plan."Total Cost" < 1000';
