//! Tests that every commit of a single client flushes the disk. A `kill -9` test cannot show this, because it does not
//! drop the disk's cache.

use redoubt_conformance::disk::{device_flushes, device_needs_flushes};
use redoubt_conformance::{Server, report_skipped, scratch_dir, unused_port};

const COMMIT_COUNT: u64 = 300;

#[test]
fn commits_flush_the_disk() {
    let home = scratch_dir("flushes");
    let flushes = || device_flushes(&home).unwrap_or(0);
    if !device_needs_flushes(&home) || flushes() == 0 {
        return report_skipped(
            "flushes of the disk",
            "this disk needs none, or the kernel does not count them",
        );
    }
    for method in ["auto", "portable"] {
        let server = Server::start_with(
            &home.join(method),
            unused_port(),
            &["-c", &format!("redoubt.io_method={method}")],
        );
        server.psql("CREATE TABLE t (n int)");
        let before = flushes();
        let inserts = (0..COMMIT_COUNT).flat_map(|_| ["-c", "INSERT INTO t VALUES (1)"]);
        assert!(server.psql_command().arg("-q").args(inserts).status().expect("psql runs").success());
        assert!(flushes() - before >= COMMIT_COUNT, "{method}: {} flushes", flushes() - before);
    }
}

/// Traces a server from its start until it accepts queries. Returns its flush and `fadvise` calls, with their file
/// paths.
fn trace_startup_flushes(dir: &std::path::Path) -> String {
    let (port, trace) = (unused_port(), dir.with_extension("trace"));
    let (start, mut strace) = (Server::command(dir, port, &[]), std::process::Command::new("strace"));
    strace
        .args(["-Dfy", "-e", "trace=fsync,fdatasync,fadvise64", "-o"])
        .arg(&trace)
        .arg(start.get_program())
        .args(start.get_args());
    Server::start_from_command(strace, dir, port).kill();
    std::fs::read_to_string(trace).expect("a trace")
}

#[test]
fn startup_flushes_the_files_that_it_depends_on() {
    if !std::process::Command::new("strace")
        .args(["-e", "trace=none", "true"])
        .output()
        .is_ok_and(|run| run.status.success())
    {
        return report_skipped("the flushes of a start", "strace does not run");
    }
    let parent = scratch_dir("flushes").canonicalize().expect("it is there");
    let dir = parent.join("data");
    assert!(
        trace_startup_flushes(&dir).contains(&format!("<{}>", parent.display())),
        "the new directory's own entry"
    );
    let again = trace_startup_flushes(&dir);
    for file in ["log/chunk-00000", "pages/node-0"] {
        let first = again.lines().find(|line| line.contains(file)).expect("it is opened");
        assert!(first.contains("fdatasync("), "what the killed server left in the page cache: {first}");
    }
}
