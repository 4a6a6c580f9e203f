\set i random(1, 2000)
select quote(:i, 5);
