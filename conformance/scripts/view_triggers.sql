-- INSTEAD OF and statement triggers on views.
\set QUIET off
\pset format unaligned
create table people (id int, name text);
create view shouted as select id, upper(name) as name from people group by 1, 2;
create function instead() returns trigger language plpgsql as $$
begin
  raise notice '% % %: % to %', tg_when, tg_op, tg_level, old, new;
  if tg_level = 'STATEMENT' or new.id < 0 then return null; end if;
  delete from people where id = old.id;
  if tg_op = 'DELETE' then return old; end if;
  insert into people values (new.id, lower(new.name));
  new.name := upper(new.name);
  return new;
end $$;
create trigger each_row instead of insert or update or delete on shouted for each row execute function instead();
create trigger first before update on shouted execute function instead();
create trigger last after insert on shouted execute function instead();
alter view shouted alter name set default 'nobody';
insert into shouted values (1, 'Ann'), (-1, 'skipped'), (2, default) returning *;
update shouted s set name = s.name || v.more from (values (1, 'e')) v (id, more) where v.id = s.id returning s, v.more;
copy shouted from stdin;
3	Cy
\.
with gone as (delete from shouted where id = 2 returning name) select * from gone;
create view small with (security_barrier) as select * from shouted where id < 3 with check option;
update small set id = id + 1;
update small set id = id + 1;
select * from people order by id;
select is_updatable, is_trigger_updatable from information_schema.views where table_name = 'shouted';
drop trigger each_row on shouted;
delete from shouted;
