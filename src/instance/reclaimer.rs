//! The writer's thread that gives space back: it frees dropped relations, discards free extents and cuts commit status and timestamps.

use redoubt_access::Engine;
use redoubt_buffer::FreeingSpace;
use redoubt_error::PgResult;
use std::io;
use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

/// Between rounds when nothing is left to do.
const INTERVAL: Duration = Duration::from_secs(1);
/// A round that waits for storage does not hold up a stop for longer. It may end at any record.
const STOP_TIMEOUT: Duration = Duration::from_secs(1);

/// See the module.
pub(crate) struct Reclaimer {
    /// The thread drops what it is sent when it ends.
    stop: mpsc::Sender<mpsc::Sender<()>>,
}

impl Reclaimer {
    pub(crate) fn start(engine: Arc<Engine>) -> io::Result<Self> {
        let (stop, stopping) = mpsc::channel();
        let run = move || {
            let mut last = Ok(false);
            loop {
                let pause = if matches!(last, Ok(true)) { Duration::ZERO } else { INTERVAL };
                if !matches!(stopping.recv_timeout(pause), Err(RecvTimeoutError::Timeout)) {
                    return;
                }
                let outcome = round(&engine);
                if let (Ok(_), Err(error)) = (&last, &outcome) {
                    tracing::warn!(error = error.message(), "space could not be given back; trying again");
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

/// Returns whether more is left to do.
fn round(engine: &Engine) -> PgResult<bool> {
    let freeing = FreeingSpace::begin();
    engine.sweep_storage()?;
    if engine.space().discard_free_extents()? {
        return Ok(true);
    }
    drop(freeing);
    Ok(engine.txns().cut_status()? || engine.txns().trim_commit_timestamps()?)
}
