//! Tests that a server does not grow when databases are created, used and dropped.

use redoubt_conformance::{Server, scratch_dir, unused_port};

fn resident_mb(server: &Server) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{}/status", server.pid())).expect("the server runs");
    let line = status.lines().find_map(|line| line.strip_prefix("RssAnon:")).expect("Linux reports it");
    line.trim_end_matches("kB").trim().parse::<u64>().expect("a number") / 1024
}

#[test]
fn a_dropped_database_frees_its_catalog_cache() {
    let arguments = ["--copies=1", "-cshared_buffers=32MB"];
    let server = Server::start_with(&scratch_dir("dropped").join("data"), unused_port(), &arguments);
    // Listing all functions puts about 7 MB into the database's cache.
    let commands = ["CREATE DATABASE a", r"\c a", r"\df *", r"\c postgres", "DROP DATABASE a"];
    let use_databases = |count| {
        for _ in 0..count {
            let mut psql = server.psql_command();
            psql.arg("-vON_ERROR_STOP=1").args(commands.iter().flat_map(|command| ["-c", command]));
            let output = psql.output().expect("psql runs");
            assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        }
        resident_mb(&server)
    };
    let (before, after) = (use_databases(10), use_databases(30));
    assert!(after < before + 120, "30 dropped databases took the server from {before} to {after} MB");
}
