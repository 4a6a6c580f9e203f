example_time='2026-05-17 14:30:00+02'
mkdir backup
redoubt start -D data
example 'archive_mode = on' /backup "$PWD/backup"
redoubt stop -D data
redoubt start -D data
sql 'CREATE TABLE orders (id int PRIMARY KEY); INSERT INTO orders SELECT generate_series(1, 100)'
redoubt ctl backup create -D data
folder=$(echo "$PWD"/backup/redoubt/volume-*)
before=$(sql 'SELECT now()')
sql 'DELETE FROM orders WHERE id > 10'

example 'backup list'
printed 'restorable from'
example 'restore --from data' "$example_time" "$before"
example 'start -D new' 6432 $second_port
example pg_dump 6432 $second_port
expect 100 'SELECT count(*) FROM orders'
redoubt stop -D new
rm -r new
skip '--listen' 'It needs several machines. The tests of fault pairs run it.'

example 'ctl clone' 6432 $second_port
expect 100 'SELECT count(*) FROM orders' -p $second_port
redoubt stop -D new
rm -r new

sql 'DROP TABLE orders'
example backtrack "$example_time" "$before"
expect 100 'SELECT count(*) FROM orders'
example 'snapshot create'

redoubt stop -D data
example '--standby' 's3://backups/shop?region=eu-west-1' "$folder" '-D data' '-D standby'
expect t 'SELECT pg_is_in_recovery()'
example 'ctl promote' '-D data' '-D standby'
expect 'f|100' 'SELECT pg_is_in_recovery(), count(*) FROM orders'
