//! The writer's thread that reclaims space: it frees dropped relations, discards free extents, and truncates the commit
//! status and commit timestamps.

use redoubt_access::Engine;
use redoubt_buffer::SpaceReclaimGuard;
use redoubt_error::PgResult;
use std::io;
use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

/// The interval between rounds of reclaiming space when there is nothing left to do.
const IDLE_INTERVAL: Duration = Duration::from_secs(1);
/// The longest that a shutdown waits for a round of reclaiming space that is blocked on storage. A round can safely be
/// interrupted after any log record.
const STOP_TIMEOUT: Duration = Duration::from_secs(1);

/// A handle to the thread that reclaims space.
pub(crate) struct SpaceReclaimerHandle {
    /// Stops the thread. The message is a second sender, which the thread drops when it exits so that the caller can
    /// wait for that.
    stop: mpsc::Sender<mpsc::Sender<()>>,
}

impl SpaceReclaimerHandle {
    pub(crate) fn start(engine: Arc<Engine>) -> io::Result<Self> {
        let (stop, stopping) = mpsc::channel();
        let run = move || {
            let mut last = Ok(false);
            loop {
                let pause = if matches!(last, Ok(true)) { Duration::ZERO } else { IDLE_INTERVAL };
                if !matches!(stopping.recv_timeout(pause), Err(RecvTimeoutError::Timeout)) {
                    return;
                }
                let outcome = run_space_reclaim_round(&engine);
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
fn run_space_reclaim_round(engine: &Engine) -> PgResult<bool> {
    let freeing = SpaceReclaimGuard::begin();
    engine.free_dead_storage()?;
    if engine.space().discard_free_extents()? {
        return Ok(true);
    }
    drop(freeing);
    Ok(engine.txns().truncate_status_pages()? || engine.txns().trim_commit_timestamps()?)
}
