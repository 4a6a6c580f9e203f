CREATE DOMAIN lo AS pg_catalog.oid;
CREATE FUNCTION lo_oid(lo) RETURNS pg_catalog.oid IMMUTABLE STRICT PARALLEL SAFE RETURN $1::pg_catalog.oid;
CREATE FUNCTION lo_manage() RETURNS pg_catalog.trigger LANGUAGE c AS '$libdir/lo', 'lo_manage';
