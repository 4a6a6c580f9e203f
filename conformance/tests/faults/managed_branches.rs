//! Tests a branch that fills the disk.

use crate::{CREATE_INCOMPRESSIBLE_DATA_SQL, TestFileSystem};
use redoubt_conformance::{Server, unused_port};

#[test]
fn a_branch_that_fills_the_disk_stops_before_its_parent() {
    let Some(disk) = TestFileSystem::with_size("1G") else { return };
    let server = Server::start_with(&disk.0, unused_port(), &["--copies=1", "-carchive_mode=on"]);
    server.psql(CREATE_INCOMPRESSIBLE_DATA_SQL);
    server.psql("SELECT redoubt_create_branch('b')");
    let on_branch = |sql: &str| {
        let output =
            server.psql_command().args(["-Atq", "-U", "postgres@b", "-c", sql]).output().expect("psql runs");
        String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()
    };
    let _filling = disk.fill_leaving_free(250 << 20);
    let ended = on_branch("INSERT INTO ballast SELECT bytes FROM noise, generate_series(1, 2000)");
    assert!(ended.contains("connection"), "{ended}");
    assert!(Server::read_log(&disk.0).contains("branch \"b\" cannot run"), "{}", server.log_tail());
    server.psql("INSERT INTO ballast SELECT bytes FROM noise, generate_series(1, 5)");
    server.psql("SELECT redoubt_reset_branch('b', true)");
    assert_eq!(on_branch("SELECT count(*) FROM ballast"), "0\n");

    server.psql("ALTER SYSTEM SET redoubt.branch_disk_reserve = '2GB'");
    server.psql("SELECT pg_reload_conf()");
    let refusal = server.try_psql("SELECT redoubt_create_branch('c')").expect_err("no space");
    assert!(
        refusal.contains("2048 MB are reserved") && refusal.contains("redoubt.branch_disk_reserve"),
        "{refusal}"
    );
}
