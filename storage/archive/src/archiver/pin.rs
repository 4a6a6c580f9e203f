//! Keeps log that is not archived on the storage nodes, where the next writer finds it.
//!
//! Idle nodes turn their log into page images, up to the read floor. The pin holds that floor at the end of the archive, and
//! lets go before the nodes run out of room. It has its own thread, as the archiver's may hang in a request to the store.

use std::io;
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use redoubt_client::{Follower, Volume};
use redoubt_page::Lsn;

use crate::claim;

const LOOK: Duration = Duration::from_millis(200);
/// Writes that stand still for so long may be waiting for room, if what is pinned could fill the log.
const STALL: Duration = Duration::from_secs(1);
/// After so long it lets go in any case: a node's log may be smaller than this writer's settings say.
const LONG_STALL: Duration = Duration::from_secs(30);
/// A record takes less than half of this: six copies of a page, each with a block of padding.
const LOG_BYTES_PER_RECORD: usize = 160 << 10;

/// See the module. It holds until its last clone is dropped.
#[derive(Clone)]
pub struct LogPin(Arc<AtomicU64>);

impl LogPin {
    /// For a volume that was just opened: the floor never falls. At most `limit_bytes` of records are pinned, in a
    /// log of `log_bytes`.
    ///
    /// # Errors
    /// When there is no thread to be had.
    pub fn start(volume: &Volume, limit_bytes: usize, log_bytes: usize) -> io::Result<Self> {
        let (volume, follower) = (volume.clone(), volume.follow(0, || ()));
        let after =
            if matches!(follower.metadata().read(claim::KEY), Ok(None)) { Lsn::MAX } else { Lsn::ZERO };
        follower.hold_read_floor(after);
        let pin = Arc::new(AtomicU64::new(after.get()));
        let archived = Arc::downgrade(&pin);
        let thread = std::thread::Builder::new().name("redoubt-pin".into());
        let void = volume.vdl().get()..volume.status().next_lsn.get();
        let room = Room { limit_bytes, harmless_records: (log_bytes / LOG_BYTES_PER_RECORD) as u64, void };
        thread.spawn(move || hold(&volume, &follower, &archived, &room))?;
        Ok(Self(pin))
    }

    pub(super) fn on_archived(&self, upto: Lsn) {
        self.0.store(upto.get(), Ordering::Relaxed);
    }
}

struct Room {
    limit_bytes: usize,
    /// So many cannot fill the log. Counting them covers padding and earlier writers' log, which `limit_bytes` does not.
    harmless_records: u64,
    /// The LSNs that this writer's recovery has passed over.
    void: Range<u64>,
}

impl Room {
    fn may_be_filled(&self, after: Lsn, vdl: Lsn) -> bool {
        let earlier = self.void.start.saturating_sub(after.get());
        earlier + vdl.get().saturating_sub(after.get().max(self.void.end)) > self.harmless_records
    }
}

fn hold(volume: &Volume, follower: &Follower, archived: &Weak<AtomicU64>, room: &Room) {
    let (mut vdl, mut moved) = (volume.vdl(), Instant::now());
    while let Some(after) = archived.upgrade().map(|after| Lsn::new(after.load(Ordering::Relaxed)))
        && volume.ended().is_none()
    {
        if volume.vdl() > vdl || volume.status().unacked_bytes == 0 || volume.is_recovering() {
            (vdl, moved) = (volume.vdl(), Instant::now());
        }
        follower.forget(after);
        // A clone gives up its origin only when the floor has passed all its pages.
        let must_yield = follower.kept_bytes() >= room.limit_bytes
            || moved.elapsed() >= STALL && room.may_be_filled(after, vdl)
            || moved.elapsed() >= LONG_STALL
            || follower.is_disk_short()
            || volume.origin_lsn().is_some();
        follower.hold_read_floor(if must_yield { Lsn::MAX } else { after });
        std::thread::park_timeout(LOOK);
    }
}
