\set i random(1, 50000)
select id from person where email = email(:i);
