//! Tests that a cluster on a full disk gets a new writer, which can free space.

use crate::{CREATE_INCOMPRESSIBLE_DATA_SQL, TestFileSystem, wait_until};
use redoubt_conformance::{Server, members, redoubt_binary, unused_port};
use std::fs::File;
use std::process::Command;

const INSERT_SQL: &str = "INSERT INTO ballast SELECT bytes FROM noise";

/// Starts a cluster with a reader. Its tail segments have a disk with room, so they take the batch that the full
/// segments cannot, and a recovery must copy that batch.
fn start(disk: &TestFileSystem) -> Server {
    for node in ["node-2", "node-4", "node-6"] {
        std::fs::create_dir(disk.0.with_file_name(node)).expect("a directory");
    }
    let arguments = [
        "--processes",
        "--readers=1",
        "-credoubt.disk_full_notice_s=1",
        "-credoubt.log_size=128MB",
        "-credoubt.shards=1",
        "-credoubt.file_cache_size=0",
        "-cwal_consistency_checking=",
    ];
    let port = unused_port();
    assert_eq!(Server::start_with(&disk.0, port, &arguments).stop(), Some(0));
    for node in ["node-2", "node-4", "node-6"] {
        let (inside, outside) = (disk.0.join(node), disk.0.with_file_name(node));
        let moved = Command::new("mv").arg("-T").arg(&inside).arg(&outside).status();
        assert!(moved.expect("mv runs").success());
        std::os::unix::fs::symlink(outside, inside).expect("a link");
    }
    let server = Server::start_with(&disk.0, port, &arguments);
    wait_until("the reader follows", || server.psql("SELECT state FROM pg_stat_replication") == "streaming");
    server.psql(CREATE_INCOMPRESSIBLE_DATA_SQL);
    server
}

/// Inserts until the disk is full. Returns the file that takes the rest of the disk, and the rows acknowledged.
fn fill(disk: &TestFileSystem, server: &Server) -> (File, usize) {
    let filling = disk.fill_leaving_free(150 << 20);
    let inserts = std::iter::repeat_with(|| server.try_psql(INSERT_SQL)).take_while(Result::is_ok).count();
    assert!(Server::read_log(&disk.0).contains("the disk is full; writes wait"));
    (filling, inserts * 1001)
}

fn check_dropping_a_table_resumes_writes(server: &Server) {
    server.psql("DROP TABLE ballast");
    wait_until("writes resume", || {
        server.try_psql("CREATE TABLE IF NOT EXISTS again AS TABLE noise").is_ok()
    });
    assert_eq!(server.psql("SELECT count(*) FROM again"), "1001");
}

fn check_next_writer_starts(end_writer: fn(&Server)) {
    let Some(disk) = TestFileSystem::with_size("1G") else { return };
    let server = start(&disk);
    let (_filling, acknowledged) = fill(&disk, &server);
    end_writer(&server);
    let is_whole = format!(
        "SELECT aurora_db_instance_identifier(), pg_is_in_recovery(), count(*) >= {acknowledged} FROM ballast"
    );
    wait_until("the next writer has every commit", || {
        server.try_psql(&is_whole).as_deref() == Ok("instance-2|f|t")
    });
    check_dropping_a_table_resumes_writes(&server);
}

#[test]
fn a_writer_starts_after_a_switchover() {
    check_next_writer_starts(|server| {
        let switched =
            Command::new(redoubt_binary()).args(["ctl", "failover", "-D"]).arg(&server.dir).status();
        assert!(switched.expect("the binary starts").success());
    });
}

#[test]
fn a_writer_starts_after_a_crash() {
    check_next_writer_starts(|server| members::kill_with_sigkill(&server.dir, "writer"));
}

#[test]
fn a_paused_reader_does_not_keep_the_space_of_a_dropped_table() {
    let Some(disk) = TestFileSystem::with_size("1G") else { return };
    let server = start(&disk);
    let (_filling, _) = fill(&disk, &server);
    let mut pause = server.psql_command();
    pause.args(["-p", &(server.port + 3).to_string(), "-qc", "SELECT pg_wal_replay_pause()"]);
    assert!(pause.output().expect("psql runs").status.success());
    check_dropping_a_table_resumes_writes(&server);
}
