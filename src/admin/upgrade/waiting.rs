//! Waiting for a member. The limit is on the time without a sign of work, so a slow member never fails an upgrade.

use super::{Event, LIMIT, LOOK, PATIENCE, Upgrade};
use crate::error::{Error, Result};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// How often a sign of work is looked for.
const SIGN_LOOK: Duration = Duration::from_secs(1);
/// The run that ends, the next, and one more try. A member that keeps crashing is not making progress.
const MAX_RUNS: usize = 3;

/// A run of a member, and a number that changes while that run works.
pub(super) type Sign = (u64, u64);

/// The last sign of each run.
#[derive(Default)]
struct Signs(BTreeMap<u64, u64>);

impl Signs {
    fn shows_work(&mut self, (run, mark): Sign) -> bool {
        self.0.insert(run, mark).is_some_and(|before| before != mark) && self.0.len() <= MAX_RUNS
    }
}

impl Upgrade<'_> {
    /// Until `look` finds something, or there has been no new sign for [`LIMIT`].
    pub(super) fn wait<T>(
        &self,
        whom: &str,
        sign: impl Fn() -> Option<Sign>,
        look: impl Fn() -> Option<T>,
    ) -> Result<T> {
        let late =
            || format!("{whom} has made no progress for {} s; the upgrade stops here", LIMIT.as_secs());
        self.poll(LIMIT, whom, sign, look)?.ok_or_else(|| Error::Unavailable(late()))
    }

    pub(super) fn poll<T>(
        &self,
        limit: Duration,
        whom: &str,
        sign: impl Fn() -> Option<Sign>,
        look: impl Fn() -> Option<T>,
    ) -> Result<Option<T>> {
        let ([mut worked, mut looked, mut told], mut signs) = ([Instant::now(); 3], Signs::default());
        loop {
            if let Some(found) = look() {
                return Ok(Some(found));
            }
            if looked.elapsed() >= SIGN_LOOK {
                looked = Instant::now();
                if sign().is_some_and(|sign| signs.shows_work(sign)) {
                    worked = looked;
                } else if looked - worked >= limit {
                    return Ok(None);
                }
                if looked - told >= PATIENCE {
                    told = looked;
                    (self.tell)(Event::Waiting(whom))?;
                }
            }
            std::thread::park_timeout(LOOK);
        }
    }
}

/// The sign of a run that has just answered.
pub(super) fn answered(run: u64) -> Sign {
    (run, redoubt_session::cluster::now_us().cast_unsigned())
}

/// The sign of a process of this machine, which answers nothing while it starts again: its processor time.
pub(super) fn processor_time(pid: u32) -> Option<Sign> {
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
