\pset format unaligned
-- A volatile default or condition of COPY sees the lines before its own.
create table invoice (number int, item text);
create function next_number() returns int language sql as 'select coalesce(max(number), 0) + 1 from invoice';
alter table invoice alter number set default next_number();
copy invoice (item) from stdin;
a
b
\.
copy invoice from stdin where number >= next_number();
6	c
5	d
\.
table invoice;
-- UPDATE OF a generated column fires when a BEFORE trigger may have changed what it is computed from.
create table item (id int, net int, gross int generated always as (net * 2) stored);
insert into item values (1, 1);
create function raise_price() returns trigger language plpgsql as 'begin new.net = new.net + 1; return new; end';
create function report() returns trigger language plpgsql as $$ begin raise notice '%', new; return null; end $$;
create trigger report after update of gross on item for each row execute function report();
update item set id = 2;
create trigger raise_price before update on item for each row execute function raise_price();
update item set id = 3;
-- A sorted cursor that locks through a view knows its current row.
create view late_invoice as select * from invoice where number > 1;
begin;
declare c cursor for select * from late_invoice order by number desc for update;
fetch c;
update invoice set item = 'e' where current of c returning *;
commit;
