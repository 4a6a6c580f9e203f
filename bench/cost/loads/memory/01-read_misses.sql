-- transactions: 12000
\set i random(1, 1000000)
select balance from account where id = :i;
