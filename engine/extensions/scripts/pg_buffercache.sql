CREATE FUNCTION pg_buffercache_pages()
    RETURNS SETOF record PARALLEL SAFE LANGUAGE c AS '$libdir/pg_buffercache', 'pg_buffercache:pages';
CREATE VIEW pg_buffercache AS SELECT * FROM pg_buffercache_pages() AS p (
    bufferid int4, relfilenode oid, reltablespace oid, reldatabase oid, relforknumber int2, relblocknumber int8,
    isdirty bool, usagecount int2, pinning_backends int4);

REVOKE ALL ON FUNCTION pg_buffercache_pages FROM PUBLIC;
GRANT EXECUTE ON FUNCTION pg_buffercache_pages TO pg_monitor;
GRANT SELECT ON pg_buffercache TO pg_monitor;
