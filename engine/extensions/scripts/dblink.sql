CREATE TYPE dblink_pkey_results AS (position int4, colname text);

CREATE FUNCTION dblink_connect(text)
    RETURNS text STRICT PARALLEL RESTRICTED LANGUAGE c AS '$libdir/dblink', 'dblink:connect';
CREATE FUNCTION dblink_connect(text, text)
    RETURNS text STRICT PARALLEL RESTRICTED LANGUAGE c AS '$libdir/dblink', 'dblink:connect';
CREATE FUNCTION dblink_connect_u(text)
    RETURNS text STRICT SECURITY DEFINER PARALLEL RESTRICTED LANGUAGE c AS '$libdir/dblink', 'dblink:connect';
CREATE FUNCTION dblink_connect_u(text, text)
    RETURNS text STRICT SECURITY DEFINER PARALLEL RESTRICTED LANGUAGE c AS '$libdir/dblink', 'dblink:connect';
CREATE FUNCTION dblink_disconnect()
    RETURNS text STRICT PARALLEL RESTRICTED LANGUAGE c AS '$libdir/dblink', 'dblink:disconnect';
CREATE FUNCTION dblink_disconnect(text)
    RETURNS text STRICT PARALLEL RESTRICTED LANGUAGE c AS '$libdir/dblink', 'dblink:disconnect';
CREATE FUNCTION dblink(text)
    RETURNS SETOF record STRICT PARALLEL RESTRICTED LANGUAGE c AS '$libdir/dblink', 'dblink:query';
CREATE FUNCTION dblink(text, bool)
    RETURNS SETOF record STRICT PARALLEL RESTRICTED LANGUAGE c AS '$libdir/dblink', 'dblink:query';
CREATE FUNCTION dblink(text, text)
    RETURNS SETOF record STRICT PARALLEL RESTRICTED LANGUAGE c AS '$libdir/dblink', 'dblink:query';
CREATE FUNCTION dblink(text, text, bool)
    RETURNS SETOF record STRICT PARALLEL RESTRICTED LANGUAGE c AS '$libdir/dblink', 'dblink:query';
CREATE FUNCTION dblink_exec(text)
    RETURNS text STRICT PARALLEL RESTRICTED LANGUAGE c AS '$libdir/dblink', 'dblink:exec';
CREATE FUNCTION dblink_exec(text, bool)
    RETURNS text STRICT PARALLEL RESTRICTED LANGUAGE c AS '$libdir/dblink', 'dblink:exec';
CREATE FUNCTION dblink_exec(text, text)
    RETURNS text STRICT PARALLEL RESTRICTED LANGUAGE c AS '$libdir/dblink', 'dblink:exec';
CREATE FUNCTION dblink_exec(text, text, bool)
    RETURNS text STRICT PARALLEL RESTRICTED LANGUAGE c AS '$libdir/dblink', 'dblink:exec';
CREATE FUNCTION dblink_open(text, text)
    RETURNS text STRICT PARALLEL RESTRICTED LANGUAGE c AS '$libdir/dblink', 'dblink:open';
CREATE FUNCTION dblink_open(text, text, bool)
    RETURNS text STRICT PARALLEL RESTRICTED LANGUAGE c AS '$libdir/dblink', 'dblink:open';
CREATE FUNCTION dblink_open(text, text, text)
    RETURNS text STRICT PARALLEL RESTRICTED LANGUAGE c AS '$libdir/dblink', 'dblink:open';
CREATE FUNCTION dblink_open(text, text, text, bool)
    RETURNS text STRICT PARALLEL RESTRICTED LANGUAGE c AS '$libdir/dblink', 'dblink:open';
CREATE FUNCTION dblink_fetch(text, int4)
    RETURNS SETOF record STRICT PARALLEL RESTRICTED LANGUAGE c AS '$libdir/dblink', 'dblink:fetch';
CREATE FUNCTION dblink_fetch(text, int4, bool)
    RETURNS SETOF record STRICT PARALLEL RESTRICTED LANGUAGE c AS '$libdir/dblink', 'dblink:fetch';
CREATE FUNCTION dblink_fetch(text, text, int4)
    RETURNS SETOF record STRICT PARALLEL RESTRICTED LANGUAGE c AS '$libdir/dblink', 'dblink:fetch';
