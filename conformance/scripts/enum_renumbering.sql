-- Labels that crowd at one place of an enum whose values are in rows, indexes, bounds and definitions.
\pset format unaligned
create type stage as enum ('a', 'm', 'z');
create table jobs (s stage primary key default 'm' check (s <= 'z'), path stage[] unique);
create table parted (s stage) partition by range (s);
create table early partition of parted for values from (minvalue) to ('m');
create table late partition of parted default;
create view before_m as select s from jobs where s < 'm';
prepare after_m as select count(*) from jobs where s > 'm';
insert into jobs values ('a', '{a}'), ('z', '{z}');
execute after_m;
do $$ begin
  for n in 10..69 loop
    execute format('alter type stage add value %L before %L', 'b' || n, 'm');
    execute format('alter type stage add value %L after %L', 'n' || 99 - n, 'm');
    commit;
    insert into jobs select s, array[s] from unnest(array['b' || n, 'n' || 99 - n]::stage[]) s;
  end loop;
end $$;
begin;
do $$ begin for n in 10..39 loop execute format('alter type stage add value %L after %L', 'gone' || n, 'b50'); end loop; end $$;
rollback;
alter type stage add value 'b505' after 'b50';
alter type stage add value 'zz';
alter type stage add value '0' before 'a';
insert into jobs values (default, '{m}'), ('b505', '{b505}'), ('0', '{0}');
insert into jobs values ('z');
insert into jobs values ('zz');
select count(distinct enumsortorder), max(enumsortorder), array_agg(enumlabel order by enumsortorder) = array_agg(enumlabel order by enumlabel)
  from pg_enum where enumtypid = 'stage'::regtype;
select count(*) from jobs a, jobs b where (a.s < b.s) <> (a.s::text collate "C" < b.s::text);
select enum_range('b68'::stage, 'n31'), (select count(*) from before_m);
execute after_m;
insert into parted select s from jobs;
select tableoid::regclass, min(s), max(s) from parted group by 1 order by 2;
set enable_seqscan = off;
select s from jobs where s between 'b49' and 'b51' order by s;
select path from jobs where path >= '{b69}' order by path limit 4;
drop view before_m;
drop table jobs, parted;
drop type stage;
select count(*) from pg_seclabel where classoid = 'pg_enum'::regclass;
