//! Retains unarchived log on the storage nodes, so that the next writer can still archive it.
//!
//! Idle nodes coalesce their log into page images, up to the read floor. To prevent that, a pin holds the read floor at
//! the end of the archived log, and releases it before the nodes run out of space. The pin has its own thread, because
//! the archiver thread may hang in a request to the object store.

use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::thread::Thread;
use std::time::{Duration, Instant};

use redoubt_client::{LogFollower, Volume};
use redoubt_page::Lsn;

use crate::ownership;

const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Nodes of release 0.6.0 do not report how much of their logs the pin holds. If no other node has reported either, the
/// pin is released when writes stall for this long, because they may be waiting for log space.
const STALL_TIMEOUT: Duration = Duration::from_secs(3);
/// The timeout until the first record is durable. Before that, even a newer node may not have reported yet.
const FIRST_STALL_TIMEOUT: Duration = Duration::from_secs(30);

/// Holds back the read floor at the end of the archived log, until the last clone of this handle is dropped.
#[derive(Clone)]
pub struct ArchiverReadFloorPin {
    archived_lsn: Arc<AtomicU64>,
    thread: Thread,
}

impl ArchiverReadFloorPin {
    /// Starts holding the read floor at the end of the archived log. Must be called right after the volume is opened,
    /// because the read floor never moves back. A branch's archive begins with the volume's first record, even if no
    /// archiver has run yet.
    ///
    /// # Errors
    /// When the thread cannot be spawned.
    pub fn start(volume: &Volume, is_branch: bool) -> io::Result<Self> {
        let (volume, follower) = (volume.clone(), volume.follow_log(0, || ()));
        let after =
            if !is_branch && matches!(follower.metadata().read(ownership::CLAIM_METADATA_KEY), Ok(None)) {
                Lsn::MAX
            } else {
                Lsn::ZERO
            };
        follower.pin_read_floor(after);
        let pin = Arc::new(AtomicU64::new(after.get()));
        let archived = Arc::downgrade(&pin);
        let thread = std::thread::Builder::new().name("redoubt-pin".into());
        let running =
            thread.spawn(move || run_log_retention_loop(&volume, &follower, &archived, is_branch))?;
        Ok(Self { archived_lsn: pin, thread: running.thread().clone() })
    }

    pub(super) fn on_archived(&self, upto: Lsn) {
        self.archived_lsn.store(upto.get(), Ordering::Relaxed);
    }

    /// Moves the pin now, and not at its next poll.
    pub(super) fn wake(&self) {
        self.thread.unpark();
    }
}

fn run_log_retention_loop(
    volume: &Volume,
    follower: &LogFollower,
    archived: &Weak<AtomicU64>,
    is_branch: bool,
) {
    let mut stall = StallDetector::new(volume.vdl(), Instant::now());
    while let Some(after) = archived.upgrade().map(|after| Lsn::new(after.load(Ordering::Relaxed)))
        && volume.terminal_error().is_none()
    {
        let is_stalled_unreported = !follower.is_held_log_reported() && {
            let is_waiting = !volume.is_recovering() && volume.status().unacked_bytes > 0;
            stall.is_stalled(volume.vdl(), is_waiting, Instant::now())
        };
        // A clone can detach from its origin only after the read floor has passed all its pages. A branch never does.
        let must_yield = follower.held_log().must_release(after)
            || is_stalled_unreported
            || follower.is_disk_low()
            || !is_branch && volume.base_image_lsn().is_some();
        follower.pin_read_floor(if must_yield { Lsn::MAX } else { after });
        std::thread::park_timeout(POLL_INTERVAL);
    }
}

/// Notices that VDL has stopped advancing although records wait for it.
struct StallDetector {
    vdl: Lsn,
    waiting_since: Instant,
    timeout: Duration,
}

impl StallDetector {
    fn new(vdl: Lsn, now: Instant) -> Self {
        Self { vdl, waiting_since: now, timeout: FIRST_STALL_TIMEOUT }
    }

    fn is_stalled(&mut self, vdl: Lsn, is_waiting: bool, now: Instant) -> bool {
        if vdl > self.vdl {
            *self = Self { vdl, waiting_since: now, timeout: STALL_TIMEOUT };
        } else if !is_waiting {
            self.waiting_since = now;
        }
        now - self.waiting_since >= self.timeout
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_waiting_records_count_as_a_stall() {
        let start = Instant::now();
        let mut stall = StallDetector::new(Lsn::new(1), start);
        for (second, vdl, is_waiting, expected) in [
            (29, 1, true, false),
            (30, 1, true, true),
            (31, 2, true, false),
            (90, 2, false, false),
            (92, 2, true, false),
            (93, 2, true, true),
        ] {
            let now = start + Duration::from_secs(second);
            assert_eq!(stall.is_stalled(Lsn::new(vdl), is_waiting, now), expected, "second {second}");
        }
    }
}