CREATE FUNCTION dblink_fetch(text, text, int4, bool)
    RETURNS SETOF record STRICT PARALLEL RESTRICTED LANGUAGE c AS '$libdir/dblink', 'dblink:fetch';
CREATE FUNCTION dblink_close(text)
    RETURNS text STRICT PARALLEL RESTRICTED LANGUAGE c AS '$libdir/dblink', 'dblink:close';
CREATE FUNCTION dblink_close(text, bool)
    RETURNS text STRICT PARALLEL RESTRICTED LANGUAGE c AS '$libdir/dblink', 'dblink:close';
CREATE FUNCTION dblink_close(text, text)
    RETURNS text STRICT PARALLEL RESTRICTED LANGUAGE c AS '$libdir/dblink', 'dblink:close';
CREATE FUNCTION dblink_close(text, text, bool)
    RETURNS text STRICT PARALLEL RESTRICTED LANGUAGE c AS '$libdir/dblink', 'dblink:close';
CREATE FUNCTION dblink_send_query(text, text)
    RETURNS int4 STRICT PARALLEL RESTRICTED LANGUAGE c AS '$libdir/dblink', 'dblink:send_query';
CREATE FUNCTION dblink_is_busy(text)
    RETURNS int4 STRICT PARALLEL RESTRICTED LANGUAGE c AS '$libdir/dblink', 'dblink:is_busy';
CREATE FUNCTION dblink_get_result(text)
    RETURNS SETOF record STRICT PARALLEL RESTRICTED LANGUAGE c AS '$libdir/dblink', 'dblink:get_result';
CREATE FUNCTION dblink_get_result(text, bool)
    RETURNS SETOF record STRICT PARALLEL RESTRICTED LANGUAGE c AS '$libdir/dblink', 'dblink:get_result';
CREATE FUNCTION dblink_cancel_query(text)
    RETURNS text STRICT PARALLEL RESTRICTED LANGUAGE c AS '$libdir/dblink', 'dblink:cancel_query';
CREATE FUNCTION dblink_error_message(text)
    RETURNS text STRICT PARALLEL RESTRICTED LANGUAGE c AS '$libdir/dblink', 'dblink:error_message';
CREATE FUNCTION dblink_get_notify(OUT notify_name text, OUT be_pid int4, OUT extra text)
    RETURNS SETOF record STRICT PARALLEL RESTRICTED LANGUAGE c AS '$libdir/dblink', 'dblink:get_notify';
CREATE FUNCTION dblink_get_notify(conname text, OUT notify_name text, OUT be_pid int4, OUT extra text)
    RETURNS SETOF record STRICT PARALLEL RESTRICTED LANGUAGE c AS '$libdir/dblink', 'dblink:get_notify';
CREATE FUNCTION dblink_get_connections()
    RETURNS text[] PARALLEL RESTRICTED LANGUAGE c AS '$libdir/dblink', 'dblink:get_connections';
CREATE FUNCTION dblink_current_query()
    RETURNS text PARALLEL RESTRICTED LANGUAGE c AS '$libdir/dblink', 'dblink:current_query';
CREATE FUNCTION dblink_get_pkey(text)
    RETURNS SETOF dblink_pkey_results STRICT PARALLEL RESTRICTED LANGUAGE c AS '$libdir/dblink', 'dblink:get_pkey';
CREATE FUNCTION dblink_build_sql_insert(text, int2vector, int4, text[], text[])
    RETURNS text STRICT PARALLEL RESTRICTED LANGUAGE c AS '$libdir/dblink', 'dblink:build_sql_insert';
CREATE FUNCTION dblink_build_sql_update(text, int2vector, int4, text[], text[])
    RETURNS text STRICT PARALLEL RESTRICTED LANGUAGE c AS '$libdir/dblink', 'dblink:build_sql_update';
CREATE FUNCTION dblink_build_sql_delete(text, int2vector, int4, text[])
    RETURNS text STRICT PARALLEL RESTRICTED LANGUAGE c AS '$libdir/dblink', 'dblink:build_sql_delete';
CREATE FUNCTION dblink_fdw_validator(options text[], catalog oid)
    RETURNS void STRICT PARALLEL SAFE LANGUAGE c AS '$libdir/dblink', 'dblink:validator';

REVOKE ALL ON FUNCTION dblink_connect_u(text), dblink_connect_u(text, text) FROM PUBLIC;
CREATE FOREIGN DATA WRAPPER dblink_fdw VALIDATOR dblink_fdw_validator;
