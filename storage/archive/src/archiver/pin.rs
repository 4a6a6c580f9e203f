//! Retains unarchived log on the storage nodes, so that the next writer can still archive it.
//!
//! Idle nodes coalesce their log into page images, up to the read floor. To prevent that, a pin holds the read floor at
//! the end of the archived log, and releases it before the nodes run out of space. The pin has its own thread, because
//! the archiver thread may hang in a request to the object store.

use std::io;
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use redoubt_client::{LogFollower, Volume};
use redoubt_page::Lsn;

use crate::ownership;

const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// If writes stall for this long, they may be waiting for log space. The archiver then lets the storage nodes discard
/// unarchived log (stops holding back the read floor), provided that this log could fill a node's log space.
const WRITE_STALL_TIMEOUT: Duration = Duration::from_secs(1);
/// If writes stall for this long, the archiver stops making the storage nodes retain unarchived log, however little
/// there is. A node's log may be smaller than this writer's settings indicate.
const STALL_TIMEOUT_TO_UNPIN: Duration = Duration::from_secs(30);
/// A generous bound on the log space that one record can take on the storage nodes. It is more than twice the size of
/// six copies of a page, each with a block of padding.
const MAX_LOG_BYTES_PER_RECORD: usize = 160 << 10;

/// Holds back the read floor at the end of the archived log, until the last clone of this handle is dropped.
#[derive(Clone)]
pub struct ArchiverReadFloorPin(Arc<AtomicU64>);

impl ArchiverReadFloorPin {
    /// Starts holding the read floor at the end of the archived log. Must be called right after the volume is opened,
    /// because the read floor never moves back. At most `max_pinned_bytes` of records are retained this way.
    /// `log_bytes` is the size of a storage node's log.
    ///
    /// # Errors
    /// When the thread cannot be spawned.
    pub fn start(volume: &Volume, max_pinned_bytes: usize, log_bytes: usize) -> io::Result<Self> {
        let (volume, follower) = (volume.clone(), volume.follow_log(0, || ()));
        let after = if matches!(follower.metadata().read(ownership::CLAIM_METADATA_KEY), Ok(None)) {
            Lsn::MAX
        } else {
            Lsn::ZERO
        };
        follower.pin_read_floor(after);
        let pin = Arc::new(AtomicU64::new(after.get()));
        let archived = Arc::downgrade(&pin);
        let thread = std::thread::Builder::new().name("redoubt-pin".into());
        let skipped_lsns = volume.vdl().get()..volume.status().next_lsn.get();
        let room = PinLimits {
            max_pinned_bytes,
            max_unarchived_records: (log_bytes / MAX_LOG_BYTES_PER_RECORD) as u64,
            lsns_skipped_by_recovery: skipped_lsns,
        };
        thread.spawn(move || run_log_retention_loop(&volume, &follower, &archived, &room))?;
        Ok(Self(pin))
    }

    pub(super) fn on_archived(&self, upto: Lsn) {
        self.0.store(upto.get(), Ordering::Relaxed);
    }
}

struct PinLimits {
    max_pinned_bytes: usize,
    /// How many unarchived records can be retained without any risk of filling a storage node's log. Unlike
    /// `max_pinned_bytes`, a record count also covers padding and the log of earlier writers.
    max_unarchived_records: u64,
    /// The LSN range that this writer's recovery skipped.
    lsns_skipped_by_recovery: Range<u64>,
}

impl PinLimits {
    fn exceeds_unarchived_record_limit(&self, after: Lsn, vdl: Lsn) -> bool {
        let earlier = self.lsns_skipped_by_recovery.start.saturating_sub(after.get());
        earlier + vdl.get().saturating_sub(after.get().max(self.lsns_skipped_by_recovery.end))
            > self.max_unarchived_records
    }
}

fn run_log_retention_loop(
    volume: &Volume,
    follower: &LogFollower,
    archived: &Weak<AtomicU64>,
    limits: &PinLimits,
) {
    let (mut vdl, mut moved) = (volume.vdl(), Instant::now());
    while let Some(after) = archived.upgrade().map(|after| Lsn::new(after.load(Ordering::Relaxed)))
        && volume.terminal_error().is_none()
    {
        if volume.vdl() > vdl || volume.status().unacked_bytes == 0 || volume.is_recovering() {
            (vdl, moved) = (volume.vdl(), Instant::now());
        }
        follower.release_up_to(after);
        // A clone can detach from its origin only after the read floor has passed all its pages.
        let must_yield = follower.retained_bytes() >= limits.max_pinned_bytes
            || moved.elapsed() >= WRITE_STALL_TIMEOUT && limits.exceeds_unarchived_record_limit(after, vdl)
            || moved.elapsed() >= STALL_TIMEOUT_TO_UNPIN
            || follower.is_disk_low()
            || volume.base_image_lsn().is_some();
        follower.pin_read_floor(if must_yield { Lsn::MAX } else { after });
        std::thread::park_timeout(POLL_INTERVAL);
    }
}
