-- What runs, how often and in which order.
\pset format unaligned
create table t (a int primary key, b int);
create table u (a int);
create table v (a int);
with one as (insert into u values (1)), two as (insert into u values (2)) insert into u values (3);
table u;
create function tell() returns trigger language plpgsql as $$
begin raise notice '% % % %', tg_table_name, tg_level, tg_op, new; return null; end $$;
select format('create trigger %1$s_tell after insert or delete on %2$s for each %1$s execute function tell()', level, name)
from unnest('{row,statement}'::text[]) level, unnest('{t,u,v}'::text[]) name order by 1 \gexec
with one as (insert into u values (1)), two as (insert into v values (2)) insert into t values (3);
with one as (insert into u values (1), (2) returning a) insert into v table one;
with one as (insert into u values (1)), two as (insert into v values (2)) insert into u values (3);
with one as (delete from u where false) delete from v where false;
drop function tell cascade;

create rule shown as on update to t do also select old.a, new.a;
create rule told as on delete to t do also notify changes;
update t set a = a + 1;
delete from t;
drop rule shown on t;

create sequence calls;
create function counted(int) returns setof int8 language sql as $$ select nextval('calls') from generate_series(1, $1) $$;
select * from (values (1), (3)) v(n), rows from (counted(2), counted(n)) with ordinality;
select g, n, ntile(n) over (partition by g order by n nulls first)
from (values (1, null), (1, 2), (1, 3), (1, 4), (2, null), (3, 2), (3, 2)) v(g, n);

-- System columns of a trigger's rows.
create function places() returns trigger language plpgsql as $$
begin
  raise notice '% %: % %, % %', tg_when, tg_op, old.tableoid::regclass, old.ctid, new.tableoid::regclass, new.ctid;
  if tg_when = 'AFTER' then
    raise notice '% %', new.xmin = pg_current_xact_id()::xid, (select b from p where ctid = new.ctid);
  end if;
  return coalesce(new, old);
end $$;
create table p (a int primary key, b int) partition by list (a);
create table p1 partition of p default;
create trigger early before update or delete on p for each row execute function places();
create constraint trigger late after insert or delete on p initially deferred for each row execute function places();
create trigger moved after update on p for each row when (old.ctid <> new.ctid and new.tableoid <> 0) execute function places();
create trigger refused before update on p for each row when (new.tableoid <> 0) execute function places();
select pg_get_triggerdef(oid) from pg_trigger where tgname = 'moved' order by 1;
insert into p values (1, 1);
update p set b = 2;
insert into p values (1, 1) on conflict (a) do update set b = 3;
delete from p;

-- ON CONFLICT with a parameter in its predicate.
create table seats (n int, state varchar);
create unique index on seats (n) where state = 'taken';
prepare book(varchar) as insert into seats values (1, 'taken') on conflict (n) where state = $1 do nothing returning n;
execute book('taken');
execute book('taken');
execute book('free');
