//! Fault injection tests with real processes on a small file system: full disks, and all other faults in sequence.

mod full_disk;
mod full_disk_recovery;
mod managed_branches;
#[path = "../cluster/network.rs"]
mod network;
mod pairs;
mod retention;
mod single_faults;
mod steps;
mod temporary_tables;

use redoubt_conformance::{report_skipped, scratch_dir};
use std::fs::{self, File};
use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};

const DISK_ENV_VAR: &str = "REDOUBT_TEST_DISK";
/// A shell script that makes a file system of `$1` bytes with the command `$2` and mounts it on `$0`, and sets up
/// networking so that routing rules apply before local routes.
const NAMESPACE_SETUP_SCRIPT: &str = r#"truncate -s "$1" "$0.image" && $2 "$0.image" >/dev/null && mkdir -p "$0" && mount -o loop "$0.image" "$0" &&
    rm "$0.image" && rm -df "$0/lost+found" && ip link set lo up && ip rule add pref 100 lookup local && ip rule del pref 0 &&
    shift 2 && exec "$@""#;

/// A private file system for one test, which is also its data directory.
struct TestFileSystem(PathBuf);

impl TestFileSystem {
    /// Returns an ext4 file system. See [`Self::made_by`].
    fn with_size(size: &str) -> Option<TestFileSystem> {
        Self::made_by("mkfs.ext4 -qF -m0", size)
    }

    /// Runs the calling test again as a child process in private namespaces, so that its mounts, network and processes
    /// are cleaned up automatically. Returns the disk in the child process, and `None` in the parent.
    fn made_by(mkfs: &str, size: &str) -> Option<TestFileSystem> {
        if let Some(path) = std::env::var_os(DISK_ENV_VAR) {
            return Some(TestFileSystem(path.into()));
        }
        let (test, path) =
            (std::thread::current().name().expect("a test").to_owned(), scratch_dir("faults").join("data"));
        let inside = || {
            let mut command = Command::new("unshare");
            command
                .args(["-mnpf", "--mount-proc", "--kill-child", "sh", "-c", NAMESPACE_SETUP_SCRIPT])
                .arg(&path)
                .args([size, mkfs])
                // Scratch directories are named after the process ID, which is always 1 inside the namespace.
                .env("TMPDIR", path.parent().expect("a scratch directory"))
                .env(DISK_ENV_VAR, &path);
            command
        };
        if !inside().arg("true").status().is_ok_and(|status| status.success()) {
            report_skipped(&test, &format!("it needs namespaces, a loop device and {mkfs}"));
            return None;
        }
        let status = inside()
            .arg(std::env::current_exe().expect("a path"))
            .args(["--exact", "--nocapture", &test])
            .status();
        assert!(status.expect("unshare runs").success(), "the server's log is beside {}", path.display());
        None
    }

    /// Fills the disk, leaving about `but_bytes` free. The space is released when the returned file is dropped.
    fn fill_leaving_free(&self, but_bytes: u64) -> File {
        let path = self.0.join("filling");
        let file =
            File::create(&path).and_then(|file| fs::remove_file(&path).map(|()| file)).expect("a file");
        let (mut end, mut step) = (0, 1 << 26);
        while step >= 4096 {
            match rustix::fs::fallocate(&file, rustix::fs::FallocateFlags::empty(), end, step) {
                Ok(()) => end += step,
                Err(_) => step /= 4,
            }
        }
        file.set_len(end.saturating_sub(but_bytes)).and_then(|()| file.sync_all()).expect("cut");
        file
    }
}

/// The timeout for anything that must eventually happen.
const TIMEOUT: Duration = Duration::from_secs(120);

fn wait_until(what: &str, mut condition: impl FnMut() -> bool) {
    let deadline = Instant::now() + TIMEOUT;
    while !condition() {
        assert!(Instant::now() < deadline, "never: {what}");
    }
}

/// Creates the table `noise` with a megabyte of incompressible data, and an empty table `ballast` for tests to copy it
/// into.
const CREATE_INCOMPRESSIBLE_DATA_SQL: &str = "CREATE TABLE noise AS SELECT string_agg(sha512(n::text::bytea), '') bytes FROM generate_series(1, 16000) n
    GROUP BY n / 16; CREATE TABLE ballast (LIKE noise)";
