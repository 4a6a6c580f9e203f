\set i random(1, 49900)
update doc set pad = 'changed ' || :i::int where id = :i;
