\set i random(1, 49900)
select c from doc where id = :i;
