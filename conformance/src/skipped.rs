//! Tests that a machine cannot run say so.

use std::io::Write;

/// Tells the terminal (the test harness swallows what a passing test prints) and the summary of `make test` that
/// something was not tested, and why.
pub fn say_skipped(what: &str, reason: &str) {
    let line = format!("SKIPPED: {what}: {reason}\n");
    std::io::stderr().write_all(line.as_bytes()).expect("standard error is open");
}
