redoubt start -D data --processes
sql 'CREATE DATABASE shop'
sql 'CREATE SCHEMA sales; CREATE TABLE sales.orders (id int PRIMARY KEY); INSERT INTO sales.orders VALUES (1)' shop
node=$(cut -d' ' -f1 data/node-3/pid)
kill "$node"
while kill -0 "$node" 2>/dev/null; do sleep 0.1; done
rm -r data/node-3
example '--id 3'
until [[ $(redoubt status -D data) == healthy* ]]; do sleep 0.1; done

example 'sales.orders'
printed 'no damage'
example '--copies'
printed '0 differ'
example '--keep 3 --all'
skip '--page 2177' 'It needs copies that have diverged. The tests of outdated copies make them.'

redoubt stop -D data
example salvage "/data/node1 /data/node2" data /data/salvaged salvaged
printed 'salvaged to LSN'
redoubt start -D salvaged
expect 1 'TABLE sales.orders' shop
