CREATE FUNCTION pgrowlocks(relname text,
        OUT locked_row tid, OUT locker xid, OUT multi bool, OUT xids xid[], OUT modes text[], OUT pids int4[])
    RETURNS SETOF record STRICT PARALLEL SAFE LANGUAGE c AS '$libdir/pgrowlocks', 'pgrowlocks:pgrowlocks';
