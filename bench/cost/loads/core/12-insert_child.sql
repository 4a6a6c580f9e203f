\set c random(1, 2000)
insert into purchase(customer, total, note) values (:c, 9.99, 'new') returning id;
