//! Tests the extension `aws_s3`. The server's environment has valid credentials, which it must never use.

use crate::{DataDir, start};
use redoubt_conformance::Server;
use redoubt_conformance::s3::{ACCESS_KEY_ID, ProxyMode, S3Server, SECRET_ACCESS_KEY};
use std::process::Command;

#[test]
fn tables_are_exported_to_and_imported_from_s3() {
    let Some(store) = &S3Server::start() else { return };
    for version in ["--postgres-version=15", "--postgres-version=18"] {
        let (home, (url, set_link)) = (DataDir::new("aws_s3"), store.proxied_url(""));
        let server = &start(&home.0, &[version, "-cshared_preload_libraries=pgaudit"]);
        only_an_administrator_can_enable_access(
            server,
            url.to_string_lossy().split_once("endpoint=").expect("it has one").1,
        );
        formats_and_columns_work_as_in_copy(server, store);
        arguments_cannot_inject_sql(server);
        audit_log_records_imports_and_exports(server);
        a_large_object_appears_whole_or_not_at_all(server, store);
        set_link(ProxyMode::ForgetCompletedUploads);
        let rows = "SELECT repeat('x', 99999) FROM generate_series(1, 200)";
        assert_eq!(server.psql(&export_sql(rows, "forgotten", "")), "200|1|20000000");
        set_link(ProxyMode::Unresponsive);
        check_error(
            server,
            &format!("SET statement_timeout = 300; {}", import_sql("'t', '', ''", "one")),
            "statement timeout",
        );
        set_link(ProxyMode::RejectUploads("507 Insufficient Storage"));
        check_error(server, &export_sql("SELECT 1", "one", ""), "request to S3 failed");
    }
}

#[test]
fn transfers_survive_throttling_broken_connections_and_object_lock() {
    let Some(store) = &S3Server::start() else { return };
    let (home, (url, set_link)) = (DataDir::new("aws_s3-trouble"), store.proxied_url(""));
    let server = &start(&home.0, &["--copies=1"]);
    only_an_administrator_can_enable_access(
        server,
        url.to_string_lossy().split_once("endpoint=").expect("it has one").1,
    );
    for link in [
        ProxyMode::FailNext(6, "503 Slow Down"),
        ProxyMode::FailNext(6, "500 Internal Server Error"),
        ProxyMode::RequireChecksums,
    ] {
        set_link(link);
        server.psql(&export_sql("SELECT generate_series(1, 6000)", "numbers", ""));
    }
    assert_eq!(
        server.psql(&export_sql("SELECT repeat('x', 99999) FROM generate_series(1, 200)", "parts", "")),
        "200|1|20000000"
    );
    assert_eq!(store.read_object("parts").map(|object| object.len()), Some(20_000_000));
    set_link(ProxyMode::TruncateResponses);
    server.psql(&import_sql("'t', 'id', ''", "numbers"));
    assert_eq!(server.psql("SELECT count(*), sum(id) FROM t WHERE v IS NULL"), "6000|18003000");
}

fn import_sql(into: &str, path: &str) -> String {
    format!(
        "SET ROLE app; SELECT aws_s3.table_import_from_s3({into}, aws_commons.create_s3_uri('backups', '{path}', 'us-east-1'))"
    )
}

fn export_sql(query: &str, path: &str, options: &str) -> String {
    format!(
        "SET ROLE app; SELECT * FROM aws_s3.query_export_to_s3($${query}$$, 'backups', '{path}', options := $${options}$$)"
    )
}

fn check_error(server: &Server, sql: &str, expected: &str) {
    let answer = server.try_psql(sql);
    assert!(answer.as_ref().is_err_and(|error| error.contains(expected)), "{sql}: {answer:?}");
}

fn only_an_administrator_can_enable_access(server: &Server, endpoint: &str) {
    server.psql(
        "CREATE EXTENSION aws_s3 CASCADE; CREATE ROLE app; GRANT USAGE ON SCHEMA aws_s3 TO app;
         CREATE TABLE t (id int DEFAULT 7, v text); CREATE TABLE hidden (LIKE t); GRANT ALL ON t TO app",
    );
    let one = export_sql("SELECT 1, 'a'", "one", "");
    let define = format!(
        "CREATE SERVER s3 FOREIGN DATA WRAPPER aws_s3 OPTIONS (endpoint '{endpoint}', bucket 'backups')"
    );
    check_error(
        server,
        &format!("GRANT USAGE ON FOREIGN DATA WRAPPER aws_s3 TO app; SET ROLE app; {define}"),
        "must be superuser",
    );
    server.psql(&define);
    check_error(server, &one, "permission denied for function");
    server.psql("GRANT EXECUTE ON ALL FUNCTIONS IN SCHEMA aws_s3 TO app");
    check_error(server, &one.replace("backups", "another"), "no S3 endpoint is set");
    check_error(server, &one, "user mapping not found");
    server.psql(&format!("CREATE USER MAPPING FOR app SERVER s3 OPTIONS (access_key_id '{ACCESS_KEY_ID}', secret_access_key '{SECRET_ACCESS_KEY}')"));
    assert_eq!(server.psql(&one), "1|1|4");
    assert_eq!(server.psql("SET ROLE app; SELECT umoptions FROM pg_user_mappings"), "");
    check_error(server, &export_sql("TABLE hidden", "one", ""), "permission denied for table");
    check_error(server, &import_sql("'hidden', '', ''", "one"), "permission denied for table");
    let with_keys = |secret| {
        format!(
            "SELECT aws_s3.table_import_from_s3('t', '', '', ('backups', 'one', NULL), aws_commons.create_aws_credentials('{ACCESS_KEY_ID}', '{secret}', ''))"
        )
    };
    check_error(server, &with_keys("wrong"), "S3 has denied access");
    check_error(server, &with_keys("two\nlines"), "invalid value for a key");
    assert_eq!(
        server.psql(&with_keys(SECRET_ACCESS_KEY)),
        "1 rows imported into relation \"t\" from file one of 4 bytes"
    );
}

