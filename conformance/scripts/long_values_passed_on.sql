-- An UPDATE does not fetch long values that nothing reads. Whatever does read one gets it, and it outlives the old version.
\pset format unaligned
create function noise(seed int) returns text language sql immutable
  return (select string_agg(md5((seed * n)::text), '') from generate_series(1, 400) n);
create table files (id int, hits int check (hits < 50), note text, body text not null, checked text check (length(checked) > hits),
                    measured text, size int generated always as (length(measured) + hits) stored, indexed text) partition by list (id);
create table first partition of files for values in (1);
create table second (indexed text, gone text, body text not null, id int, hits int constraint files_hits_check check (hits < 50), note text,
                     checked text, measured text, size int generated always as (length(measured) + hits) stored,
                     constraint files_check check (length(checked) > hits));
alter table second drop gone;
alter table files attach partition second default;
create index on files (md5(indexed), hits);
insert into files (id, hits, body, checked, measured, indexed) select n, 0, noise(n), noise(3), noise(4), noise(5) from generate_series(1, 2) n;
create view sums as select id, hits, size, md5(files::text) from files order by id;
update files set hits = hits + 1;
update files set hits = hits + 1 returning md5(body);
update files set hits = hits + 1 returning md5(files::text);
update first set note = noise(6);
update second set note = left(noise(7), 3900);
update files set hits = 50 where id = 2;
begin;
update files set hits = hits + 1;
update files set body = '';
rollback;
vacuum files;
table sums;
update files set id = 3 where id = 1;
create role long_values_user;
grant all on files to long_values_user;
alter table files enable row level security;
create policy long on files using (true) with check (length(body) > 100);
set role long_values_user;
update files set hits = 9;
reset role;
create function show() returns trigger language plpgsql as $$begin raise notice '%', md5(new.body); return new; end$$;
create trigger show after update on files for each row execute function show();
update files set hits = 10;
vacuum files;
table sums;
drop owned by long_values_user;
drop role long_values_user;
