//! Tests `track_commit_timestamp` and its functions.

use super::{query_summary, start, wait_until};
use redoubt_conformance::Server;
use redoubt_conformance::raw_client::RawClient;

const COMMIT_TIMES_QUERY: &str = "SELECT n, pg_xact_commit_timestamp_origin(xmin) FROM t ORDER BY n";
const LAST_COMMIT_QUERY: &str = "SELECT pg_last_committed_xact()";

#[test]
fn commits_have_timestamps_only_while_the_setting_is_on() {
    let server = start("commit-timestamps", &["--copies=1"]);
    let client = &mut RawClient::open_session(server.port);
    assert_eq!(query_summary(client, "CREATE TABLE t AS SELECT 0 n"), "");
    for query in [LAST_COMMIT_QUERY, COMMIT_TIMES_QUERY] {
        assert_eq!(query_summary(client, query), "55000");
    }
    for setting in ["track_commit_timestamp = on", "max_prepared_transactions = 1", "autovacuum = off"] {
        server.psql(&format!("ALTER SYSTEM SET {setting}"));
    }

    let server = Server::start(&server.kill());
    let client = &mut RawClient::open_session(server.port);
    let mut check = |sql: &str, expected: &str| assert_eq!(query_summary(client, sql), expected, "{sql}");
    check("SELECT pg_xact_commit_timestamp('0')", "22023");
    check("SELECT count(pg_xact_commit_timestamp(x)) FROM unnest('{1,2,4000000000}'::xid[]) x", "0");
    check("BEGIN; INSERT INTO t VALUES (1); SAVEPOINT s; INSERT INTO t VALUES (2)", "");
    check("SELECT count(pg_xact_commit_timestamp(xmin)) FROM t; COMMIT", "0");
    check(
        "SELECT count(DISTINCT pg_xact_commit_timestamp(xmin)) FROM t WHERE n > 0 HAVING count(pg_xact_commit_timestamp(xmin)) = 2",
        "1",
    );
    check(
        "SELECT n FROM t, pg_last_committed_xact() l WHERE t.xmin = l.xid AND l.roident = 0 AND now() - l.timestamp BETWEEN '0' AND '1 hour'",
        "1",
    );
    check(
        "BEGIN; INSERT INTO t VALUES (4); SAVEPOINT s; INSERT INTO t VALUES (5); PREPARE TRANSACTION 'p'",
        "",
    );
    check("SELECT pg_xact_commit_timestamp(transaction) IS NULL FROM pg_prepared_xacts", "t");
    check("SELECT pg_replication_origin_create('tool')", "1");
    check("SELECT pg_replication_origin_session_setup('tool')", "");
    check("SELECT pg_replication_origin_xact_setup('0/1', '2020-01-01Z'); INSERT INTO t VALUES (3)", "");
    check(
        "SELECT n FROM t, pg_xact_commit_timestamp_origin(t.xmin) o WHERE o.timestamp = '2020-01-01Z' AND o.roident = 1",
        "3",
    );
    let before = server.psql(COMMIT_TIMES_QUERY);

    let server = Server::start(&server.kill());
    assert_eq!(server.psql(COMMIT_TIMES_QUERY), before);
    let restarted = server.psql("SELECT now()");
    server.psql("COMMIT PREPARED 'p'");
    let later = format!("SELECT n FROM t WHERE pg_xact_commit_timestamp(xmin) >= '{restarted}' ORDER BY n");
    assert_eq!(server.psql(&later), "4\n5");
    server.psql("ALTER SYSTEM RESET track_commit_timestamp");

    let server = Server::start(&server.kill());
    assert_eq!(query_summary(&mut RawClient::open_session(server.port), COMMIT_TIMES_QUERY), "55000");
    server.psql("INSERT INTO t VALUES (6)");
    server.psql("ALTER SYSTEM SET track_commit_timestamp = on");
    let server = Server::start(&server.kill());
    assert_eq!(server.psql("SELECT count(pg_xact_commit_timestamp(xmin)) FROM t"), "0");
}

#[test]
fn a_subscriber_records_the_publishers_commit_times() {
    let arguments = ["--copies=1", "-ctrack_commit_timestamp=on", "-cwal_level=logical"];
    let [publisher, subscriber] = ["publisher", "subscriber"].map(|name| start(name, &arguments));
    publisher.psql("CREATE TABLE t (n int); CREATE PUBLICATION p FOR TABLE t");
    subscriber.psql("CREATE TABLE t (n int)");
    let connection = format!("host=127.0.0.1 port={} user=postgres dbname=postgres", publisher.port);
    subscriber.psql(&format!(
        "CREATE SUBSCRIPTION s CONNECTION '{connection}' PUBLICATION p WITH (copy_data = off)"
    ));
    // Use more transactions than an apply worker would apply individually anyway.
    publisher.psql("DO $$ BEGIN FOR n IN 1..400 LOOP INSERT INTO t VALUES (n); COMMIT; END LOOP; END $$");
    let applied = "SELECT count(*) FROM t, pg_subscription s WHERE (pg_xact_commit_timestamp_origin(t.xmin)).roident = s.oid";
    wait_until("all rows arrive", || subscriber.psql(applied) == "400");
    let times = "SELECT n, extract(epoch FROM pg_xact_commit_timestamp(xmin)) FROM t ORDER BY n";
    assert_eq!(subscriber.psql(times), publisher.psql(times));
}
