//! Members may start in any order, so each waits for the services that it depends on.

use crate::backup::cloning::multi_machine;
use crate::datadir::joining::{JoinOptions, Machine, MemberKind};
use crate::datadir::members::Cluster;
use crate::error::{Error, ErrorClass, Result};
use redoubt_client::{MetadataError, OpenError};
use std::path::Path;
use std::time::{Duration, Instant};

const RETRY_AFTER: Duration = Duration::from_millis(500);
const LOG_INTERVAL: Duration = Duration::from_secs(30);

/// Like [`JoinOptions::join_if_needed`], but for a member of a multi-machine cluster it retries until the metadata
/// store responds.
pub(super) fn wait_for_metadata(
    joining: &JoinOptions,
    directory: &Path,
    part: MemberKind,
) -> Result<Option<Machine>> {
    retry_transient_errors(
        "the metadata store and the member's address",
        |error| matches!(error, Error::Metadata(MetadataError::Failed(_)) | Error::UnresolvedHost(_)),
        || {
            joining
                .join_if_needed(directory, part)?
                .map(|machine| Cluster::read(directory).map(|_| machine))
                .transpose()
        },
    )
}

/// Fetches the data that an instance of a clone shares with its parent, retrying until the parent's archive responds.
pub(super) fn wait_for_clone_base_image(cluster: &Cluster) -> Result<()> {
    retry_transient_errors(
        "the clone's origin",
        |error| error.class() == ErrorClass::Unavailable,
        || multi_machine::fetch_clone_base_image(cluster),
    )
}

/// Opens a volume, retrying until enough of its storage nodes are running.
pub(super) fn wait_for_nodes<T>(open: impl FnMut() -> Result<T>) -> Result<T> {
    retry_transient_errors(
        "the storage nodes",
        |error| matches!(error, Error::Open(OpenError::Unavailable(_))),
        open,
    )
}

fn retry_transient_errors<T>(
    awaited: &str,
    may_pass: fn(&Error) -> bool,
    mut attempt: impl FnMut() -> Result<T>,
) -> Result<T> {
    let mut log_at = Instant::now();
    loop {
        match attempt() {
            Err(error) if may_pass(error.cause()) => {
                if Instant::now() >= log_at {
                    tracing::warn!(%error, "waiting for {awaited}");
                    log_at = Instant::now() + LOG_INTERVAL;
                }
                std::thread::park_timeout(RETRY_AFTER);
            }
            outcome => return outcome,
        }
    }
}
