# The source is a Redoubt server too. The tests of the import have PostgreSQL as their source.
redoubt start -D old -p $second_port -c wal_level=logical
redoubt start -D data -c wal_level=logical
sql 'CREATE USER mover SUPERUSER' -p $second_port
sql 'CREATE DATABASE shop' -p $second_port
sql 'CREATE TABLE orders (id int PRIMARY KEY); INSERT INTO orders VALUES (1)' -p $second_port shop
example 'OLD=postgres' old.example 127.0.0.1:$second_port new.example 127.0.0.1:$PGPORT
expect 1 'TABLE orders' shop
example '--way-back'
sql 'INSERT INTO orders VALUES (2)' shop
example '--go-back' 'redoubt import $OLD --target $NEW --abort' ':'
expect 2 'SELECT count(*) FROM orders' -p $second_port shop

example aurora_replica_status
printed MASTER_SESSION_ID
example rds_superuser
