//! Tests the Data API's signatures, transactions and limits. `make clients` tests its types with the SDKs.

use super::*;
use redoubt_conformance::members;
use serde_json::json;

pub(crate) struct DataApiClient {
    pub url: String,
    /// The access key, as `ID:SECRET`.
    access_key: String,
}

impl DataApiClient {
    pub(crate) fn new(server: &Server, role: &str) -> DataApiClient {
        let access_key = run_ctl(server, &format!("access-key create {role}"))
            .replace("AWS_ACCESS_KEY_ID=", "")
            .replace("\nAWS_SECRET_ACCESS_KEY=", ":");
        DataApiClient {
            url: format!("http://127.0.0.1:{}", server.psql("SHOW redoubt.data_api_port")),
            access_key,
        }
    }

    pub(crate) fn send(&self, operation: &str, more: &[&str]) -> Result<Value, String> {
        curl(
            &format!("{}/{operation}", self.url),
            &[&["--aws-sigv4", "aws:amz:local:rds-data", "-u", &self.access_key], more].concat(),
        )
    }

    fn call(&self, operation: &str, body: &Value) -> Result<Value, String> {
        self.send(operation, &["-d", &body.to_string()])
    }

    fn execute(&self, sql: &str) -> Result<Value, String> {
        self.call("Execute", &json!({ "sql": sql }))
    }

    /// Begins a transaction and runs a statement in it. Returns the request body for further calls.
    fn begin(&self, sql: &str) -> Value {
        let mut body = self.call("BeginTransaction", &json!({})).unwrap();
        body["sql"] = sql.into();
        let _may_fail = self.call("Execute", &body);
        body
    }
}

fn start_server_and_client(arguments: &[&str]) -> (Server, DataApiClient) {
    let port = format!("-credoubt.data_api_port={}", unused_port());
    let server = Server::start_with(
        &scratch_dir("data-api").join("data"),
        unused_port(),
        &[&[&*port], arguments].concat(),
    );
    server.psql("CREATE ROLE app LOGIN; CREATE TABLE t (v text UNIQUE DEFERRABLE INITIALLY DEFERRED); GRANT ALL ON t TO app");
    let caller = DataApiClient::new(&server, "app");
    (server, caller)
}

#[test]
fn data_api_calls_are_logged_by_pgaudit() {
    let (server, app) = start_server_and_client(&[
        "-cshared_preload_libraries=pgaudit",
        "-cpgaudit.log=write",
        "-cpgaudit.log_parameter=on",
    ]);
    let (sql, set) =
        ("INSERT INTO t VALUES (:v)", |value| json!([{ "name": "v", "value": { "stringValue": value } }]));
    app.call("Execute", &json!({ "sql": sql, "parameters": set("a") })).unwrap();
    app.call("BatchExecute", &json!({ "sql": sql, "parameterSets": [set("b"), set("c")] })).unwrap();
    let log = Server::read_log(&server.dir);
    let entries =
        log.lines().filter_map(|line| Some(line.split_once(",1,WRITE,INSERT,,,INSERT INTO t VALUES ")?.1));
    assert_eq!(Vec::from_iter(entries), ["($1),a", "($1),b", "($1),c"]);
}

#[test]
fn errors_name_their_cause() {
    let (server, app) = start_server_and_client(&[]);
    assert_eq!(app.execute("SELECT current_user").unwrap()["records"], json!([[{ "stringValue": "app" }]]));
    let wrong = DataApiClient { url: app.url.clone(), access_key: app.access_key.clone() + "0" };
    assert_contains(&wrong.execute("SELECT 1").unwrap_err(), "403 InvalidSignatureException");
    let url = format!("{}/Execute", app.url);
    assert_contains(&curl(&url, &["-d", "{}"]).unwrap_err(), "403 IncompleteSignatureException");
    assert_contains(
        &app.send("Execute", &["-d", "{}", "-H", "X-Amz-Date: 20200101T000000Z"]).unwrap_err(),
        "Signature expired",
    );
    let large = server.dir.with_extension("json");
    std::fs::write(&large, vec![b' '; (4 << 20) + 1]).expect("written");
    for header in ["Expect:", "Transfer-Encoding: chunked"] {
        assert_contains(
            &app.send("Execute", &["-H", header, "-d", &format!("@{}", large.display())]).unwrap_err(),
            "larger than 4 MiB",
        );
    }
    for (sql, cause) in [
        ("SELECT :a", "Cannot find parameter: a"),
        ("TABLE pg_authid", "SQLState: 42501"),
        ("SELECT 1; SELECT 2", "multiple commands"),
        ("COPY t FROM stdin", "0A000"),
        ("SELECT 'é", "42601"),
        ("INSERT INTO t VALUES ('a'), ('a')", "23505"),
        ("INSERT INTO t VALUES ('a') RETURNING repeat(v, 1100000)", "UnsupportedResultException"),
        (&" ".repeat(65_537), "at most 65536"),
    ] {
        assert_contains(&app.execute(sql).unwrap_err(), cause);
    }
    assert_eq!(server.psql("TABLE t"), "");
    server.psql("ALTER ROLE app VALID UNTIL '2001-01-01'");
    assert_contains(&app.execute("SELECT 1").unwrap_err(), "403 AccessDeniedException");
    server.psql("ALTER ROLE app VALID UNTIL 'infinity'");
    set_hba_rules(&server, "hostssl all all all trust");
    assert_contains(&app.execute("SELECT 1").unwrap_err(), "403 AccessDeniedException");
    let id = &app.access_key[..20];
    assert_eq!(run_ctl(&server, "access-key list"), format!("{id}  app"));
    run_ctl(&server, &format!("access-key drop {id}"));
    assert_contains(&app.execute("SELECT 1").unwrap_err(), "403 UnrecognizedClientException");
}

