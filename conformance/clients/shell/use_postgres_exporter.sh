# Prometheus's postgres_exporter, unmodified, as a member of pg_monitor.
set -eu
exporter=$("$(dirname "$0")/../../../tools/fetch-postgresql" exporter)/usr/bin/prometheus-postgres-exporter
psql -Xq -c 'CREATE TABLE counted AS SELECT generate_series(1, 5)' \
    -c 'DROP ROLE IF EXISTS redoubt_exporter' -c 'CREATE ROLE redoubt_exporter LOGIN IN ROLE pg_monitor'
# The collector process_idle fails unless a session is idle.
coproc psql -XAt
echo 'SELECT 1;' >&"${COPROC[1]}" && read -r <&"${COPROC[0]}"
DATA_SOURCE_NAME="postgresql://redoubt_exporter@$PGHOST:$PGPORT/$PGDATABASE?sslmode=disable" \
    "$exporter" --collector.{database_wraparound,long_running_transactions,postmaster,process_idle} \
    --collector.{stat_activity_autovacuum,stat_wal_receiver,statio_user_indexes} --web.listen-address="127.0.0.1:$FREE_PORT" 2>log &
trap 'kill $!; cat log; psql -Xqc "DROP ROLE redoubt_exporter"' EXIT
curl -sf --noproxy '*' --retry 6 --retry-connrefused -o metrics "http://127.0.0.1:$FREE_PORT/metrics"
for line in 'pg_up 1' 'pg_exporter_last_scrape_error 0' "pg_stat_database_tup_inserted{.*$PGDATABASE.*} [1-9]" \
    "pg_stat_database_xact_commit{.*$PGDATABASE.*} [1-9]" pg_locks_count pg_stat_activity_count pg_settings_shared_buffers_bytes \
    pg_database_size_bytes pg_stat_bgwriter_buffers_alloc; do
    grep -q "^$line" metrics || { echo "missing: $line"; exit 1; }
done
! grep '^pg_scrape_collector_success.* 0$' metrics && ! grep -qi level=error log
