redoubt start -D data -c archive_mode=on
redoubt ctl backup create -D data
sql 'CREATE USER support; CREATE TABLE orders (id int PRIMARY KEY, customer int, total int);
     INSERT INTO orders VALUES (1, 7, 10), (2, 7, 20), (3, 8, 30)'
moment=$(sql 'SELECT now()')
sql 'DELETE FROM orders WHERE id = 1; UPDATE orders SET total = 0 WHERE id = 3'
example 'WHERE customer = 7' "now() - interval '1 hour'" "'$moment'"
printed '1|7|10'
example 'IS DISTINCT FROM' '2027-01-05 14:30+01' "$moment"
printed '3|30|0'
example 'ON CONFLICT' '2027-01-05 14:30+01' "$moment"
expect 3 'SELECT count(*) FROM orders'
sql 'DROP TABLE orders'
example 'CREATE TABLE orders AS' '2027-01-05 14:30+01' "$moment"
expect 60 'SELECT sum(total) FROM orders'
sql 'DROP TABLE orders'
example pg_dump '2027-01-05 14:30+01' "$moment" shop postgres
expect orders_pkey "SELECT conname FROM pg_constraint WHERE conrelid = 'orders'::regclass"
example 'GRANT pg_read_past'
sql 'GRANT SELECT ON orders TO support'
moment=$(sql 'SELECT now()')
sql 'TRUNCATE orders'
example 'support@' '5 minutes ago' "$moment" shop postgres
printed 30
