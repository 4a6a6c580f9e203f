# Every action of check_postgres that needs only a connection reports OK.
set -eu
psql -Xq -c 'CREATE TABLE watched (id serial PRIMARY KEY, note text)' \
    -c 'INSERT INTO watched (note) SELECT generate_series(1, 1000)' -c 'VACUUM ANALYZE watched'
failed=0
check() {
    perl usr/bin/check_postgres --no-check_postgresrc -H "$PGHOST" -p "$PGPORT" -u "$PGUSER" --db "$PGDATABASE" --action "$@" || failed=1
}
for action in autovac_freeze backends bloat connection dbstats disabled_triggers locks prepared_txns sequence timesync txn_wraparound; do
    check $action
done
for action in {database,index,indexes,relation,table,total_relation}_size replication_slots; do check $action -w 100GB; done
for action in query_time txn_idle txn_time; do check $action -w '1 hour'; done
for action in last_analyze last_vacuum; do check $action --include watched; done
for action in commitratio hitratio; do check $action -w 1% --include "$PGDATABASE"; done
for action in archive_ready wal_files; do check $action -w 1000; done
check query_runtime --queryname watched -w 60
check same_schema --db "$PGDATABASE"
exit $failed
