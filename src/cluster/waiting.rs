//! Waiting for a member. The limit is on the time without a sign of work, so a slow member never fails a command.

use crate::error::{Error, Result};
use redoubt_session::cluster::{Member, Role};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// How long a member that is waited for may show no sign of work.
pub(crate) const LIMIT: Duration = Duration::from_secs(120);
pub(crate) const LOOK: Duration = Duration::from_millis(20);
/// How often the user is told. Only a person can tell a member that is stuck but alive from a slow one.
const REMINDER: Duration = Duration::from_secs(30);
/// How often a sign of work is looked for.
const SIGN_LOOK: Duration = Duration::from_secs(1);
/// The run that ends, the next, and one more try. A member that keeps crashing is not making progress.
const MAX_RUNS: usize = 3;

/// A run of a member, and a number that changes while that run works.
pub(crate) type Sign = (u64, u64);

/// The last sign of each run.
#[derive(Default)]
struct Signs(BTreeMap<u64, u64>);

impl Signs {
    fn shows_work(&mut self, (run, mark): Sign) -> bool {
        self.0.insert(run, mark).is_some_and(|before| before != mark) && self.0.len() <= MAX_RUNS
    }
}

/// Until `look` finds something, or there has been no new sign for [`LIMIT`]. `awaited` is like "node-1 to catch up". The
/// caller must be safe to kill meanwhile.
pub(crate) fn wait<T>(
    awaited: &str,
    sign: impl Fn() -> Option<Sign>,
    look: impl Fn() -> Option<T>,
) -> Result<T> {
    let late =
        || format!("gave up waiting for {awaited}: no progress for {} s; see its log", LIMIT.as_secs());
    poll(LIMIT, awaited, sign, look).ok_or_else(|| Error::Unavailable(late()))
}

/// The same with another limit.
pub(crate) fn poll<T>(
    limit: Duration,
    awaited: &str,
    sign: impl Fn() -> Option<Sign>,
    look: impl Fn() -> Option<T>,
) -> Option<T> {
    let ([begun, mut worked, mut looked, mut told], mut signs) = ([Instant::now(); 4], Signs::default());
    loop {
        if let Some(found) = look() {
            return Some(found);
        }
        if looked.elapsed() >= SIGN_LOOK {
            looked = Instant::now();
            if sign().is_some_and(|sign| signs.shows_work(sign)) {
                worked = looked;
            } else if looked - worked >= limit {
                return None;
            }
            if looked - told >= REMINDER {
                told = looked;
                let waited_s = (looked - begun).as_secs();
                tracing::warn!(
                    "still waiting for {awaited} after {waited_s} s; it is safe to interrupt this"
                );
            }
        }
        std::thread::park_timeout(LOOK);
    }
}

pub(crate) fn heartbeat(member: &Member) -> Sign {
    (member.run, member.at_us.cast_unsigned())
}

/// The sign of an instance that has no role yet.
pub(crate) fn starting(members: &[Member]) -> Option<Sign> {
    members.iter().find(|member| member.role == Role::Starting).map(heartbeat)
}

/// The sign of a run that has just answered.
pub(crate) fn answered(run: u64) -> Sign {
    (run, redoubt_session::cluster::now_us().cast_unsigned())
}

/// The sign of a process of this machine, which answers nothing while it starts again: its processor time.
pub(crate) fn processor_time(pid: u32) -> Option<Sign> {
    /// `utime` and `stime` follow so many fields behind the command's name.
    const FIELDS_BEFORE: usize = 11;
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    let times = stat.rsplit_once(')')?.1.split_whitespace().skip(FIELDS_BEFORE).take(2);
    Some((pid.into(), times.flat_map(str::parse::<u64>).sum()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_counts_as_work() {
        let check = |seen: &[Sign], expect: bool| {
            let mut signs = Signs::default();
            assert_eq!(seen.iter().fold(false, |_, sign| signs.shows_work(*sign)), expect, "{seen:?}");
        };
        check(&[(1, 5), (1, 6)], true);
        check(&[(1, 5), (1, 5)], false);
        check(&[(1, 5), (2, 0), (2, 1)], true);
        check(&[(1, 5), (2, 0), (3, 0), (4, 0), (4, 1)], false);
    }
}
