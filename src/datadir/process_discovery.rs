//! Finds the processes of a directory's members through `/proc`: those that run a member's command and hold one of the
//! directory's locks. PID files are not trusted, because they may be stale, or copied from a directory whose server is
//! running.

use crate::datadir::requests;
use crate::error::{Context, Result};
use rustix::io::Errno;
use rustix::process::{Pid, Signal, kill_process};
use std::fs::{self, File, Metadata};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// The lock file of a [`redoubt_io::DirectoryLock`].
const LOCK_FILE: &str = ".lock";
/// The hidden command that runs a branch or a moment.
pub(crate) const BRANCH_COMMAND: &str = "branch-process";

/// The kinds of member process, in the order in which they are stopped. Engines need their storage nodes until they
/// exit.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ProcessKind {
    /// A writer or reader that was started by hand.
    ManuallyStartedInstance,
    /// The `redoubt start` process.
    Server,
    /// A member that `redoubt start` supervises, and that stops with it.
    Supervised,
    /// A branch or a moment. It holds no lock of its parent's directory.
    Branch,
    /// A storage node that was started on its own.
    Node,
}

pub(crate) struct Process {
    pub(crate) pid: Pid,
    pub(crate) kind: ProcessKind,
    arguments: Vec<String>,
    /// The process's start time, which distinguishes it from a later process with the same PID.
    start_ticks: u64,
}

/// Opens the directory's lock file, so that `redoubt stop` and other commands can find this process before it holds the
/// lock, for example while it waits for etcd or a backtrack. The process can be found as long as the returned file is
/// open.
pub(crate) fn make_discoverable(dir: &Path) -> Option<File> {
    File::options().write(true).open(dir.join(LOCK_FILE)).ok()
}

/// Returns the directory's member processes that this user can see, sorted by kind.
pub(crate) fn list_processes(dir: &Path) -> Vec<Process> {
    // A writer that has fenced another has locked only its PID file.
    list_holders(member_dirs(dir).flat_map(|folder| [folder.join(LOCK_FILE), folder.join("pid"), folder]))
}

/// Returns the member processes that have one of `files` open for writing, or locked, sorted by kind.
pub(crate) fn list_holders(files: impl Iterator<Item = PathBuf>) -> Vec<Process> {
    let locks =
        Vec::from_iter(files.filter_map(|path| Some((path.canonicalize().ok()?, path.metadata().ok()?))));
    let pids = dir_entries(Path::new("/proc")).filter_map(|path| path.file_name()?.to_str()?.parse().ok());
    let members = pids.filter_map(Pid::from_raw).filter_map(Process::from_pid);
    let mut found = Vec::from_iter(members.filter(|process| process.writes_or_locks_any(&locks)));
    found.sort_by_key(|process| process.kind);
    found
}

/// Returns whether any member is running. A member in another container can be detected only by its sockets.
pub(crate) fn is_running(dir: &Path) -> bool {
    let listens = |folder: PathBuf| {
        ["owner", "control", "standby"]
            .iter()
            .any(|socket| requests::indicates_process_is_listening(requests::connect(&folder, socket)))
    };
    member_dirs(dir).any(listens) || !list_processes(dir).is_empty()
}

impl Process {
    /// Sends a signal to the process. Does nothing if it has exited.
    pub(crate) fn signal(&self, signal: Signal) -> Result<()> {
        match self.is_alive().then(|| kill_process(self.pid, signal)) {
            None | Some(Ok(()) | Err(Errno::SRCH)) => Ok(()),
            Some(Err(error)) => {
                Err(std::io::Error::from(error)).context(format!("could not signal process {}", self.pid))
            }
        }
    }

    /// Returns whether the process is still running, and so still has its locks and ports.
    pub(crate) fn is_alive(&self) -> bool {
        start_ticks(self.pid) == Some(self.start_ticks)
    }

    /// Returns whether the process has a handler for a signal. Assumes that it does if the system does not report this.
    pub(crate) fn has_handler_for(&self, signal: Signal) -> bool {
        let status = fs::read_to_string(format!("/proc/{}/status", self.pid)).unwrap_or_default();
        let mask = status
            .lines()
            .find_map(|line| u64::from_str_radix(line.strip_prefix("SigCgt:")?.trim(), 16).ok());
        mask.is_none_or(|mask| mask & (1 << (signal.as_raw() - 1)) != 0)
    }

