\pset format unaligned
\set SHOW_CONTEXT never
-- A stored generated column is computed again only if one of its inputs is assigned.
create function tax(numeric) returns numeric language sql immutable as 'select $1 * 0.19';
create table invoice (id int primary key, net numeric, tax numeric generated always as (tax(net)) stored, paid bool,
  twice int generated always as (id * 2) stored) partition by range (id);
create table invoice_low partition of invoice for values from (0) to (100);
create table invoice_high partition of invoice default;
insert into invoice (id, net) select i, 100 from generate_series(1, 8) i;
create or replace function tax(numeric) returns numeric language sql immutable as 'select $1 * 0.21';
update invoice set paid = true where id = 1;
update invoice set net = net where id = 2;
update invoice set tax = default where id = 3;
insert into invoice (id) values (4) on conflict (id) do update set paid = true;
insert into invoice (id) values (5) on conflict (id) do update set net = 200;
merge into invoice using (values (6)) v (id) on v.id = invoice.id when matched then update set paid = true;
update invoice set id = 17 where id = 7;
update invoice set id = 108 where id = 8;
table invoice order by id;
alter table invoice alter tax type numeric(6, 1);
table invoice order by id;
alter table invoice alter tax type bool;
-- A BEFORE trigger may change any input.
create function pass() returns trigger language plpgsql as 'begin return new; end';
create trigger pass before update on invoice for each row execute function pass();
update invoice set paid = false where id = 1 returning *;
-- A STABLE trigger function sees the table as it was when its statement began, and changes nothing.
create table item (id int);
create function count_items() returns trigger language plpgsql stable as $$
begin raise notice '%: %', tg_name, (select count(*) from item); return new; end $$;
create trigger before_row before insert on item for each row execute function count_items();
create trigger after_row after insert or delete on item for each row execute function count_items();
create trigger after_statement after insert or delete or truncate on item execute function count_items();
insert into item values (1), (2);
create constraint trigger at_commit after insert on item initially deferred for each row execute function count_items();
begin;
create table unrelated ();
insert into item values (3);
insert into item values (4);
commit;
copy item from stdin;
5
6
\.
do $$ begin delete from item where id = 1; delete from item where id = 2; end $$;
truncate item;
create or replace function count_items() returns trigger language plpgsql stable as $$
begin insert into unrelated default values; return new; end $$;
insert into item values (1);
-- A partition that a running loop may still read cannot be emptied or dropped. One that was pruned can.
create table log (k int, v int) partition by list (k);
create table log_1 partition of log for values in (1);
create table log_2 partition of log for values in (2);
create table log_3 partition of log for values in (3);
insert into log select k, v from generate_series(1, 3) k, generate_series(1, 500) v;
create function outcome(command text) returns text language plpgsql as $$
begin execute command; raise 'accepted'; exception when others then return sqlstate; end $$;
create function by_subquery(command text) returns text language plpgsql as $$
declare r record; begin for r in select * from log where k <= (select 2) loop return outcome(command); end loop; end $$;
create function by_parameter(command text, most int default 2) returns text language plpgsql set plan_cache_mode = force_generic_plan as $$
declare r record; begin for r in select * from log where k <= most loop return outcome(command); end loop; end $$;
create function by_stable_value(command text) returns text language plpgsql as $$
declare r record; begin for r in select * from log where k <= length(current_user) - 6 loop return outcome(command); end loop; end $$;
select command, by_subquery(command), by_parameter(command), by_stable_value(command)
from unnest('{truncate log_1, truncate log_2, drop table log_2, truncate log_3, drop table log_3}'::text[]) command;
-- Nor can a table that ALTER TABLE is rewriting.
create function at_third(n int, command text) returns int language plpgsql as $$
begin if n = 3 then execute command; end if; return n; end $$;
create schema s;
create table s.t as select generate_series(1, 5) as a;
select command, outcome(format('alter table s.t alter a type bigint using at_third(a, %L)', command)),
  outcome(format('alter table s.t add b int default at_third(3 + (random() * 0)::int, %L)', command))
from unnest('{truncate s.t, drop table s.t, alter table s.t add c int, create index on s.t (a)}'::text[]) command;
