//! Tests starts that must fail: each prints one clear line, exits with a non-zero code, and changes nothing.

use redoubt_conformance::{Server, redoubt_binary, scratch_dir, unused_port};
use std::fs;
use std::net::TcpListener;
use std::path::Path;
use std::process::Command;

fn check_startup_error(exit: redoubt_conformance::ExitReport, expect: &str) {
    assert!(exit.code.is_some_and(|code| code != 0), "{exit:?}");
    let lines: Vec<&str> = exit.stderr.lines().filter(|line| !line.is_empty()).collect();
    assert_eq!(lines.len(), 1, "one line, not {:?}", exit.stderr);
    assert!(lines[0].contains(expect), "{:?} does not say {expect:?}", lines[0]);
}

#[test]
fn a_second_start_on_a_live_directory_is_refused() {
    let dir = scratch_dir("second").join("data");
    let server = Server::start(&dir);
    check_startup_error(
        Server::start_expecting_failure(&dir, unused_port(), &[]),
        "is in use by another server",
    );
    assert_eq!(server.psql("SELECT 1"), "1");
}

#[test]
fn startup_refuses_a_directory_that_another_server_is_initializing() {
    let dir = scratch_dir("making").join("data");
    let server = Server::start_with(&dir, unused_port(), &["--copies=1"]);
    server.psql("CREATE TABLE t AS SELECT 1");
    // This is how the directory looks until the first start has created the catalogs.
    let (finished, unfinished) = (dir.join("REDOUBT_VERSION"), dir.join("REDOUBT_UNFINISHED"));
    fs::rename(&finished, &unfinished).expect("renamed");
    for arguments in [&[][..], &["--processes"]] {
        check_startup_error(
            Server::start_expecting_failure(&dir, unused_port(), arguments),
            "is in use by another",
        );
    }
    fs::rename(&unfinished, &finished).expect("renamed");
    assert_eq!(Server::start(&server.kill()).psql("TABLE t"), "1");
}

#[test]
fn a_new_data_directory_can_also_be_the_unix_socket_directory() {
    let dir = scratch_dir("socket").join("data");
    fs::create_dir(&dir).expect("made");
    let sockets = format!("-cunix_socket_directories={0},{0}/..", dir.display());
    let server = Server::start_with(&dir, unused_port(), &["--copies=1", &sockets]);
    assert_eq!(server.psql("SELECT 1"), "1");
}

#[test]
fn a_port_in_use_is_rejected_before_anything_is_created() {
    let dir = scratch_dir("port").join("data");
    let taken = TcpListener::bind(("127.0.0.1", 0)).expect("a port");
    let port = taken.local_addr().expect("bound").port();
    check_startup_error(Server::start_expecting_failure(&dir, port, &[]), "cannot listen on 127.0.0.1");
    assert!(!dir.exists(), "nothing may be made for a server that cannot listen");
}

#[test]
fn an_unrelated_directory_is_rejected_and_not_modified() {
    let dir = scratch_dir("foreign");
    fs::write(dir.join("letter.txt"), "dear").expect("written");
    check_startup_error(
        Server::start_expecting_failure(&dir, unused_port(), &[]),
        "is not empty and is not a Redoubt data directory",
    );
    let names: Vec<_> =
        fs::read_dir(&dir).expect("readable").map(|entry| entry.expect("entry").file_name()).collect();
    assert_eq!(names, ["letter.txt"]);
}

#[test]
fn a_data_directory_with_an_unknown_format_version_is_refused() {
    let dir = scratch_dir("version").join("data");
    assert_eq!(Server::start(&dir).stop(), Some(0));
    let file = dir.join("REDOUBT_VERSION");
    fs::write(&file, "999\n").expect("written");
    check_startup_error(Server::start_expecting_failure(&dir, unused_port(), &[]), "format version 999");
    assert_eq!(fs::read_to_string(&file).expect("readable"), "999\n");
}

/// Returns the value of a setting, as printed by `redoubt start -C`.
fn printed_setting(dir: &Path, name: &str, more: &[&str]) -> String {
    let mut redoubt = Command::new(redoubt_binary());
    let output = redoubt.arg("start").arg("-D").arg(dir).args(["-C", name]).args(more).output();
    let output = output.expect("the binary runs");
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).expect("text").trim_end().to_string()
}

#[test]
fn settings_can_be_printed_without_starting_the_server() {
    let dir = scratch_dir("told").join("data");
    assert_eq!(printed_setting(&dir, "shared_buffers", &["-c", "shared_buffers=1GB"]), "131072");
    assert_eq!(printed_setting(&dir, "timezone", &[]), "GMT");
    // The default, in pages, is a quarter of the machine's memory or of the container's limit.
    let pages: u64 = printed_setting(&dir, "shared_buffers", &[]).parse().expect("a number");
    let memory = fs::read_to_string("/proc/meminfo").expect("Linux tells its memory");
    let total_kib =
        memory.split_whitespace().nth(1).and_then(|kib| kib.parse::<u64>().ok()).expect("MemTotal");
    assert!((16_384..=(total_kib / 4 / 8).max(16_384)).contains(&pages), "{pages} pages of {total_kib} KiB");
    assert!(!dir.exists());
}

#[test]
fn the_default_of_log_lazy_size_follows_the_size_of_the_log() {
    let dir = scratch_dir("lazy").join("data");
    for (arguments, kilobytes) in [
        (&[][..], "524288"),
        (&["-credoubt.log_size=256MB"], "65536"),
        (&["-credoubt.log_size=128MB", "-credoubt.log_size=8GB"], "524288"),
        (&["-credoubt.log_lazy_size=16MB", "-credoubt.log_size=256MB"], "16384"),
    ] {
        assert_eq!(printed_setting(&dir, "redoubt.log_lazy_size", arguments), kilobytes, "{arguments:?}");
    }
    let server = Server::start_with(&dir, unused_port(), &["-credoubt.log_size=256MB"]);
    assert_eq!(server.psql("SHOW redoubt.log_lazy_size"), "64MB");
}

#[test]
fn an_unusable_setting_is_refused() {
    let dir = scratch_dir("setting").join("data");
    let exit = Server::start_expecting_failure(&dir, unused_port(), &["-c", "archive_mode=always"]);
    check_startup_error(exit, "setting archive_mode to \"always\" is not supported yet");
    check_startup_error(
        Server::start_expecting_failure(&dir, unused_port(), &["-c", "nonsense=1"]),
        "unrecognized configuration parameter \"nonsense\"",
    );
    // `hba_file` is read-only: it only reports the file's location.
    check_startup_error(
        Server::start_expecting_failure(&dir, unused_port(), &["-c", "hba_file=/elsewhere"]),
        "parameter \"hba_file\" cannot be changed",
    );
    assert!(!dir.exists());
}
