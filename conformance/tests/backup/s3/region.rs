//! Simulates another region with a network namespace that has only a loopback interface.

use redoubt_conformance::report_skipped;
use rustix::thread::move_into_link_name_space;
use std::fs::File;
use std::os::fd::AsFd;
use std::process::Command;

/// A simulated region: a separate network namespace, or the test's current one if it lacks the privilege to create one.
pub(super) struct Region(Option<File>);

impl Region {
    pub(super) fn new(name: &str) -> Region {
        let name = format!("redoubt-{}-{name}", std::process::id());
        let ip = |words: String| {
            Command::new("ip").args(words.split(' ')).output().is_ok_and(|output| output.status.success())
        };
        let is_made = ip(format!("netns add {name}")) && ip(format!("-n {name} link set lo up"));
        let namespace = File::open(format!("/run/netns/{name}")).ok().filter(|_| is_made);
        // The namespace exists for as long as the file is open.
        ip(format!("netns del {name}"));
        if namespace.is_none() {
            report_skipped("a standby in a network namespace", "ip netns add has failed");
        }
        Region(namespace)
    }

    /// Runs `work` so that the sockets and processes that it creates are in this region's network namespace.
    pub(super) fn run<T>(&self, work: impl FnOnce() -> T) -> T {
        let Some(namespace) = &self.0 else { return work() };
        let home = File::open("/proc/thread-self/ns/net").expect("its own namespace");
        move_into_link_name_space(namespace.as_fd(), None).expect("there");
        let result = work();
        move_into_link_name_space(home.as_fd(), None).expect("back");
        result
    }
}
