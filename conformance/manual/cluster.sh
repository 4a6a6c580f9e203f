example '--readers 2'
await_port $((PGPORT + 4))
example 'redoubt reader'
await_port $((PGPORT + 5))
expect 'instance-4|t' 'SELECT aurora_db_instance_identifier(), pg_is_in_recovery()' -p $((PGPORT + 5))
example 'ctl failover -D data'
printed 'is the writer'
reset

redoubt start -D data --init-archive
sql 'CREATE TABLE orders AS SELECT 1 AS id'
example 'restore --from data'
await_port $((PGPORT + 3))
expect 't|1' 'SELECT pg_is_in_recovery(), id FROM orders' -p $((PGPORT + 3))
reset

for command in 'cluster init' 'redoubt node' '--if-writer'; do
    skip "$command" 'It needs several machines.'
done
example max_capacity
expect 4 'SHOW redoubt.max_readers'
