//! Tests the answers and the buttons of the page Backups.

use super::*;
use redoubt_conformance::s3::{ProxyMode, S3Server, set_credentials};
use std::path::Path;

impl Console {
    /// Starts a server that archives to `location`, and waits for its first base backup.
    pub(super) fn start_archived(dir: &Path, location: &str) -> Console {
        let address = format!("127.0.0.1:{}", unused_port());
        let own = format!("-credoubt.console_address={address}");
        let location = format!("-credoubt.archive_location={location}");
        let port = unused_port();
        let mut command = Server::command(dir, port, &["--copies=1", "-carchive_mode=on", &own, &location]);
        set_credentials(&mut command);
        let console = Console {
            server: Server::start_from_command(command, dir, port),
            url: format!("http://{address}"),
        };
        wait(|| console.backups()["windows"][0].is_object());
        console
    }

    fn backups(&self) -> Value {
        self.request_as("postgres", json!({ "ask": "backups" }))
    }

    /// Clones the cluster as of `target` into a new directory, and returns the clone's rows of the table `t`.
    fn rows_in_clone(&self, target: &Value) -> String {
        let dir = scratch_dir("clone").join("it's a clone");
        let cloned =
            self.request_as("postgres", json!({ "ask": "clone", "directory": dir, "target": target }));
        let shown = cloned["start_command"].as_str().unwrap_or_else(|| panic!("{target}: {cloned}"));
        let words = combined_output(Command::new("sh").arg("-c").arg(format!("printf '%s|' {shown}")));
        assert_eq!(words, format!("redoubt|start|-D|{}|-p|PORT|", dir.display()));
        let port = unused_port();
        let mut command = Server::command(&dir, port, &[]);
        set_credentials(&mut command);
        Server::start_from_command(command, &dir, port)
            .psql("SELECT string_agg(v::text, ' ' ORDER BY v) FROM t")
    }
}

/// Deletes rows after a snapshot, a time and a restore point, and finds them again in clones.
fn check_clones_bring_rows_back(console: &Console) {
    console.server.psql("CREATE TABLE t AS SELECT generate_series(1, 4) AS v");
    let taken = console.request_as("postgres", json!({ "ask": "snapshot", "name": "whole" }));
    assert!(taken["lsn"].is_string(), "{taken}");
    assert_eq!(console.backups()["snapshots"][0]["name"], "whole");
    console.server.psql("DELETE FROM t WHERE v = 4");
    let time =
        console.server.psql(r#"SELECT to_char(now() AT TIME ZONE 'UTC', 'YYYY-MM-DD"T"HH24:MI:SS.US"Z"')"#);
    console.server.psql("DELETE FROM t WHERE v = 3");
    console.server.psql("SELECT pg_create_restore_point('two')");
    console.server.psql("DELETE FROM t WHERE v = 2");
    for (target, rows) in [
        (json!(null), "1"),
        (json!({ "restore_point": "two" }), "1 2"),
        (json!({ "time": time }), "1 2 3"),
        (json!({ "snapshot": "whole" }), "1 2 3 4"),
    ] {
        assert_eq!(console.rows_in_clone(&target), rows, "{target}");
    }
    for target in
        [json!({ "time": "noon" }), json!({ "time": "2001-01-01 00:00+00" }), json!({ "snapshot": "none" })]
    {
        let dir = scratch_dir("clone").join("refused");
        let answer =
            console.request_as("postgres", json!({ "ask": "clone", "directory": dir, "target": target }));
        assert_contains(&answer["error"].to_string(), "409");
        assert!(!dir.join("postgresql.conf").exists());
    }
}

#[test]
fn a_clone_is_made_from_a_snapshot_a_time_or_a_restore_point() {
    check_clones_bring_rows_back(&Console::start_archived(&scratch_dir("backups").join("data"), "archive"));
}

#[test]
fn the_backups_page_works_with_an_archive_in_s3() {
    let Some(store) = S3Server::start() else { return };
    let (url, set_mode) = store.proxied_url("console");
    let console = Console::start_archived(&scratch_dir("backups").join("data"), &url.display().to_string());
    let listed = console.backups();
    assert_contains(&listed["location"].to_string(), "s3://backups/console");
    assert!(listed["base_backups"][0]["bytes"].as_u64() > Some(0), "{listed}");
    check_clones_bring_rows_back(&console);

    let archiver = || console.request_as("postgres", json!({ "ask": "status" }))["writer"]["archiver"].take();
    set_mode(ProxyMode::RejectMatching("/backups", "403 Forbidden"));
    console.server.psql("DELETE FROM t");
    wait(|| archiver()["error"].is_string());
    assert_contains(&console.backups()["error"].to_string(), "409");
    set_mode(ProxyMode::Healthy);
    wait(|| archiver()["error"].is_null());
    assert_eq!(console.backups()["snapshots"][0]["name"], "whole");
}
