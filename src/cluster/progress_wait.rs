//! Waits for a cluster member. The timeout applies to the time without progress, so a member that is merely slow never
//! fails a command.

use crate::error::{Error, Result};
use redoubt_session::cluster::{Member, Role};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// How long a command waits for a cluster member that shows no progress.
pub(crate) const STALL_TIMEOUT: Duration = Duration::from_secs(120);
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// How often a command reminds the user that it is still waiting. The command cannot distinguish a member that is alive
/// but stuck from a slow one, so the user must decide.
const REMINDER_INTERVAL: Duration = Duration::from_secs(30);
/// How often progress is checked.
const PROGRESS_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How many successive process starts of one cluster member count as progress: the process that is stopping, its
/// replacement, and one retry. A member that keeps crashing is not making progress.
const MAX_PROCESS_STARTS: usize = 3;

/// A progress indicator: the run ID of a member's process, and a number that changes while that process is making
/// progress.
pub(crate) type ProgressMark = (u64, u64);

/// The last progress counter seen from each member process, keyed by the process's run ID.
#[derive(Default)]
struct ProgressByProcess(BTreeMap<u64, u64>);

impl ProgressByProcess {
    fn record_and_check_progress(&mut self, (run, mark): ProgressMark) -> bool {
        self.0.insert(run, mark).is_some_and(|before| before != mark) && self.0.len() <= MAX_PROCESS_STARTS
    }
}

/// Polls `look` until it returns a value. Fails if the progress mark that `sign` returns shows no progress for
/// [`STALL_TIMEOUT`]. `awaited` describes the wait, such as "node-1 to catch up". The caller must be safe to kill
/// during the wait.
pub(crate) fn wait_while_progressing<T>(
    awaited: &str,
    sign: impl Fn() -> Option<ProgressMark>,
    look: impl Fn() -> Option<T>,
) -> Result<T> {
    let late = || {
        format!("gave up waiting for {awaited}: no progress for {} s; see its log", STALL_TIMEOUT.as_secs())
    };
    poll_while_progressing(STALL_TIMEOUT, awaited, sign, look).ok_or_else(|| Error::Unavailable(late()))
}

/// Like [`wait_while_progressing`], but returns `None` once there has been no progress for `limit`.
pub(crate) fn poll_while_progressing<T>(
    limit: Duration,
    awaited: &str,
    sign: impl Fn() -> Option<ProgressMark>,
    look: impl Fn() -> Option<T>,
) -> Option<T> {
    let ([begun, mut worked, mut looked, mut told], mut signs) =
        ([Instant::now(); 4], ProgressByProcess::default());
    loop {
        if let Some(found) = look() {
            return Some(found);
        }
        if looked.elapsed() >= PROGRESS_CHECK_INTERVAL {
            looked = Instant::now();
            if sign().is_some_and(|sign| signs.record_and_check_progress(sign)) {
                worked = looked;
            } else if looked - worked >= limit {
                return None;
            }
            if looked - told >= REMINDER_INTERVAL {
                told = looked;
                let waited_s = (looked - begun).as_secs();
                tracing::warn!(
                    "still waiting for {awaited} after {waited_s} s; it is safe to interrupt this"
                );
            }
        }
        std::thread::park_timeout(POLL_INTERVAL);
    }
}

pub(crate) fn progress_mark_from_heartbeat(member: &Member) -> ProgressMark {
    (member.run, member.at_us.cast_unsigned())
}

/// Returns a value that changes while an instance that has no role yet is making progress.
pub(crate) fn starting_instance_progress(members: &[Member]) -> Option<ProgressMark> {
    members.iter().find(|member| member.role == Role::Starting).map(progress_mark_from_heartbeat)
}

/// Returns a new progress value for the process with the run ID `run`. It differs from earlier values, so a process
/// that has just responded counts as making progress.
pub(crate) fn fresh_progress_mark(run: u64) -> ProgressMark {
    (run, redoubt_session::cluster::now_us().cast_unsigned())
}

/// Returns a local process's CPU time as its progress indicator. This works while the process is restarting and cannot
/// respond to requests.
pub(crate) fn cpu_time_progress(pid: u32) -> Option<ProgressMark> {
    /// The number of fields in `/proc/PID/stat` between the command name and `utime`.
    const FIELDS_BEFORE_UTIME: usize = 11;
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    let times = stat.rsplit_once(')')?.1.split_whitespace().skip(FIELDS_BEFORE_UTIME).take(2);
    Some((pid.into(), times.flat_map(str::parse::<u64>).sum()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn progress_means_a_changed_counter_without_too_many_process_restarts() {
        let check = |seen: &[ProgressMark], expect: bool| {
            let mut signs = ProgressByProcess::default();
            assert_eq!(
                seen.iter().fold(false, |_, sign| signs.record_and_check_progress(*sign)),
                expect,
                "{seen:?}"
            );
        };
        check(&[(1, 5), (1, 6)], true);
        check(&[(1, 5), (1, 5)], false);
        check(&[(1, 5), (2, 0), (2, 1)], true);
        check(&[(1, 5), (2, 0), (3, 0), (4, 0), (4, 1)], false);
    }
}
