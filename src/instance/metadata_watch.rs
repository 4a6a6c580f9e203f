//! Monitors whether the metadata store accepts writes, which a failover needs. A running cluster normally writes
//! nothing there, and would otherwise find out only during a failover.

use crate::datadir::joining::Machine;
use crate::error::{Error, Result};
use std::path::Path;
use std::time::Duration;

const PROBE_INTERVAL: Duration = Duration::from_secs(2);
const WRITABLE_METRIC_NAME: &str = "redoubt_metadata_writable";

/// Starts a thread that periodically checks whether the metadata store accepts writes, updates the metric and logs
/// changes. It runs for the life of the process. Does nothing unless the directory has joined a multi-machine cluster.
pub(super) fn start(directory: &Path) -> Result<()> {
    let Some(machine) = Machine::read(directory)? else { return Ok(()) };
    let (store, mut was_writable) = (machine.connect()?, true);
    let watch = move || loop {
        let probed = store.probe_writable();
        metrics::gauge!(WRITABLE_METRIC_NAME).set(u8::from(probed.is_ok()));
        match (std::mem::replace(&mut was_writable, probed.is_ok()), probed) {
            (true, Err(error)) => {
                tracing::warn!(%error, "the metadata store does not accept writes; failover is not possible")
            }
            (false, Ok(())) => tracing::info!("the metadata store accepts writes again"),
            _ => {}
        }
        std::thread::park_timeout(PROBE_INTERVAL);
    };
    std::thread::Builder::new()
        .name("redoubt-metadata".into())
        .spawn::<_, ()>(watch)
        .map(drop)
        .map_err(Error::ThreadSpawn)
}
