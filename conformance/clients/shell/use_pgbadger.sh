# pgBadger finds the same in our log as in PostgreSQL's, as text, CSV and JSON.
# pgbadger_summary.txt is from PostgreSQL 15. To run the same work there, name its programs' directory in POSTGRES_BIN, and do not be root.
set -euo pipefail
home=$(mktemp -d) server=
trap '[ -z "$server" ] || { kill "$server"; wait; }; rm -rf "$home"' EXIT
here=$(dirname "$0")
pgbench=${POSTGRES_BIN:-$("$here/../../../tools/fetch-postgresql")}/pgbench
export PGPORT=$FREE_PORT PGDATABASE=postgres
PERL5LIB=$PWD/usr/share/perl5:$(printf '%s:' "$PWD"/usr/lib/*/perl5/*) && export PERL5LIB
settings=(unix_socket_directories= logging_collector=on log_destination=stderr,csvlog,jsonlog log_filename=server.log
    'log_line_prefix=%m [%p]: user=%u,db=%d,app=%a,client=%h ' log_min_duration_statement=0 log_connections=on log_disconnections=on
    log_lock_waits=on deadlock_timeout=10ms log_temp_files=0 log_autovacuum_min_duration=0 autovacuum_naptime=1 log_checkpoints=off)
if [ -n "${POSTGRES_BIN:-}" ]; then
    "$POSTGRES_BIN/initdb" -D "$home/data" -U postgres --no-sync --locale=C >/dev/null
    "$POSTGRES_BIN/postgres" -D "$home/data" -p "$PGPORT" "${settings[@]/#/-c}" &
else
    "$REDOUBT_BIN" start -D "$home/data" -p "$PGPORT" "${settings[@]/#/-c}" &
fi
server=$!
until pg_isready -q; do kill -0 "$server"; done
logged() { until grep -qs "$1" "$home/data/log/server.json"; do sleep 0.1; done; }

psql -Xq -c 'CREATE USER shop' -c 'CREATE DATABASE shop OWNER shop'
export PGUSER=shop PGDATABASE=shop PGAPPNAME=till
psql -Xq -o /dev/null <<'SQL'
CREATE TABLE stock (id int PRIMARY KEY, note text);
INSERT INTO stock SELECT i, E'two "quoted",\nlines' FROM generate_series(1, 2000) i;
DELETE FROM stock WHERE id > 1;
INSERT INTO stock VALUES (1);
SELECT 1 / 0;
SET work_mem = 64;
SELECT n FROM generate_series(1, 20000) n ORDER BY md5(n::text);
SET statement_timeout = 10;
SELECT pg_sleep(100);
SQL
psql -Xq -o /dev/null <<SQL
BEGIN;
UPDATE stock SET note = 'first';
\! psql -Xqc "UPDATE stock SET note = 'second'" & until grep -q 'still waiting' '$home/data/log/server.json'; do sleep 0.1; done
COMMIT;
SQL
logged 'acquired ShareLock'
printf '\\set id 1\nSELECT note FROM stock WHERE id = :id;\n' | "$pgbench" -n -M extended -t 3 -f - >/dev/null
logged 'automatic analyze of table ..shop.public.stock'
logged 'automatic vacuum of table ..shop.public.stock'
kill "$server" && wait && server=

for format in stderr:log csv:csv jsonlog:json; do
    perl usr/bin/pgbadger -q -f "${format%:*}" --prefix '%m [%p]: user=%u,db=%d,app=%a,client=%h ' -x json -o "$home/report.json" \
        --pid-dir "$home" "$home/data/log/server.${format#*:}"
    # In JSON, pgBadger misses the statements of waits and of temporary files, also in PostgreSQL's log.
    [ "$format" = jsonlog:json ] && unread='^waited\|^temporary' || unread='^$'
    python3 "$here/pgbadger_summary.py" <"$home/report.json" | diff -I "$unread" "$here/pgbadger_summary.txt" - || failed=1
done
exit ${failed:-0}
