# pg_amcheck over catalogs and tables that have seen updates, deletes and a vacuum.
set -eu
psql -Xq -v ON_ERROR_STOP=1 <<'SQL'
CREATE TABLE t (id serial PRIMARY KEY, kind int, body text);
CREATE INDEX ON t (kind DESC, md5(body)) INCLUDE (id) WHERE kind > 0;
INSERT INTO t (kind, body) SELECT g % 5, repeat(g::text, g / 2990 * 5000) FROM generate_series(1, 3000) g;
DELETE FROM t WHERE id BETWEEN 500 AND 2000;
VACUUM t;
UPDATE t SET kind = 1 WHERE id % 7 = 0;
CREATE MATERIALIZED VIEW m AS TABLE t;
SQL
PATH=$PATH:/usr/lib/postgresql/15/bin pg_amcheck --install-missing --heapallindexed --rootdescend --jobs 2
