\set i random(1, 19000)
begin;
set local statement_timeout = '5s';
select title, state from ticket where id = :i;
commit;
