//! Reports tests that cannot run on this machine.

use std::io::Write;

/// Reports that something was not tested, and why. The line goes directly to the terminal, because the test harness
/// captures the output of passing tests, and appears in the summary of `make test`.
pub fn report_skipped(what: &str, reason: &str) {
    let line = format!("SKIPPED: {what}: {reason}\n");
    std::io::stderr().write_all(line.as_bytes()).expect("standard error is open");
}
