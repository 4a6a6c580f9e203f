\set i random(1, 19000)
begin;
update ticket set title = 'Edited', state = 'open', priority = 2, price = 12.50, updated = now() where id = :i;
commit;
