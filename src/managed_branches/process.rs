//! Starts the process of a branch or a moment, and ends it with this server.

use super::child::ChildSpec;
use super::failure::Failure;
use super::folder::{Folder, HUNG_AFTER};
use super::list::OriginSummary;
use super::wait_for_message;
use crate::datadir::process_discovery::BRANCH_COMMAND;
use crate::error::{Context, Error, Result};
use crate::program;
use parking_lot::{Condvar, Mutex};
use redoubt_error::{PgError, code};
use redoubt_session::branches::InterruptCheck;
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::Shutdown;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command};
use std::sync::{Arc, mpsc};
use std::thread;

/// A longer line of a branch's log is split.
const MAX_LOG_LINE_BYTES: u64 = 1 << 20;

/// The processes that this server has started.
#[derive(Default)]
pub(super) struct Children {
    state: Mutex<ChildrenState>,
    one_has_ended: Condvar,
}

#[derive(Default)]
struct ChildrenState {
    /// The socket that is each process's standard input, and its folder, by PID. A process ends when its socket is closed.
    lifelines: BTreeMap<u32, (UnixStream, Folder)>,
    is_server_stopping: bool,
}

impl Children {
    /// Starts a process, and returns once it accepts connections or, if it only builds, once it has finished. The
    /// process inherits `running_lock` as its standard output, and so holds it until it is gone.
    pub(super) fn run(
        self: &Arc<Self>,
        spec: &ChildSpec,
        running_lock: File,
        check: InterruptCheck<'_>,
    ) -> Result<OriginSummary> {
        let (mut lifeline, input) = UnixStream::pair()?;
        let (reports, kept) = (BufReader::new(lifeline.try_clone()?), lifeline.try_clone()?);
        let mut state = self.state.lock();
        if state.is_server_stopping {
            return Err(PgError::new(code::CANNOT_CONNECT_NOW, "the database system is shutting down").into());
        }
        // An upgrade may already have replaced the file from which this process was started.
        let child = Command::new("/proc/self/exe")
            .arg0(program::binary_path()?)
            .arg(BRANCH_COMMAND)
            .arg(&spec.folder.0)
            .stdin(OwnedFd::from(input))
            .stdout(running_lock)
            .stderr(std::process::Stdio::piped())
            .process_group(0)
            .spawn()
            .context("could not start a process")?;
        let (children, name, (reported, report)) = (self.clone(), spec.name.clone(), mpsc::channel());
        let (pid, label) = (child.id(), spec.label());
        let watch = move || {
            copy_log_until_exit(child, name.as_deref());
            children.state.lock().lifelines.remove(&pid);
            children.one_has_ended.notify_all();
        };
        let thread = || thread::Builder::new().name("redoubt-branch".into());
        thread().spawn(watch).map_err(Error::ThreadSpawn)?;
        state.lifelines.insert(pid, (kept, spec.folder.clone()));
        drop(state);
        let mut exchange = || -> Result<OriginSummary> {
            lifeline.write_all((serde_json::to_string(spec)? + "\n").as_bytes())?;
            let line = wait_for_message(&report, check)?.flatten();
            let line: String =
                line.ok_or_else(|| format!("the process of {label} has failed; see the server's log"))?;
            Ok(serde_json::from_str::<Result<OriginSummary, Failure>>(&line)??)
        };
        let read_report = move || drop(reported.send(reports.lines().next().and_then(Result::ok)));
        let outcome = thread().spawn(read_report).map_err(Error::ThreadSpawn).and_then(|_| exchange());
        if outcome.is_err() {
            let _it_has_ended = lifeline.shutdown(Shutdown::Both);
        }
        outcome
    }

    /// Ends all processes, and waits for them. Those that hang are killed.
    pub(super) fn end_all(&self) {
        let mut state = self.state.lock();
        state.is_server_stopping = true;
        state.lifelines.values().for_each(|(lifeline, _)| drop(lifeline.shutdown(Shutdown::Both)));
        self.one_has_ended.wait_while_for(&mut state, |state| !state.lifelines.is_empty(), HUNG_AFTER);
        for error in state.lifelines.values().filter_map(|(_, folder)| folder.kill_process().err()) {
            tracing::warn!(%error, "could not end a branch");
        }
    }
}

/// Copies a process's log into this server's. Of a moment, which has no `name`, only warnings and errors are kept.
fn copy_log_until_exit(mut child: Child, name: Option<&str>) {
    let mut log = BufReader::new(child.stderr.take().expect("it is piped"));
    let (mut bytes, branch) = (Vec::new(), name.unwrap_or("(past)"));
    while log.by_ref().take(MAX_LOG_LINE_BYTES).read_until(b'\n', &mut bytes).is_ok_and(|count| count > 0) {
        let line = String::from_utf8_lossy(&bytes);
        let after_time = line.split_once(' ').and_then(|(_, rest)| rest.trim().split_once(' '));
        match after_time {
            Some(("ERROR", text)) => tracing::error!(branch, "{text}"),
            Some(("WARN", text)) => tracing::warn!(branch, "{text}"),
            Some(("INFO", _)) if name.is_none() => {}
            Some(("INFO", text)) => tracing::info!(branch, "{text}"),
            _ => tracing::info!(branch, "{}", line.trim_end()),
        }
        bytes.clear();
    }
    if let Ok(status) = child.wait()
        && !status.success()
    {
        tracing::warn!(branch, %status, "the process has failed");
    }
}