#[test]
fn a_key_ends_with_its_role() {
    let (server, app) = start_server_and_client(&[]);
    server.psql("REVOKE ALL ON t FROM app");
    server.psql("BEGIN; DROP ROLE app; ROLLBACK");
    app.execute("SELECT 1").unwrap();
    let mut earlier = app;
    for removal in ["DROP ROLE app", "ALTER ROLE app RENAME TO former", "DROP ROLE app"] {
        server.psql(&format!("{removal}; CREATE ROLE app LOGIN"));
        assert_contains(&earlier.execute("SELECT 1").unwrap_err(), "role was dropped or renamed");
        let successor = DataApiClient::new(&server, "app");
        let transaction = successor.begin("SELECT 1");
        assert_contains(&earlier.call("Execute", &transaction).unwrap_err(), "TransactionNotFound");
        successor.call("CommitTransaction", &transaction).unwrap();
        earlier = successor;
    }
}

#[test]
fn transactions_commit_fail_and_expire() {
    let (server, app) = start_server_and_client(&[]);
    let kept = app.begin("INSERT INTO t VALUES ('kept')");
    assert_contains(
        &DataApiClient::new(&server, "postgres").call("CommitTransaction", &kept).unwrap_err(),
        "404 TransactionNotFound",
    );
    assert_eq!(server.psql("TABLE t"), "");
    app.call("CommitTransaction", &kept).unwrap();
    app.call("RollbackTransaction", &app.begin("DELETE FROM t")).unwrap();
    assert_contains(&app.call("CommitTransaction", &app.begin("SELECT 1 / 0")).unwrap_err(), "rolled back");
    let sets = [1, 0].map(|v| json!([{ "name": "v", "value": { "longValue": v } }]));
    assert_contains(
        &app.call("BatchExecute", &json!({ "sql": "INSERT INTO t VALUES (1 / :v)", "parameterSets": sets }))
            .unwrap_err(),
        "22012",
    );

    let ended = |transaction: Value| {
        wait_for_rows(&server, "pg_stat_activity WHERE usename = 'app' HAVING count(*) = 0");
        assert_contains(&app.call("CommitTransaction", &transaction).unwrap_err(), "404 TransactionNotFound");
    };
    let terminated = app.begin("DELETE FROM t");
    server.psql("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = 'app'");
    ended(terminated);
    for which in ["idle", "call"] {
        server.psql(&format!("ALTER SYSTEM SET redoubt.data_api_{which}_timeout_s = 2"));
    }
    server.psql("SELECT pg_reload_conf()");
    let idle = app.begin("DELETE FROM t");
    assert_contains(
        &app.execute("INSERT INTO t SELECT pg_sleep(600)").unwrap_err(),
        "StatementTimeoutException",
    );
    ended(idle);
    assert_eq!(server.psql("TABLE t"), "kept");

    let mut holder = redoubt_conformance::PsqlSession::start(&server);
    holder.run("BEGIN; LOCK t;");
    let patient = json!({ "sql": "INSERT INTO t VALUES ('late')", "continueAfterTimeout": true });
    assert_contains(&app.call("Execute", &patient).unwrap_err(), "StatementTimeoutException");
    drop(holder);
    wait_for_rows(&server, "t WHERE v = 'late'");
}

#[test]
fn no_response_is_sent_before_its_commit_is_durable() {
    let (server, app) = start_server_and_client(&["--processes", "-cautovacuum=off"]);
    app.execute("INSERT INTO t VALUES ('a')").unwrap();
    let signal =
        |name| ["node-1", "node-2", "node-3"].map(|node| members::send_signal(&server.dir, node, name));
    signal("-STOP");
    let call = std::thread::spawn(move || app.execute("INSERT INTO t VALUES ('b')"));
    wait(|| {
        call.is_finished()
            || server.psql("SELECT usename FROM pg_stat_activity WHERE wait_event = 'QuorumCommit'") == "app"
    });
    let is_early = call.is_finished();
    signal("-CONT");
    assert!(!is_early);
    assert_eq!(call.join().unwrap().unwrap()["numberOfRecordsUpdated"], 1);
    server.stop();
}
