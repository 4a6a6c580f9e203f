redoubt start -D data -c shared_preload_libraries=pg_stat_statements,pg_cron
sql 'CREATE ROLE shop; CREATE ROLE loader; CREATE USER app'
sql 'CREATE DATABASE shop'
orders='CREATE TABLE orders (id int, customer int, total numeric, placed timestamptz, state text); INSERT INTO orders VALUES (1)'
sql "$orders; GRANT SELECT ON orders TO app" shop
sql "$orders; CREATE INDEX ON orders (customer); CREATE TABLE customers (id int, city text)"

example pg_trgm
printed 0.7
example 'EXTENSION vector'
printed $'1\n2'
example 'EXTENSION pg_stat_statements'
example 'EXTENSION postgis'
printed Bakery
example 'EXTENSION pg_hint_plan'
printed 'Index Scan using orders_customer_idx'
example hint_plan.hints
example 'EXTENSION hypopg'
printed btree_visits_id
example 'EXTENSION pg_cron'
example 'EXTENSION postgres_fdw' 5433 $PGPORT
printed 1
printf 'code,name\nNO,Norway\n' >countries.csv
example 'EXTENSION file_fdw' /srv "$PWD"
expect 'NO|Norway' 'TABLE countries'
example 'EXTENSION aws_s3' https://s3.eu-west-1.amazonaws.com "http://127.0.0.1:$http_port"
skip table_import_from_s3 'It needs an S3 server. The tests of aws_s3 have one.'
