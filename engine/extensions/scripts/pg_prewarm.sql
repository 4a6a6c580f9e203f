CREATE FUNCTION pg_prewarm(regclass, mode text = 'buffer', fork text = 'main', first_block int8 = NULL, last_block int8 = NULL)
    RETURNS int8 LANGUAGE c AS '$libdir/pg_prewarm', 'pg_prewarm:pg_prewarm';
