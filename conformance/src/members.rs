//! The members of a cluster of processes: what they say, their ends, and starting one by itself.

use crate::redoubt_binary;
use serde_json::Value;
use std::path::Path;
use std::process::{Child, Command, Stdio};

/// A member's process id.
///
/// # Panics
/// When it does not run.
pub fn pid(dir: &Path, member: &str) -> String {
    let path = dir.join(member).join("pid");
    let text = std::fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    text.split_whitespace().next().expect("a process id").to_string()
}

/// Sends a member a signal.
///
/// # Panics
/// When it does not run.
pub fn signal(dir: &Path, member: &str, signal: &str) {
    let pid = pid(dir, member);
    let sent = Command::new("kill").args([signal, &pid]).status().expect("kill runs");
    assert!(sent.success(), "{member} was not running");
    if signal == "-STOP" {
        wait_until_stopped(&pid);
    }
}

/// SIGSTOP goes to one thread. The others run on, and may answer requests, until that one gets a processor.
pub fn wait_until_stopped(pid: &str) {
    let runs = |stat: String| ![") T ", ") t ", ") Z "].iter().any(|state| stat.contains(state));
    while std::fs::read_to_string(format!("/proc/{pid}/stat")).is_ok_and(runs) {
        std::thread::yield_now();
    }
}

/// Kills a member, and waits until it is gone: it may be started again then.
///
/// # Panics
/// When it does not run.
pub fn kill_9(dir: &Path, member: &str) {
    let pid = pid(dir, member).parse().expect("a process id");
    signal(dir, member, "-9");
    while is_running(pid) {
        std::thread::yield_now();
    }
}

/// Whether a process still has its ports, files and locks.
pub fn is_running(pid: u32) -> bool {
    // Somebody else's child may stay as a zombie ("PID (name) Z ..."), which holds nothing any more once its other
    // threads have ended, too: the first may be the first to go, and locks go with the last.
    std::fs::read_to_string(format!("/proc/{pid}/stat")).is_ok_and(|stat| {
        !stat.contains(") Z ")
            || std::fs::read_dir(format!("/proc/{pid}/task")).is_ok_and(|tasks| tasks.count() > 1)
    })
}

/// A member that a test has started again by itself. It ends with the value.
pub struct Member(Child);

impl Member {
    /// `redoubt start --processes` with further arguments: `--node 3`, say.
    ///
    /// # Panics
    /// When the binary does not start.
    pub fn start(dir: &Path, arguments: &[&str]) -> Member {
        Self::run(dir, &[&["start", "--processes"], arguments].concat())
    }

    /// Runs any command of `redoubt` in a directory.
    pub fn run(dir: &Path, words: &[&str]) -> Member {
        Self::run_binary(&redoubt_binary(), dir, words)
    }

    /// The same with another binary.
    pub fn run_binary(binary: &Path, dir: &Path, words: &[&str]) -> Member {
        let mut command = Command::new(binary);
        command.args(words).arg("-D").arg(dir);
        // What it says is shown with the test's own output.
        command.stdin(Stdio::piped()).stdout(Stdio::null());
        Member(command.spawn().expect("the binary starts"))
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        let _gone = self.0.kill();
        let _reaped = self.0.wait();
    }
}

/// What `ctl status --json` says.
///
/// # Panics
/// When it fails.
pub fn status(dir: &Path) -> Value {
    let output = Command::new(redoubt_binary())
        .args(["ctl", "status", "--json", "-D"])
        .arg(dir)
        .output()
        .expect("the binary starts");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    serde_json::from_slice(&output.stdout).expect("ctl status --json prints JSON")
}

/// The writer in a status, on whichever machine it runs.
pub fn writer(status: &Value) -> &Value {
    status.get("remote_writer").unwrap_or(&status["writer"])
}

/// The protection groups in a status.
pub fn groups(status: &Value) -> &[Value] {
    writer(status)["groups"].as_array().map_or(&[], Vec::as_slice)
}

/// The numbers of the segments that the writer has on a node.
pub fn segment_numbers(status: &Value, node: u64) -> Vec<u64> {
    let all = groups(status).iter().filter_map(|group| group["segments"].as_array()).flatten();
    all.filter(|segment| segment["node"] == node).filter_map(|segment| segment["segment"].as_u64()).collect()
}

/// Whether every segment of a node is one that the writer sends records to and that holds what its group had a moment
/// ago, and says of itself that it counts.
pub fn is_complete(status: &Value, node: u64) -> bool {
    let said = status["nodes"].as_array().into_iter().flatten().filter(|said| said["node"] == node);
    let said: Vec<&Value> = said.filter_map(|said| said["segments"].as_array()).flatten().collect();
    let counts = |name: &Value| said.iter().any(|s| s["segment"] == *name && s["joined"] == true);
    groups(status).iter().all(|group| {
        let mut mine = group["segments"].as_array().into_iter().flatten().filter(|s| s["node"] == node);
        group["change"].is_null()
            && mine.all(|s| {
                s["ready"] == true && s["scl"].as_u64() >= group["tail"].as_u64() && counts(&s["segment"])
            })
    })
}
