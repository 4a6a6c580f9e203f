redoubt start -D data -c wal_level=logical
redoubt start -D subscriber -p $second_port
sql 'CREATE DATABASE shop'
export PGDATABASE=shop
example 'CREATE PUBLICATION' '-- On the subscriber:' "\\c postgres - - $second_port" db.example "127.0.0.1 port=$PGPORT"
sql 'INSERT INTO orders VALUES (1, 5)'
until [[ $(sql 'TABLE orders' -p $second_port postgres) == '1|5' ]]; do sleep 0.1; done
example wal2json
example redoubt_slot_lag_bytes
printed 'feed|'
reset

example data_api_port DIR data 8080 $http_port
[[ $AWS_ACCESS_KEY_ID && $AWS_SECRET_ACCESS_KEY ]]
