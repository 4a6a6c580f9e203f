-- transactions: 100
\set t random(1, 400)
select count(*) from ticket where tenant = :t and is_public;
