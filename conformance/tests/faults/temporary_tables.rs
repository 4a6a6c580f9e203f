//! Tests temporary tables on a disk that they share with the storage nodes.

use crate::TestFileSystem;
use redoubt_conformance::{PsqlSession, Server, unused_port};

const FILL_SQL: &str = "INSERT INTO t SELECT n, repeat('x', 1900) FROM generate_series(1001, 200000) n;";

#[test]
fn a_temporary_table_does_not_take_the_last_of_the_disk() {
    let Some(disk) = TestFileSystem::with_size("1G") else { return };
    let server = Server::start_with(&disk.0, unused_port(), &["-c", "shared_buffers=8MB"]);
    let mut session = PsqlSession::start(&server);
    let create =
        "CREATE TEMP TABLE t (n int PRIMARY KEY, pad text); INSERT INTO t SELECT generate_series(1, 1000);";
    assert_eq!(session.run(create), "00000");
    let _filling = disk.fill_leaving_free(140 << 20);
    for freeing in ["VACUUM t;", "TRUNCATE t;"] {
        assert_eq!(session.run(FILL_SQL), "53100");
        server.psql("CREATE TABLE kept AS SELECT generate_series(1, 20000); DROP TABLE kept");
        assert_eq!(
            server.psql(
                "CREATE TEMP TABLE small (n int PRIMARY KEY); INSERT INTO small VALUES (1) RETURNING n"
            ),
            "1"
        );
        assert_eq!(session.run("SELECT sum(n) FROM t;"), "00000");
        assert_eq!(session.last_output, ["500500"]);
        assert_eq!(session.run(freeing), "00000");
    }
    assert_eq!(session.run(&FILL_SQL.replace("200000", "2500")), "00000");
    assert!(!Server::read_log(&disk.0).contains("the disk is full"));
}
