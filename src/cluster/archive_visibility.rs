//! Checks that this machine sees the same archive that the writer writes to. The same path may be a different disk on
//! each machine.
//!
//! The check looks for the writer's newest archive object. Its name contains an LSN, an epoch and a time, so no other
//! archive has an object of that name.

use super::{Command, RequestRecipient};
use crate::backup::archiving::ArchiverSocketRequest;
use crate::backup::location;
use crate::error::{Error, Result};
use redoubt_archive::{ArchiveObjectName, Location, PgLsn, has_object, record_archive_abandoned};
use std::path::Path;
use std::thread;
use std::time::Duration;

const REQUEST_TIMEOUT: Option<Duration> = Some(Duration::from_secs(5));
/// The shortest interval between checks of the archive's visibility, used after startup and after the result changes.
/// The interval then doubles up to the maximum.
const MIN_CHECK_INTERVAL: Duration = Duration::from_secs(1);
const MAX_CHECK_INTERVAL: Duration = Duration::from_secs(30);

/// Returns an error message if the archive that this machine sees is not the one that the directory's running cluster
/// writes to. Returns `None` if they are the same, or if that cannot be determined.
pub(crate) fn describe_stale_archive(dir: &Path) -> Option<String> {
    let (folder, newest) = newest_archive_object(dir)?;
    matches!(has_object(&folder, &newest), Ok(false)).then(|| stale_archive_message(&folder, &newest))
}

/// Starts a thread that periodically checks whether this instance of a multi-machine cluster sees the writer's archive.
/// It reports problems to the log and to the writer.
pub(super) fn start_archive_visibility_watcher(dir: &Path, instance: String) -> Result<()> {
    let (dir, mut pause, mut misses) = (dir.to_owned(), MIN_CHECK_INTERVAL, 0_u32);
    let watch = move || {
        loop {
            thread::park_timeout(pause);
            pause = MAX_CHECK_INTERVAL.min(pause * 2);
            let Some((folder, newest)) = newest_archive_object(&dir) else { continue };
            let problem = match has_object(&folder, &newest) {
                Ok(true) => None,
                Ok(false) => Some(stale_archive_message(&folder, &newest)),
                Err(error) => Some(error.to_string()),
            };
            misses = problem.as_ref().map_or(0, |_| misses.saturating_add(1));
            if misses == 1 {
                // The writer may have just switched to another folder.
                pause = MIN_CHECK_INTERVAL;
                continue;
            }
            if let Some(problem) = &problem {
                if misses == 2 {
                    tracing::warn!("this instance does not see the writer's archive: {problem}");
                }
                // Mark the local archive as abandoned, so that a restore from it warns even after the cluster is gone.
                let _tried_again = record_archive_abandoned(&folder, newest.epoch);
            }
            let view = ArchiverSocketRequest::View { instance: instance.clone(), problem };
            let _told_again = send_archiver_request::<()>(&dir, &view);
        }
    };
    thread::Builder::new().name("redoubt-archive".into()).spawn(watch).map(drop).map_err(Error::ThreadSpawn)
}

/// Sends a request to the archiver without resuming a paused cluster.
fn send_archiver_request<A: serde::de::DeserializeOwned>(
    dir: &Path,
    question: &ArchiverSocketRequest,
) -> Result<A> {
    Command::Request {
        to: RequestRecipient::Archiver,
        request: serde_json::to_value(question)?,
        limit: REQUEST_TIMEOUT,
    }
    .run(dir)
}

fn newest_archive_object(dir: &Path) -> Option<(Location, ArchiveObjectName)> {
    let newest =
        send_archiver_request::<Option<ArchiveObjectName>>(dir, &ArchiverSocketRequest::NewestObject)
            .ok()??;
    Some((Location::parse(&location::last_archive_folder(dir)?, dir).ok()?, newest))
}

fn stale_archive_message(folder: &Location, newest: &ArchiveObjectName) -> String {
    format!(
        "\"{folder}\" is stale: it lacks what the writer has archived at LSN {}; redoubt.archive_location must be shared by all machines",
        PgLsn(newest.upto_lsn)
    )
}