    /// Returns whether the process was started by hand with `redoubt reader`. It may be the writer by now.
    pub(crate) fn is_manually_added_instance(&self) -> bool {
        let command = self.arguments.iter().find(|word| !word.starts_with('-'));
        self.kind == ProcessKind::ManuallyStartedInstance
            && command.is_some_and(|command| command == "reader")
    }

    /// Returns the settings given with `-c` on the process's command line.
    pub(crate) fn command_line_settings(&self) -> Vec<String> {
        let (mut words, mut settings) = (self.arguments.iter(), Vec::new());
        while let Some(word) = words.next() {
            match word.strip_prefix("-c") {
                Some("") => settings.extend(words.next().cloned()),
                attached => {
                    settings.extend(attached.map(|setting| setting.trim_start_matches('=').to_owned()))
                }
            }
        }
        settings
    }

    fn from_pid(pid: Pid) -> Option<Self> {
        let (start_ticks, line) = (start_ticks(pid)?, fs::read(format!("/proc/{pid}/cmdline")).ok()?);
        let arguments = Vec::from_iter(String::from_utf8_lossy(&line).split('\0').skip(1).map(String::from));
        let has = |option| arguments.iter().any(|word| word.split('=').next() == Some(option));
        let kind = match arguments.iter().find(|word| !word.starts_with('-'))?.as_str() {
            "node" | "writer" | "reader" if has("--owned") => ProcessKind::Supervised,
            BRANCH_COMMAND => ProcessKind::Branch,
            "node" => ProcessKind::Node,
            "writer" | "reader" => ProcessKind::ManuallyStartedInstance,
            "start" if has("--node") => ProcessKind::Node,
            "start" if has("--writer") => ProcessKind::ManuallyStartedInstance,
            "start" => ProcessKind::Server,
            _ => return None,
        };
        Some(Self { pid, kind, arguments, start_ticks })
    }

    /// Returns whether the process has one of `files` open for writing, or locked. Files are matched by inode, because
    /// paths differ between containers. Paths are compared only for a file that has several hard links.
    fn writes_or_locks_any(&self, files: &[(PathBuf, Metadata)]) -> bool {
        dir_entries(Path::new(&format!("/proc/{}/fd", self.pid))).any(|descriptor| {
            let Ok(open) = descriptor.metadata() else { return false };
            files.iter().any(|(path, file)| {
                (file.dev(), file.ino()) == (open.dev(), open.ino())
                    && (file.is_dir()
                        || file.nlink() == 1
                        || descriptor.read_link().is_ok_and(|target| target == *path))
                    && is_writable_or_locked(&descriptor)
            })
        })
    }
}

/// Returns whether a file descriptor is writable or locked. Having the file open is not enough to identify a process as
/// a cluster member: other programs, such as backup tools, may read the file and also have `start` on their command
/// line.
fn is_writable_or_locked(descriptor: &Path) -> bool {
    let details = descriptor.with_file_name("../fdinfo").join(descriptor.file_name().unwrap_or_default());
    descriptor.symlink_metadata().is_ok_and(|link| !link.permissions().readonly())
        || fs::read_to_string(details).is_ok_and(|details| details.contains("\nlock:"))
}

/// Returns a process's start time in clock ticks, or `None` once all its threads have exited. A process whose main
/// thread is a zombie may still have other threads running.
fn start_ticks(pid: Pid) -> Option<u64> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    let fields = Vec::from_iter(stat.rsplit_once(')')?.1.split_whitespace());
    let (state, threads, started) = (*fields.first()?, *fields.get(17)?, fields.get(19)?);
    started.parse().ok().filter(|_| state != "Z" || threads != "1")
}

/// Returns the directory and its members' subdirectories. Other subdirectories are left out, because they may belong to
/// another cluster.
pub(crate) fn member_dirs(dir: &Path) -> impl Iterator<Item = PathBuf> {
    let is_own = |path: &PathBuf| {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        ["volume", "origin", "writer", "node-", "instance-"]
            .contains(&name.trim_end_matches(char::is_numeric))
    };
    std::iter::once(dir.to_owned()).chain(dir_entries(dir).filter(is_own))
}

fn dir_entries(dir: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path())
}