fn formats_and_columns_work_as_in_copy(server: &Server, store: &S3Server) {
    server.psql(&export_sql(
        "SELECT 'é;' AS v; -- a comment",
        "/dir/a.csv",
        "format csv, header, delimiter ';'",
    ));
    assert_eq!(store.read_object("dir/a.csv"), Some("v\n\"é;\"\n".into()));
    server.psql(&import_sql("'public.t', 'v', 'CSV HEADER'", "dir/a.csv"));
    server.psql(&export_sql("DELETE FROM t RETURNING *", "a b?é", "format binary"));
    server.psql(&import_sql("'t', '', '(format binary)'", "a b?é"));
    assert_eq!(server.psql("DELETE FROM t RETURNING *"), "1|a\n7|é;");
    assert_eq!(server.psql(&export_sql("TABLE t", "empty", "")), "0|1|0");
    assert!(server.psql(&import_sql("'t', '', ''", "empty")).starts_with("0 rows"));
    let packed =
        Command::new("sh").args(["-c", "seq 2 | gzip; seq 3 4 | gzip"]).output().expect("it runs").stdout;
    assert!(
        store.overwrite_object("packed", &packed)
            && store.overwrite_object("cut", &packed[..packed.len() - 4])
    );
    server.psql(&import_sql("'t', 'id', ''", "packed"));
    check_error(server, &import_sql("'t', 'id', ''", "cut"), "could not decompress");
    assert_eq!(server.psql("DELETE FROM t RETURNING id"), "1\n2\n3\n4");
}

fn arguments_cannot_inject_sql(server: &Server) {
    for (sql, refusal) in [
        (import_sql("'t', '', '; DELETE FROM t'", "one"), "invalid value for options"),
        (import_sql("'t', 'id) FROM ''file'' --', ''", "one"), "invalid value for column_list"),
        (import_sql("NULL, '', ''", "one"), "table_name must not be null"),
        (import_sql("'t', '', ''", "../other/one"), "invalid value for file_path"),
        (import_sql("'t', '', ''", "one").replace("backups", "backups/x"), "invalid value for bucket"),
        (import_sql("'t', '', ''", "absent"), "does not exist"),
        (import_sql("'t', 'v, id', ''", "one"), "COPY t, line 1, column id"),
        (format!("BEGIN READ ONLY; {}", import_sql("'t', '', ''", "one")), "read-only transaction"),
        (export_sql("SELECT 1", "one/", ""), "invalid value for file_path"),
        (export_sql("SELECT 1; SELECT 2", "one", ""), "invalid value for query"),
        (export_sql("SELECT 1", "one", "format parquet"), "not supported"),
    ] {
        check_error(server, &sql, refusal);
    }
}

fn audit_log_records_imports_and_exports(server: &Server) {
    let (export, import) = (export_sql("TABLE t", "audited", ""), import_sql("'t', '', ''", "audited"));
    server.psql(&format!("SET pgaudit.log = 'read, write'; {export}; {import}"));
    let log = Server::read_log(&server.dir);
    assert!(
        log.contains("READ,COPY,,,TABLE t,") && log.contains("WRITE,COPY,,,COPY public.t FROM STDIN,"),
        "{log}"
    );
}

fn a_large_object_appears_whole_or_not_at_all(server: &Server, store: &S3Server) {
    let rows = |value| format!("SELECT {value}, repeat('x', 99995) FROM generate_series(100, 499) n");
    check_error(server, &export_sql(&rows("1 / (n - 300)"), "one", ""), "division by zero");
    assert_eq!(store.read_object("one"), Some("1\ta\n".into()));
    assert_eq!(server.psql(&export_sql(&rows("n"), "large", "")), "400|1|40000000");
    server.psql(&import_sql("'t', '', ''", "large"));
    assert_eq!(server.psql("SELECT count(DISTINCT id), sum(length(v)) FROM t"), "400|39998000");
}
