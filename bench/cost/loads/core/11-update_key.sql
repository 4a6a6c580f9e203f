\set i random(1, 49900)
update doc set k = k + 1 where id = :i;
