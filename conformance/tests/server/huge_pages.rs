//! Tests that `huge_pages` reaches the memory of the buffer pool.

use redoubt_conformance::{Server, report_skipped, scratch_dir, unused_port};
use std::path::Path;

const TABLE_KB: u64 = 100_000;

/// Returns the resident size in kB of a process's mappings that have this flag in `/proc/PID/smaps`.
fn resident_kb_with_flag(pid: u32, flag: &str) -> u64 {
    let mappings = std::fs::read_to_string(format!("/proc/{pid}/smaps")).expect("the server runs");
    let (mut total_kb, mut resident_kb) = (0, 0);
    for line in mappings.lines() {
        let mut words = line.split_whitespace();
        match words.next() {
            Some("Rss:") => resident_kb = words.next().and_then(|kb| kb.parse().ok()).expect("a size"),
            Some("VmFlags:") if words.any(|word| word == flag) => total_kb += resident_kb,
            _ => {}
        }
    }
    total_kb
}

#[test]
fn the_kernel_is_advised_about_the_memory_of_cached_pages() {
    if !Path::new("/sys/kernel/mm/transparent_hugepage").exists() {
        return report_skipped("huge_pages", "the kernel has no transparent huge pages");
    }
    // Thread stacks and I/O buffers have one of these flags under every setting, so the settings are compared.
    let [on, off] = ["on", "off"].map(|setting| {
        let arguments = ["-c", &format!("huge_pages={setting}"), "-c", "shared_buffers=256MB"];
        let server = Server::start_with(&scratch_dir("huge-pages").join("data"), unused_port(), &arguments);
        server
            .psql(&format!("CREATE TABLE t AS SELECT repeat('x', 1000) FROM generate_series(1, {TABLE_KB})"));
        assert_eq!(server.psql("SELECT count(*) FROM t"), TABLE_KB.to_string());
        ["hg", "nh"].map(|flag| resident_kb_with_flag(server.pid(), flag))
    });
    assert!(on[0] > off[0] + TABLE_KB / 2, "advised to use huge pages: {on:?} and {off:?}");
    assert!(off[1] > on[1] + TABLE_KB / 2, "advised not to use them: {on:?} and {off:?}");
}
