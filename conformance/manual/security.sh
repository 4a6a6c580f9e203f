redoubt start -D data
# \password would wait for a terminal.
example 'psql -h 127.0.0.1' '\password' '\conninfo'
example 'sudo psql' 'sudo ' '' '\password' '\conninfo'
sql 'CREATE USER app'
sql 'CREATE DATABASE app'
redoubt stop -D data
sed -i '1i host all app 127.0.0.1/32 token' data/pg_hba.conf
redoubt start -D data
example 'ctl token' DIR data HOST 127.0.0.1 '-U app' "-U app -Atc 'SELECT current_user'"
printed app
reset

example 'key new'
redoubt ctl key status -D data
reset
unset REDOUBT_KEY_FILE

example 'shared_preload_libraries=pgaudit'
sql 'CREATE DATABASE shop'
export PGDATABASE=shop
sql 'CREATE TABLE customers (card text)'
example 'CREATE EXTENSION pgaudit'
sql 'SELECT card FROM customers;'
grep -F 'LOG:  AUDIT: OBJECT,1,1,READ,SELECT,TABLE,public.customers,SELECT card FROM customers;,<not logged>' "$HOME/output" >/dev/null
