//! Retains unarchived log on the storage nodes, so that the next writer can still archive it.
//!
//! Idle nodes coalesce their log into page images, up to the read floor. To prevent that, a pin holds the read floor at
//! the end of the archived log, and releases it before the nodes run out of space. The pin has its own thread, because
//! the archiver thread may hang in a request to the object store.

use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use redoubt_client::{LogFollower, Volume};
use redoubt_page::Lsn;

use crate::ownership;

const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Holds back the read floor at the end of the archived log, until the last clone of this handle is dropped.
#[derive(Clone)]
pub struct ArchiverReadFloorPin(Arc<AtomicU64>);

impl ArchiverReadFloorPin {
    /// Starts holding the read floor at the end of the archived log. Must be called right after the volume is opened,
    /// because the read floor never moves back.
    ///
    /// # Errors
    /// When the thread cannot be spawned.
    pub fn start(volume: &Volume) -> io::Result<Self> {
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
        thread.spawn(move || run_log_retention_loop(&volume, &follower, &archived))?;
        Ok(Self(pin))
    }

    pub(super) fn on_archived(&self, upto: Lsn) {
        self.0.store(upto.get(), Ordering::Relaxed);
    }
}

fn run_log_retention_loop(volume: &Volume, follower: &LogFollower, archived: &Weak<AtomicU64>) {
    while let Some(after) = archived.upgrade().map(|after| Lsn::new(after.load(Ordering::Relaxed)))
        && volume.terminal_error().is_none()
    {
        // A clone can detach from its origin only after the read floor has passed all its pages.
        let must_yield = follower.held_log().must_release(after)
            || follower.is_disk_low()
            || volume.base_image_lsn().is_some();
        follower.pin_read_floor(if must_yield { Lsn::MAX } else { after });
        std::thread::park_timeout(POLL_INTERVAL);
    }
}
