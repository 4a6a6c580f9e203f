//! The writer's thread that reclaims space: it frees dropped relations, discards free extents, frees the change log's
//! old pages, and truncates the commit status and commit timestamps.

use redoubt_access::Engine;
use redoubt_buffer::SpaceReclaimGuard;
use redoubt_client::{Volume, VolumeError};
use redoubt_error::PgResult;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

/// The interval between rounds of reclaiming space when there is nothing left to do.
const IDLE_INTERVAL: Duration = Duration::from_secs(1);
/// The longest that a shutdown waits for a round of reclaiming space that is blocked on storage. A round can safely be
/// interrupted after any log record.
const STOP_TIMEOUT: Duration = Duration::from_secs(1);
/// A node reports that its disk is nearly full when less than this is free.
const LOW_DISK_BYTES: u64 = 1 << 30;

/// A handle to the thread that reclaims space.
pub(crate) struct SpaceReclaimerHandle {
    /// Stops the thread. The message is a second sender, which the thread drops when it exits so that the caller can
    /// wait for that.
    stop: mpsc::Sender<mpsc::Sender<()>>,
}

impl SpaceReclaimerHandle {
    pub(crate) fn start(
        engine: Arc<Engine>,
        volume: Volume,
        directory: PathBuf,
        is_embedded: bool,
    ) -> io::Result<Self> {
        let (stop, stopping) = mpsc::channel();
        let run = move || {
            let mut last = Ok(false);
            loop {
                let pause = if matches!(last, Ok(true)) { Duration::ZERO } else { IDLE_INTERVAL };
                if !matches!(stopping.recv_timeout(pause), Err(RecvTimeoutError::Timeout)) {
                    return;
                }
                let outcome =
                    run_space_reclaim_round(&engine, spare_disk_bytes(&volume, &directory, is_embedded));
                if let (Ok(_), Err(error)) = (&last, &outcome) {
                    tracing::warn!(error = error.message(), "could not reclaim space; retrying");
                }
                last = outcome;
            }
        };
        std::thread::Builder::new().name("redoubt-reclaim".into()).spawn(run)?;
        Ok(Self { stop })
    }

    pub(crate) fn stop(self) {
        let (running, ended) = mpsc::channel();
        if self.stop.send(running).is_ok() {
            let _ended_or_stuck = ended.recv_timeout(STOP_TIMEOUT);
        }
    }
}

/// Runs one round of reclaiming. Returns whether more work is left.
fn run_space_reclaim_round(engine: &Engine, spare_disk_bytes: Option<u64>) -> PgResult<bool> {
    let freeing = SpaceReclaimGuard::begin();
    engine.free_dead_storage()?;
    if engine.space().discard_free_extents()? || engine.txns().trim_change_log(spare_disk_bytes)? {
        return Ok(true);
    }
    drop(freeing);
    Ok(engine.txns().truncate_status_pages()? || engine.txns().trim_commit_timestamps()?)
}

/// Returns how much more can be written if full disks are about to stop writes. The nodes do not say how much is left,
/// but on one machine the writer's directory shares their disk.
fn spare_disk_bytes(volume: &Volume, directory: &Path, is_embedded: bool) -> Option<u64> {
    if !volume.is_disk_low() {
        return None;
    }
    if matches!(volume.reserve_unless_stalled(1, 0), Err(VolumeError::DiskFull)) {
        return Some(0);
    }
    // Embedded nodes share one disk, and one of them reports for all.
    if !is_embedded && !volume.are_half_of_disks_low() {
        return None;
    }
    let shortfall = redoubt_archive::free_space_shortfall_bytes(directory, LOW_DISK_BYTES).unwrap_or(0);
    Some(LOW_DISK_BYTES.saturating_sub(shortfall))
}
