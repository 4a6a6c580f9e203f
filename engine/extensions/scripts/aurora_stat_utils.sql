-- The waits that end within the next seconds. Times are in milliseconds.
CREATE FUNCTION aurora_wait_report(seconds int = 10)
RETURNS TABLE (type_name text, event_name text, waits int8, wait_time numeric, ms_per_wait numeric,
    waits_per_xact numeric, ms_per_xact numeric)
LANGUAGE plpgsql STRICT SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    earlier jsonb := (SELECT jsonb_object_agg(w.event_id, w) FROM aurora_stat_system_waits() w);
    transactions numeric := (SELECT sum(xact_commit + xact_rollback) FROM pg_stat_database);
BEGIN
    PERFORM pg_sleep(seconds), pg_stat_clear_snapshot();
    transactions := (SELECT nullif(sum(xact_commit + xact_rollback) - transactions, 0) FROM pg_stat_database);
    RETURN QUERY
    SELECT t.type_name, e.event_name, n, round(ms, 2), round(ms / n, 3), round(n / transactions, 2), round(ms / transactions, 3)
    FROM aurora_stat_system_waits() w NATURAL JOIN aurora_stat_wait_event() e NATURAL JOIN aurora_stat_wait_type() t,
        LATERAL (SELECT w.waits - coalesce((earlier -> w.event_id::text ->> 'waits')::int8, 0),
            (w.wait_time - coalesce((earlier -> w.event_id::text ->> 'wait_time')::int8, 0)) / 1000.0) since (n, ms)
    WHERE n > 0 ORDER BY ms DESC;
END $$;
