//! Uploads the parts of a base backup, several at a time.
//!
//! Ownership is not confirmed for each part. A part counts only once a manifest lists it, and the manifest's upload is
//! confirmed. A deposed writer's parts do no harm, because their log was confirmed first (README, rule 4).

use std::collections::VecDeque;
use std::thread::{self, JoinHandle};

use super::OwnedFolder;
use crate::error::Result;
use crate::name::ArchiveObjectName;

/// How many uploads to a bucket are in flight. With 4 MiB each, that is 640 MB/s at a delay of 100 ms.
const MAX_BUCKET_UPLOADS: usize = 16;
/// How many files are written at a time. All of them may pass the check for free space together.
const MAX_DIRECTORY_UPLOADS: usize = 4;

/// The uploads in flight, oldest first. Dropping them waits, so that none outlives its session.
#[derive(Default)]
pub(super) struct Uploads(VecDeque<(ArchiveObjectName, JoinHandle<Result<u64>>)>);

impl Drop for Uploads {
    fn drop(&mut self) {
        // The next session lists what has arrived.
        self.0.drain(..).for_each(|(_, upload)| drop(upload.join()));
    }
}

impl OwnedFolder {
    /// Returns how many uploads may be in flight.
    pub(crate) fn max_uploads(&self) -> usize {
        if self.store.location.directory().is_some() { MAX_DIRECTORY_UPLOADS } else { MAX_BUCKET_UPLOADS }
    }

    /// Begins to upload page images, once there is room for another upload.
    pub(crate) fn start_upload(&mut self, name: ArchiveObjectName, content: Vec<u8>) -> Result<()> {
        self.collect_uploads(self.max_uploads() - 1)?;
        let store = self.store.clone();
        let upload =
            thread::Builder::new().name("redoubt-upload".into()).spawn(move || store.put(&name, &content));
        self.uploads.0.push_back((name, upload.map_err(|error| self.store.location.store_error(error))?));
        Ok(())
    }

    /// Adds the finished uploads to the catalog, and waits until at most `max_left` are in flight.
    pub(crate) fn collect_uploads(&mut self, max_left: usize) -> Result<()> {
        loop {
            let uploads = &mut self.uploads.0;
            let finished = uploads.iter().position(|(_, upload)| upload.is_finished());
            let at = finished.or((uploads.len() > max_left).then_some(0));
            let Some((name, upload)) = at.and_then(|at| uploads.remove(at)) else { return Ok(()) };
            let bytes = upload.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))?;
            self.catalog.extend([(name, bytes)]);
        }
    }
}
