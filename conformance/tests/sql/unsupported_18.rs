//! Tests that unsupported PostgreSQL 18 features fail with an error that names the feature.

use redoubt_conformance::{Server, scratch_dir, unused_port};

#[test]
fn unsupported_features_are_named_in_errors() {
    let dir = scratch_dir("unsupported").join("data");
    let server = Server::start_with(&dir, unused_port(), &["--postgres-version", "18"]);
    server.psql(
        "CREATE EXTENSION pgcrypto; CREATE FUNCTION nap(float8) RETURNS void LANGUAGE internal AS 'pg_sleep'",
    );
    for (sql, name) in [
        ("CREATE FUNCTION f(float8) RETURNS int LANGUAGE internal AS 'pg_sleep'", "pg_sleep"),
        ("SELECT encrypt('a', 'b', 'aes-cfb')", "aes-cfb"),
        ("SET pgcrypto.builtin_crypto_enabled = off", "builtin_crypto_enabled"),
    ] {
        let error = server.try_psql(sql).expect_err(sql);
        assert!(error.contains(name) && error.contains("not supported"), "{sql}: {error}");
    }
}
