CREATE FUNCTION ssl_is_used()
    RETURNS bool STRICT PARALLEL RESTRICTED LANGUAGE c AS '$libdir/sslinfo', 'sslinfo:is_used';
CREATE FUNCTION ssl_version()
    RETURNS text STRICT PARALLEL RESTRICTED LANGUAGE c AS '$libdir/sslinfo', 'sslinfo:version';
CREATE FUNCTION ssl_cipher()
    RETURNS text STRICT PARALLEL RESTRICTED LANGUAGE c AS '$libdir/sslinfo', 'sslinfo:cipher';
CREATE FUNCTION ssl_client_cert_present()
    RETURNS bool STRICT PARALLEL RESTRICTED LANGUAGE c AS '$libdir/sslinfo', 'sslinfo:client_cert_present';
CREATE FUNCTION ssl_client_serial()
    RETURNS numeric STRICT PARALLEL RESTRICTED LANGUAGE c AS '$libdir/sslinfo', 'sslinfo:client_serial';
CREATE FUNCTION ssl_client_dn()
    RETURNS text STRICT PARALLEL RESTRICTED LANGUAGE c AS '$libdir/sslinfo', 'sslinfo:client_dn';
CREATE FUNCTION ssl_issuer_dn()
    RETURNS text STRICT PARALLEL RESTRICTED LANGUAGE c AS '$libdir/sslinfo', 'sslinfo:issuer_dn';
CREATE FUNCTION ssl_client_dn_field(text)
    RETURNS text STRICT PARALLEL RESTRICTED LANGUAGE c AS '$libdir/sslinfo', 'sslinfo:client_dn_field';
CREATE FUNCTION ssl_issuer_field(text)
    RETURNS text STRICT PARALLEL RESTRICTED LANGUAGE c AS '$libdir/sslinfo', 'sslinfo:issuer_field';
CREATE FUNCTION ssl_extension_info(OUT name text, OUT value text, OUT critical bool)
    RETURNS SETOF record STRICT PARALLEL RESTRICTED LANGUAGE c AS '$libdir/sslinfo', 'sslinfo:extension_info';
