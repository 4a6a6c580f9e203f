\set c random(1, 2000)
select c.name, c.profile, p.id, p.total, p.at from customer c join purchase p on p.customer = c.id where c.id = :c order by p.at desc limit 20;
