redoubt start -D data --processes --readers 3
example 'CREATE TABLE orders'
printed $'Custom Scan (DataFusion)\n  ->  HashAggregate\n        Group Key: customer\n        ->  Seq Scan on orders'
example redoubt_prewarm
printed 'orders|'
for instance in 2 3 4; do
    await_port $((PGPORT + 1 + instance))
done
sql 'SET synchronous_commit = remote_apply; CREATE TABLE replayed ()'
example max_readers_per_query
printed 'Readers: 3'
