//! Helpers for the member processes of a cluster: reading their status, killing them, and starting one individually.

use crate::redoubt_binary;
use serde_json::Value;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

const PID_WRITE_TIMEOUT: Duration = Duration::from_secs(60);

/// Returns the process ID of a cluster member.
///
/// # Panics
/// If the member is not running.
pub fn member_pid(dir: &Path, member: &str) -> String {
    let path = dir.join(member).join("pid");
    let began = Instant::now();
    // The file is empty while it is being written.
    loop {
        let text =
            std::fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
        if let Some(pid) = text.split_whitespace().next() {
            return pid.to_string();
        }
        assert!(began.elapsed() < PID_WRITE_TIMEOUT, "{} stays empty", path.display());
        std::thread::yield_now();
    }
}

/// Sends a signal to the process of a cluster member.
///
/// # Panics
/// If the member is not running.
pub fn send_signal(dir: &Path, member: &str, signal: &str) {
    let pid = member_pid(dir, member);
    let sent = Command::new("kill").args([signal, &pid]).status().expect("kill runs");
    assert!(sent.success(), "{member} was not running");
    if signal == "-STOP" {
        wait_until_stopped(&pid);
    }
}

/// Waits until a process has stopped. SIGSTOP is delivered to one thread, and the others keep running and serving
/// requests until that thread is scheduled.
pub fn wait_until_stopped(pid: &str) {
    let runs = |stat: String| ![") T ", ") t ", ") Z "].iter().any(|state| stat.contains(state));
    while std::fs::read_to_string(format!("/proc/{pid}/stat")).is_ok_and(runs) {
        std::thread::yield_now();
    }
}

/// Kills a cluster member with SIGKILL and waits until it has exited, so that it can be started again.
///
/// # Panics
/// If the member is not running.
pub fn kill_with_sigkill(dir: &Path, member: &str) {
    let pid = member_pid(dir, member).parse().expect("a process id");
    send_signal(dir, member, "-9");
    while is_running(pid) {
        std::thread::yield_now();
    }
}

/// Whether a process is still running, in the sense that it still holds its ports, files and locks.
pub fn is_running(pid: u32) -> bool {
    // Another process's child may remain as a zombie ("PID (name) Z ..."). A zombie holds no resources once its other
    // threads have ended too: the main thread may end first, but locks are released only when the last one does.
    std::fs::read_to_string(format!("/proc/{pid}/stat")).is_ok_and(|stat| {
        !stat.contains(") Z ")
            || std::fs::read_dir(format!("/proc/{pid}/task")).is_ok_and(|tasks| tasks.count() > 1)
    })
}

/// A cluster member's process that a test has restarted individually. The process is killed on drop.
pub struct MemberProcess(Child);

impl MemberProcess {
    /// Runs `redoubt start --processes` with extra arguments, such as `--node 3`.
    ///
    /// # Panics
    /// If the binary does not start.
    pub fn start(dir: &Path, arguments: &[&str]) -> MemberProcess {
        Self::run(dir, &[&["start", "--processes"], arguments].concat())
    }

    /// Runs any `redoubt` command on a data directory.
    pub fn run(dir: &Path, words: &[&str]) -> MemberProcess {
        Self::run_binary(&redoubt_binary(), dir, words)
    }

    /// Runs a command of the given `redoubt` binary on a data directory.
    pub fn run_binary(binary: &Path, dir: &Path, words: &[&str]) -> MemberProcess {
        let mut command = Command::new(binary);
        command.args(words).arg("-D").arg(dir);
        // Standard error is inherited, so the member's log appears in the test's output.
        command.stdin(Stdio::piped()).stdout(Stdio::null());
        MemberProcess(command.spawn().expect("the binary starts"))
    }
}

impl Drop for MemberProcess {
    fn drop(&mut self) {
        let _gone = self.0.kill();
        let _reaped = self.0.wait();
    }
}

/// Returns the output of `ctl status --json`.
///
/// # Panics
/// If the command fails.
pub fn cluster_status(dir: &Path) -> Value {
    let output = Command::new(redoubt_binary())
        .args(["ctl", "status", "--json", "-D"])
        .arg(dir)
        .output()
        .expect("the binary starts");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    serde_json::from_slice(&output.stdout).expect("ctl status --json prints JSON")
}

/// Returns the writer's part of a status, whether it runs on this machine or another.
pub fn writer_status(status: &Value) -> &Value {
    status.get("remote_writer").unwrap_or(&status["writer"])
}

/// Returns the protection groups in a status.
pub fn protection_groups(status: &Value) -> &[Value] {
    writer_status(status)["groups"].as_array().map_or(&[], Vec::as_slice)
}

/// Returns the numbers of the segments that the writer uses on a node.
pub fn segment_numbers(status: &Value, node: u64) -> Vec<u64> {
    let all = protection_groups(status).iter().filter_map(|group| group["segments"].as_array()).flatten();
    all.filter(|segment| segment["node"] == node).filter_map(|segment| segment["segment"].as_u64()).collect()
}

/// Whether every segment of a storage node has caught up. A segment has caught up if the writer sends records to it, it
/// has all of its protection group's recent records, and it reports that it has joined the quorum.
pub fn is_caught_up(status: &Value, node: u64) -> bool {
    let said = status["nodes"].as_array().into_iter().flatten().filter(|said| said["node"] == node);
    let said: Vec<&Value> = said.filter_map(|said| said["segments"].as_array()).flatten().collect();
    let counts = |name: &Value| said.iter().any(|s| s["segment"] == *name && s["joined"] == true);
    protection_groups(status).iter().all(|group| {
        let mut mine = group["segments"].as_array().into_iter().flatten().filter(|s| s["node"] == node);
        group["change"].is_null()
            && mine.all(|s| {
                s["ready"] == true && s["scl"].as_u64() >= group["tail"].as_u64() && counts(&s["segment"])
            })
    })
}
