//! The running program: its version, the path of its binary, and re-executing it in the same process.

use crate::error::Result;
use parking_lot::Mutex;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use std::hash::{BuildHasher, RandomState};
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::{Arc, OnceLock};

static VERSION: OnceLock<&str> = OnceLock::new();
/// The environment variable that is set in a process that has re-executed itself.
const RESTARTED_ENV_VAR: &str = "REDOUBT_RESTARTED";
/// Set for the instance that the supervisor starts to end a pause, until that instance restarts itself.
pub(crate) const ENDS_PAUSE_ENV_VAR: &str = "REDOUBT_ENDS_PAUSE";

pub(crate) fn set_version(version: &'static str) {
    VERSION.set(version).expect("a process runs one command line");
}

/// Returns the release and its commit hash. Unit tests have no commit hash.
pub(crate) fn version() -> &'static str {
    VERSION.get().copied().unwrap_or(env!("CARGO_PKG_VERSION"))
}

/// Re-executes this process with the same command line. Returns only on failure.
pub(crate) fn re_exec() -> Result<()> {
    re_exec_with_stdin(Stdio::inherit())
}

/// Like [`re_exec`], with a different standard input.
pub(crate) fn re_exec_with_stdin(input: Stdio) -> Result<()> {
    let mut next_run = Command::new(binary_path()?);
    crate::signals::preserve_stop_across_exec(&mut next_run)?;
    let _blocked = crate::signals::preserve_reload_across_exec();
    next_run.env_remove(ENDS_PAUSE_ENV_VAR);
    let error = next_run.args(std::env::args_os().skip(1)).env(RESTARTED_ENV_VAR, "1").stdin(input).exec();
    Err(format!("could not start again: {error}").into())
}

/// Raises the open file limit to its maximum. Every connection is a descriptor of this one process, and the usual soft
/// limit is 1,024.
pub(crate) fn raise_open_file_limit() {
    let maximum = getrlimit(Resource::Nofile).maximum;
    let _keeps_the_old_limit = setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum });
}

/// Returns the limits of `ulimit -d` and `ulimit -v`, in bytes.
pub(crate) fn memory_ulimits() -> [Option<u64>; 2] {
    [Resource::Data, Resource::As].map(|resource| getrlimit(resource).current)
}

/// Makes statements respect `ulimit -d` and `ulimit -v`, if either is set.
///
/// By default jemalloc keeps freed memory mapped, and the C library maps 64 MB for each of many threads, all of which
/// counts against those limits. Both allocators read their options before `main`, so the process re-executes itself
/// once to change the options.
pub(crate) fn apply_memory_ulimits() {
    const JEMALLOC_CONF_ENV_VAR: &str = "_RJEM_MALLOC_CONF";
    const JEMALLOC_UNMAP_FREED_OPTION: &str = "retain:false";
    let (limits, options) = (memory_ulimits(), std::env::var(JEMALLOC_CONF_ENV_VAR).unwrap_or_default());
    if options.contains(JEMALLOC_UNMAP_FREED_OPTION) {
        redoubt_functions::memory::set_address_space_limits(limits);
    } else if limits != [None; 2]
        && let Ok(binary) = binary_path()
    {
        let (mut next_run, mut arguments) = (Command::new(binary), std::env::args_os());
        next_run.arg0(arguments.next().unwrap_or_default()).args(arguments).env("MALLOC_ARENA_MAX", "1");
        let error = next_run
            .env(
                JEMALLOC_CONF_ENV_VAR,
                format!("{options},{JEMALLOC_UNMAP_FREED_OPTION}").trim_start_matches(','),
            )
            .exec();
        tracing::warn!("statements may exceed ulimit -d or -v: could not start again: {error}");
    }
}

/// Returns whether this process was restarted by [`re_exec`].
pub(crate) fn is_restarted() -> bool {
    std::env::var_os(RESTARTED_ENV_VAR).is_some()
}

/// Returns the run ID: a random number that identifies this execution of the program. Unlike the PID, it changes when
/// the process re-executes itself.
pub(crate) fn run_id() -> u64 {
    static RUN_ID: OnceLock<u64> = OnceLock::new();
    *RUN_ID.get_or_init(|| RandomState::new().hash_one(()))
}

/// Returns the path of this program's binary, as determined at the first call. An upgrade may later replace the file at
/// that path.
pub(crate) fn binary_path() -> Result<PathBuf> {
    static BINARY_PATH: OnceLock<Option<PathBuf>> = OnceLock::new();
    // A chroot may have no /proc.
    let find = || std::env::current_exe().ok().or_else(|| std::env::args_os().next().map(PathBuf::from));
    Ok(BINARY_PATH.get_or_init(find).clone().ok_or("could not find this program's executable")?)
}

/// Runs `work` on a new thread, or on the calling thread if a new one cannot be created.
pub(crate) fn spawn_or_run_inline(name: &str, work: impl FnOnce() + Send + 'static) {
    let work = Arc::new(Mutex::new(Some(work)));
    let run = move || work.lock().take().map(|work| work());
    if std::thread::Builder::new().name(name.into()).spawn(run.clone()).is_err() {
        run();
    }
}

/// Quotes an argument for a shell, if it needs quoting.
pub(crate) fn shell_quote(argument: &str) -> String {
    let plain = |c: char| c.is_ascii_alphanumeric() || "-_./:=,@%+".contains(c);
    if !argument.is_empty() && argument.chars().all(plain) {
        return argument.to_owned();
    }
    format!("'{}'", argument.replace('\'', "'\\''"))
}

#[cfg(test)]
mod tests {
    use super::shell_quote;

    #[test]
    fn arguments_are_quoted_for_a_shell() {
        let check = |argument: &str, expect: &str| assert_eq!(shell_quote(argument), expect);
        check("/data/node-1", "/data/node-1");
        check("work_mem=64MB", "work_mem=64MB");
        check("a b", "'a b'");
        check("it's", "'it'\\''s'");
        check("", "''");
    }
}
