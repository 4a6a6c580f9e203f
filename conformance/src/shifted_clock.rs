//! A wall clock that a test can shift for selected processes. Their monotonic clock is not affected.

use crate::server::{Server, fetch_package, scratch_dir};
use std::fs;
use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant, UNIX_EPOCH};

/// A shiftable wall clock, implemented with Debian's libfaketime.
pub struct ShiftedClock {
    library: PathBuf,
    offset_file: PathBuf,
}

impl ShiftedClock {
    /// Creates a clock that shows the real time.
    pub fn unshifted() -> Self {
        let folders = fs::read_dir(fetch_package("faketime").join("usr/lib")).expect("a folder").flatten();
        let library = folders
            .map(|folder| folder.path().join("faketime/libfaketimeMT.so.1"))
            .find(|path| path.exists());
        let clock =
            Self { library: library.expect("libfaketime"), offset_file: scratch_dir("clock").join("offset") };
        clock.shift(0);
        clock
    }

    /// Makes a command and its child processes use this clock.
    pub fn apply_to<'a>(&self, command: &'a mut Command) -> &'a mut Command {
        let switches = ["FAKETIME_CACHE_DURATION", "FAKETIME_DONT_FAKE_MONOTONIC", "NO_FAKE_STAT"];
        command
            .env("LD_PRELOAD", &self.library)
            .env("FAKETIME_TIMESTAMP_FILE", &self.offset_file)
            .envs(switches.map(|name| (name, "1")))
    }

    /// Sets the clock `offset_s` seconds ahead of the real time. A running process sees the change within two seconds.
    pub fn shift(&self, offset_s: i64) {
        let new = self.offset_file.with_extension("new");
        fs::write(&new, format!("{offset_s:+}\n"))
            .and_then(|()| fs::rename(new, &self.offset_file))
            .expect("written");
    }

    /// Sets the clock `offset_s` seconds ahead of the real time, and waits until the server sees the change.
    pub fn shift_and_wait(&self, server: &Server, offset_s: i64) {
        self.shift(offset_s);
        let expected_s = || UNIX_EPOCH.elapsed().expect("after 1970").as_secs_f64() + offset_s as f64;
        let shown_s = || server.psql("SELECT extract(epoch FROM now())").parse::<f64>().expect("a number");
        let deadline = Instant::now() + Duration::from_secs(120);
        while ![expected_s(), shown_s(), expected_s()].is_sorted() {
            assert!(Instant::now() < deadline, "the server's clock is not shifted");
            std::thread::park_timeout(Duration::from_millis(100));
        }
    }
}
