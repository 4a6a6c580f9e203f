# PostgreSQL's maintenance programs end without an error or a warning.
set -eu
export PGOPTIONS=-cclient_min_messages=warning
psql -Xq -c 'CREATE TABLE plain (id int PRIMARY KEY, tags int[]); CREATE INDEX ON plain USING gin (tags);
    CREATE TABLE parted (LIKE plain INCLUDING ALL) PARTITION BY HASH (id);
    CREATE TABLE part PARTITION OF parted FOR VALUES WITH (MODULUS 1, REMAINDER 0);
    INSERT INTO plain SELECT g, ARRAY[g] FROM generate_series(1, 1000) g; INSERT INTO parted TABLE plain;
    CREATE MATERIALIZED VIEW kept AS TABLE plain; CREATE INDEX ON kept (id); ALTER TABLE plain CLUSTER ON plain_pkey'
for command in 'vacuumdb --full' 'vacuumdb --freeze --analyze -j2' 'vacuumdb --analyze-in-stages -t plain' 'vacuumdb --min-xid-age 1' \
    reindexdb 'reindexdb -s' 'reindexdb -j2' 'reindexdb --concurrently -j2 -S public' clusterdb; do
    said=$($command -q 2>&1) && [ -z "$said" ] || { echo "$command: $said"; exit 1; }
done
# This one warns that it skips the catalogs.
reindexdb --concurrently -j2
[ "$(psql -XAtc 'SELECT count(*) FROM parted JOIN plain USING (id) WHERE plain.tags @> ARRAY[7]')" = 1 ]
