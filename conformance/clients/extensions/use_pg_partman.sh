# pg_partman, from Debian's files: maintenance, and a dump with its configuration. PostgreSQL needs the package installed.
set -euo pipefail
export PGOPTIONS="-c redoubt.extension_path=$PWD/usr/share/postgresql/15/extension"
sql() { psql -XAtq -v ON_ERROR_STOP=1 "$@"; }
expect() { diff <(sql -c "$1") <(echo "$2"); }
sql <<'SQL'
CREATE SCHEMA partman;
CREATE EXTENSION pg_partman SCHEMA partman;
CREATE TABLE orders (id bigint PRIMARY KEY) PARTITION BY RANGE (id);
CREATE TABLE events (at timestamptz NOT NULL) PARTITION BY RANGE (at);
CREATE TABLE legacy (id int PRIMARY KEY);
SELECT partman.create_parent('public.orders', 'id', 'native', '10', p_premake => 2);
SELECT partman.create_parent('public.events', 'at', 'native', 'daily');
SELECT partman.create_parent('public.legacy', 'id', 'partman', '10');
INSERT INTO orders SELECT generate_series(1, 45);
INSERT INTO legacy SELECT generate_series(1, 25);
SQL
expect "SELECT count(*) FROM partman.show_partitions('public.events')" 9
expect 'SELECT count(*) FROM legacy_p20' 6
expect 'SELECT * FROM partman.check_default()' 'public.orders_default|16'
sql -c "CALL partman.partition_data_proc('public.orders', p_wait => 0)" \
    -c "UPDATE partman.part_config SET retention = 20, retention_keep_table = false WHERE parent_table = 'public.orders'"
pg_dump -f partman.sql
sql -d postgres -c "DROP DATABASE $PGDATABASE" -c "CREATE DATABASE $PGDATABASE"
sql -f partman.sql
sql -c 'CALL partman.run_maintenance_proc()'
expect "SELECT string_agg(right(partition_tablename, 2), ' ') FROM partman.show_partitions('public.orders')" '20 30 40 50 60'
sql -c "SELECT partman.undo_partition('public.legacy', 20, p_keep_table => false)"
expect 'SELECT count(*) FROM ONLY legacy' 25
