//! Tests replication origins that an external tool manages itself.

use super::{query_summary, start};
use redoubt_conformance::Server;
use redoubt_conformance::raw_client::RawClient;

#[test]
fn a_replication_origin_advances_on_commit_and_survives_a_crash() {
    let server = start("origins", &[]);
    let (client, other) =
        (&mut RawClient::open_session(server.port), &mut RawClient::open_session(server.port));
    assert_eq!(
        query_summary(client, "CREATE TABLE t (n int); SELECT pg_replication_origin_create('tool')"),
        "1"
    );
    assert_eq!(query_summary(client, "SELECT pg_replication_origin_create('tool')"), "23505");
    assert_eq!(query_summary(client, "SELECT pg_replication_origin_session_setup('tool')"), "");
    assert_eq!(query_summary(other, "SELECT pg_replication_origin_session_setup('tool')"), "55006");
    assert_eq!(query_summary(other, "SELECT pg_replication_origin_drop('tool')"), "55006");
    for (n, end) in [(1, "COMMIT"), (2, "ROLLBACK"), (3, "")] {
        let position = format!("SELECT pg_replication_origin_xact_setup('0/{n}', now())");
        assert_eq!(
            query_summary(client, &format!("BEGIN; {position}; INSERT INTO t VALUES ({n}); {end}")),
            ""
        );
    }
    let server = Server::start(&server.kill());
    assert_eq!(server.psql("SELECT n, remote_lsn FROM t, pg_replication_origin_status"), "1|0/1");
    server.psql("BEGIN; SELECT pg_replication_origin_advance('tool', '0/9'); ROLLBACK");
    let server = Server::start(&server.kill());
    assert_eq!(server.psql("SELECT pg_replication_origin_progress('tool', true)"), "0/9");
    server.psql("SELECT pg_replication_origin_drop('tool'); SELECT pg_replication_origin_create('next')");
    assert_eq!(server.psql("SELECT pg_replication_origin_progress('next', true) IS NULL"), "t");
}
