//! Tests that `huge_pages` reaches the kernel.

use redoubt_conformance::{Server, report_skipped, scratch_dir, unused_port};

const TABLE_KB: u64 = 100_000;

/// Returns the resident size in kB of a process's mappings for which it has requested huge pages.
fn advised_resident_kb(pid: u32) -> u64 {
    let mappings = std::fs::read_to_string(format!("/proc/{pid}/smaps")).expect("the server runs");
    let (mut total_kb, mut resident_kb) = (0, 0);
    for line in mappings.lines() {
        let mut words = line.split_whitespace();
        match words.next() {
            Some("Rss:") => resident_kb = words.next().and_then(|kb| kb.parse().ok()).expect("a size"),
            Some("VmFlags:") if words.any(|word| word == "hg") => total_kb += resident_kb,
            _ => {}
        }
    }
    total_kb
}

#[test]
fn on_requests_huge_pages_for_cached_pages_and_off_forbids_them() {
    let policy = std::fs::read_to_string("/sys/kernel/mm/transparent_hugepage/enabled").unwrap_or_default();
    let is_forbidden = |process: &str| {
        let status = std::fs::read_to_string(format!("/proc/{process}/status")).expect("it runs");
        status.contains("THP_enabled:\t0")
    };
    if policy.is_empty() || policy.contains("[never]") || is_forbidden("self") {
        return report_skipped("huge_pages", "the kernel provides no transparent huge pages");
    }
    // I/O buffers request huge pages under every setting, so the settings are compared.
    let [on_kb, off_kb] = ["on", "off"].map(|setting| {
        let arguments = ["-c", &format!("huge_pages={setting}"), "-c", "shared_buffers=256MB"];
        let server = Server::start_with(&scratch_dir("huge-pages").join("data"), unused_port(), &arguments);
        server
            .psql(&format!("CREATE TABLE t AS SELECT repeat('x', 1000) FROM generate_series(1, {TABLE_KB})"));
        assert_eq!(server.psql("SELECT count(*) FROM t"), TABLE_KB.to_string());
        assert_eq!(is_forbidden(&server.pid().to_string()), setting == "off");
        advised_resident_kb(server.pid())
    });
    assert!(on_kb > off_kb + TABLE_KB / 2, "{on_kb} kB with on, {off_kb} kB with off");
}
