-- Event triggers hear of the commands that a statement implies.
create function commands() returns event_trigger language plpgsql as $$
begin raise notice '%', array(select command_tag || ' ' || object_identity from pg_event_trigger_ddl_commands()); end $$;
create function drops() returns event_trigger language plpgsql as $$
begin raise notice '%', array(select object_identity || ' ' || normal from pg_event_trigger_dropped_objects()); end $$;
create event trigger commands on ddl_command_end execute function commands();
create event trigger drops on sql_drop execute function drops();
create schema shop
  create table item (id serial primary key, price int check (price > 0))
  create index on item (id)
  create table sale (n int generated always as identity, item int references item)
  create view sales as select item from sale;
alter table shop.item drop price;
alter table shop.sale alter n type bigint;
alter table shop.sale alter n set increment by 2;
alter table shop.sale alter n drop identity;
create operator class plain for type int using hash as operator 1 =;
