redoubt start -D data
sql 'CREATE TABLE orders (id int PRIMARY KEY); INSERT INTO orders VALUES (2), (1);
     CREATE TABLE order_lines (order_id int REFERENCES orders, quantity int); INSERT INTO order_lines VALUES (1, 1)'
example 'REPACK (CONCURRENTLY)'
expect 1 'SELECT id FROM orders LIMIT 1'
example 'ALTER TABLE CONCURRENTLY'
expect bigint 'SELECT pg_typeof(order_id) FROM order_lines'
example pg_stat_progress_repack
