//! Tests upgrading from storage format 4 when replication slots still have unconsumed changes (`upgrade/slots.sql`).

use crate::upgrade::unpack_old_directory;
use redoubt_conformance::{Server, unused_port};

#[test]
fn slots_from_an_old_release_decode_both_old_and_new_changes() {
    let server =
        Server::start_with(&unpack_old_directory("format-4-slots"), unused_port(), &["-cwal_level=logical"]);
    let rows_of = |view| server.psql(&format!("TABLE {view} ORDER BY reading, ordinality"));
    assert_eq!(rows_of("unread"), rows_of("decoded_by_release"));

    server.psql(
        "SELECT pg_replication_origin_session_setup('elsewhere'); INSERT INTO t VALUES (5, 'replayed')",
    );
    server.psql("INSERT INTO t VALUES (6, 'local')");
    let inserted = r"SELECT reading, string_agg(substring(data, 'INSERT: id\[integer\]:(\d)'), ' ' ORDER BY ordinality)
        FROM unread WHERE reading <> 'bytes' GROUP BY 1 ORDER BY 1";
    assert_eq!(server.psql(inserted), "all|1 2 3 5 6\nlocal|1 3 6");
}
