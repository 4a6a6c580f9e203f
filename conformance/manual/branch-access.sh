redoubt start -D data -c archive_mode=on
redoubt ctl backup create -D data
sql 'CREATE DATABASE shop'
export PGDATABASE=shop
sql "CREATE USER app; CREATE TABLE customers AS SELECT 1 AS id, 'ann@corp.test' AS email; GRANT SELECT ON customers TO app"
example redoubt_grant_branch
example 'psql -U app@pr-42'
printed 'pr-42'
printed '1@example.com'
example redoubt_set_branch_outside_access
expect t 'SELECT outside_access FROM redoubt_branches()'
