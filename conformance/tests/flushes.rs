//! Every commit of a single client reaches the disk as a flush. `kill -9` cannot show that: it leaves the disk's cache alone.

use redoubt_conformance::disk::{device_flushes, device_needs_flushes};
use redoubt_conformance::{Server, say_skipped, scratch_dir, unused_port};

const COMMITS: u64 = 300;

#[test]
fn commits_flush_the_disk() {
    let home = scratch_dir("flushes");
    let flushes = || device_flushes(&home).unwrap_or(0);
    if !device_needs_flushes(&home) || flushes() == 0 {
        return say_skipped("flushes of the disk", "this disk needs none, or the kernel does not count them");
    }
    for method in ["auto", "portable"] {
        let server = Server::start_with(
            &home.join(method),
            unused_port(),
            &["-c", &format!("redoubt.io_method={method}")],
        );
        server.psql("CREATE TABLE t (n int)");
        let before = flushes();
        let inserts = (0..COMMITS).flat_map(|_| ["-c", "INSERT INTO t VALUES (1)"]);
        assert!(server.psql_command().arg("-q").args(inserts).status().expect("psql runs").success());
        assert!(flushes() - before >= COMMITS, "{method}: {} flushes", flushes() - before);
    }
}
