//! A wall clock that a test can set, for the processes that it chooses. Their monotonic clock stays as it is.

use crate::server::{Server, fetched, scratch_dir};
use std::fs;
use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant, UNIX_EPOCH};

/// See the module. It works by Debian's libfaketime.
pub struct ShiftedClock {
    library: PathBuf,
    offset_file: PathBuf,
}

impl ShiftedClock {
    /// One that shows the right time.
    pub fn right() -> Self {
        let folders = fs::read_dir(fetched("faketime").join("usr/lib")).expect("a folder").flatten();
        let library = folders
            .map(|folder| folder.path().join("faketime/libfaketimeMT.so.1"))
            .find(|path| path.exists());
        let clock =
            Self { library: library.expect("libfaketime"), offset_file: scratch_dir("clock").join("offset") };
        clock.shift(0);
        clock
    }

    /// Has a command and its children read this clock.
    pub fn give_to<'a>(&self, command: &'a mut Command) -> &'a mut Command {
        let switches = ["FAKETIME_CACHE_DURATION", "FAKETIME_DONT_FAKE_MONOTONIC", "NO_FAKE_STAT"];
        command
            .env("LD_PRELOAD", &self.library)
            .env("FAKETIME_TIMESTAMP_FILE", &self.offset_file)
            .envs(switches.map(|name| (name, "1")))
    }

    /// Puts it so far ahead of the right time. A running process sees that within two seconds.
    pub fn shift(&self, offset_s: i64) {
        let new = self.offset_file.with_extension("new");
        fs::write(&new, format!("{offset_s:+}\n"))
            .and_then(|()| fs::rename(new, &self.offset_file))
            .expect("written");
    }

    /// The same, and waits until a server sees it.
    pub fn shift_for(&self, server: &Server, offset_s: i64) {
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
