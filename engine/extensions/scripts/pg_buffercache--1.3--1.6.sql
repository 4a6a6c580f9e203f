CREATE FUNCTION pg_buffercache_summary(OUT buffers_used int4, OUT buffers_unused int4, OUT buffers_dirty int4,
        OUT buffers_pinned int4, OUT usagecount_avg float8)
    RETURNS record PARALLEL SAFE LANGUAGE c AS '$libdir/pg_buffercache', 'pg_buffercache:summary';
CREATE FUNCTION pg_buffercache_usage_counts(OUT usage_count int4, OUT buffers int4, OUT dirty int4, OUT pinned int4)
    RETURNS SETOF record PARALLEL SAFE LANGUAGE c AS '$libdir/pg_buffercache', 'pg_buffercache:usage_counts';
CREATE FUNCTION pg_buffercache_evict(int4, OUT buffer_evicted bool, OUT buffer_flushed bool)
    RETURNS record STRICT PARALLEL SAFE LANGUAGE c AS '$libdir/pg_buffercache', 'pg_buffercache:evict';
CREATE FUNCTION pg_buffercache_evict_relation(regclass, OUT buffers_evicted int4, OUT buffers_flushed int4, OUT buffers_skipped int4)
    RETURNS record STRICT PARALLEL SAFE LANGUAGE c AS '$libdir/pg_buffercache', 'pg_buffercache:evict_relation';
CREATE FUNCTION pg_buffercache_evict_all(OUT buffers_evicted int4, OUT buffers_flushed int4, OUT buffers_skipped int4)
    RETURNS record PARALLEL SAFE LANGUAGE c AS '$libdir/pg_buffercache', 'pg_buffercache:evict_all';
CREATE FUNCTION pg_buffercache_numa_pages()
    RETURNS SETOF record PARALLEL SAFE LANGUAGE c AS '$libdir/pg_buffercache', 'pg_buffercache:numa_pages';
CREATE VIEW pg_buffercache_numa AS SELECT * FROM pg_buffercache_numa_pages() AS p (bufferid int4, os_page_num int8, numa_node int4);

REVOKE ALL ON FUNCTION pg_buffercache_summary, pg_buffercache_usage_counts, pg_buffercache_numa_pages FROM PUBLIC;
GRANT EXECUTE ON FUNCTION pg_buffercache_summary, pg_buffercache_usage_counts, pg_buffercache_numa_pages TO pg_monitor;
GRANT SELECT ON pg_buffercache_numa TO pg_monitor;
