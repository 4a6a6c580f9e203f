redoubt start -D data -c archive_mode=on
sql 'CREATE DATABASE shop'
sql 'CREATE USER app'
sql "CREATE TABLE customers AS SELECT 1 id, 'ann@example.com' email; GRANT SELECT ON customers TO app" -d shop
example 'branch create pr-42' shop "shop -Atc 'TABLE customers'"
printed 'ann@example.com'
example 'branch list'
printed pr-42
example "'5 minutes ago'" '5 minutes' '0 minutes'
example 'mask.sql'
expect 'customer1@example.invalid' 'SELECT email FROM customers' -d shop@masked
sql 'DELETE FROM customers' -d shop@pr-42
example 'branch reset'
expect 1 'SELECT count(*) FROM customers' -d shop@pr-42
example 'branch drop'
expect 2 'SELECT count(*) FROM redoubt_branches()'
