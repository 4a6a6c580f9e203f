# What pganalyze's collector, Datadog's agent and PgDog need once they have taken a server for Aurora, on a writer and a reader.
# The queries are ours. Each has the columns, functions and conversions of one or more of theirs.
set -euo pipefail
home=$(mktemp -d) port=6870
"$REDOUBT_BIN" start -D "$home" -p $port --processes --readers 1 -cunix_socket_directories= -cwal_level=logical \
    -cshared_preload_libraries=pg_stat_statements -clogging_collector=on -credoubt.writer_lease_ms=60s 2>/dev/null &
cluster=$!
trap 'kill $cluster; wait; rm -rf "$home"' EXIT
export PGPORT=$port PGDATABASE=postgres
until [ "$(psql -XAtc "SELECT count(*) FROM pg_stat_replication WHERE state = 'streaming'" 2>/dev/null)" = 1 ]; do
    kill -0 $cluster && sleep 0.1 || exit
done
psql -Xq -v ON_ERROR_STOP=1 -c "SET synchronous_commit = remote_apply; CREATE EXTENSION pg_stat_statements; CREATE USER agent IN ROLE pg_monitor;
    CREATE TABLE watched (id int PRIMARY KEY); GRANT EXECUTE ON FUNCTION pg_read_file(text, int8, int8) TO agent"
for instance in $((port + 2)):false $((port + 3)):true; do
    psql -XAtq -U agent -p "${instance%:*}" -v ON_ERROR_STOP=1 -v "is_reader=${instance#*:}" -f "$(dirname "$0")/aurora_agents.sql" >"$home/answers"
    # Every line is a need's name and whether it is met.
    [ -s "$home/answers" ] && ! grep -v '|t$' "$home/answers" || exit 1
done
