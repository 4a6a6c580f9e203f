CREATE EXTENSION dblink;
CREATE EXTENSION lo;
CREATE EXTENSION pg_buffercache;
CREATE EXTENSION pgrowlocks;
CREATE EXTENSION sslinfo;
SELECT extname, extversion FROM pg_extension ORDER BY 1;
SELECT ssl_is_used(), ssl_version(), ssl_client_cert_present(), ssl_client_dn_field('CN'), (SELECT count(*) FROM ssl_extension_info());
SELECT format('host=127.0.0.1 port=%s user=postgres dbname=%s', :PORT, current_database()) AS here \gset
SELECT dblink_connect('c', :'here');
CREATE TABLE t (id int PRIMARY KEY, v text);

-- The other session commits by itself.
BEGIN;
SELECT dblink_exec('c', 'INSERT INTO t SELECT generate_series(1, 2000)');
ROLLBACK;
SELECT count(*) FROM t;
SELECT * FROM dblink('c', 'SELECT 1, 1; SELECT 2, NULL') r (a int, b text);
SELECT * FROM dblink('c', 'SELECT 1 WHERE false') r (a int, b text);
SELECT * FROM dblink('c', 'SELECT 123') r (a varchar(2));
SELECT dblink('c', 'SET work_mem = 5000');
SELECT dblink_exec('c', 'SELECT 1');
SELECT dblink_exec('c', 'INSERT INTO t VALUES (1)', false), dblink_error_message('c');
SELECT n, a FROM generate_series(1, 2) n, dblink('c', 'SELECT 10 * ' || n) r (a int);

-- A query that waits is busy until it is let through.
SELECT pg_advisory_lock(1);
SELECT dblink_send_query('c', 'SELECT 1 FROM pg_advisory_xact_lock(1); SELECT count(*) FROM t; SELECT 1 / 0');
SELECT dblink_is_busy('c'), dblink_send_query('c', 'SELECT');
SELECT pg_advisory_unlock(1);
DO $$ BEGIN WHILE dblink_is_busy('c') = 1 LOOP END LOOP; END $$;
SELECT * FROM dblink_get_result('c') r (a int);
SELECT * FROM dblink_get_result('c') r (a int);
SELECT * FROM dblink_get_result('c') r (a int);
SELECT * FROM dblink_get_result('c') r (a int);

-- Row locks of two sessions.
SELECT dblink_exec('c', 'BEGIN; SELECT FROM t WHERE id < 3 FOR KEY SHARE; DELETE FROM t WHERE id = 4');
BEGIN;
SELECT FROM t WHERE id IN (1, 3) FOR SHARE;
SELECT dblink_exec('c', 'UPDATE t SET v = id WHERE id = 5');
SELECT id, multi, modes, pg_backend_pid() = ANY (pids) AS own, cardinality(xids) FROM pgrowlocks('t') JOIN t ON ctid = locked_row ORDER BY id;
COMMIT;
SELECT dblink_exec('c', 'ROLLBACK');
SELECT count(*) FROM pgrowlocks('t');
SELECT pgrowlocks('t_pkey');

SELECT count(*) = (SELECT setting::int FROM pg_settings WHERE name = 'shared_buffers') FROM pg_buffercache;
SELECT count(DISTINCT relblocknumber) = pg_relation_size('t') / 8192, min(relblocknumber), min(reltablespace)
    FROM pg_buffercache JOIN pg_database d ON d.oid = reldatabase AND datname = current_database()
    WHERE relfilenode = pg_relation_filenode('t') AND relforknumber = 0;
SELECT DISTINCT reldatabase, reltablespace FROM pg_buffercache WHERE relfilenode = pg_relation_filenode('pg_database');
SET ROLE pg_signal_backend;
SELECT FROM pg_buffercache;
SELECT pgrowlocks('t');
SELECT dblink_get_pkey('t');
SELECT dblink_connect_u(:'here');
RESET ROLE;

CREATE TABLE files (content lo);
CREATE TRIGGER tidy BEFORE UPDATE OR DELETE ON files FOR EACH ROW EXECUTE FUNCTION lo_manage(content);
INSERT INTO files VALUES (lo_create(101)), (lo_create(102)), (NULL);
UPDATE files SET content = nullif(content, 101);
SELECT oid FROM pg_largeobject_metadata;
DROP EXTENSION dblink, pg_buffercache, pgrowlocks, sslinfo;
