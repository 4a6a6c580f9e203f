//! Runs the merges of small log objects. Another thread reads and compresses their records, which can take a second, so
//! that new records and requests do not wait for it. Only the archiver's loop changes the archive.

use std::collections::BTreeSet;
use std::thread::{self, JoinHandle};

use super::ArchiveSession;
use crate::error::{ArchiveError, Result};
use crate::merge::{self, MergedLogObject};
use crate::name::ArchiveObjectName;
use crate::origin::head::lower_thread_priority;
use crate::store::Store;

/// How many log objects are archived between two checks for objects to merge.
const OBJECTS_PER_MERGE_CHECK: u64 = 16;

#[derive(Default)]
pub(super) struct MergeState {
    /// The total number of archived objects at which the archiver next looks for log objects to merge.
    object_count_at_next_check: u64,
    unmergeable_objects: BTreeSet<ArchiveObjectName>,
    running: Option<RunningMerge>,
}

struct RunningMerge {
    run: Vec<ArchiveObjectName>,
    thread: JoinHandle<Result<MergedLogObject>>,
}

impl ArchiveSession<'_> {
    /// Stores the result of a merge that has finished, and begins the next one if it is due.
    pub(super) fn merge_log(&mut self) -> Result<()> {
        let count = self.worker.status.lock().archived_count;
        if let Some(finished) = self.merges.running.take_if(|merge| merge.thread.is_finished()) {
            self.finish_merge(finished, count)?;
        }
        if self.merges.running.is_none() && count >= self.merges.object_count_at_next_check {
            self.merges.running = self.begin_merge();
            if self.merges.running.is_none() {
                self.merges.object_count_at_next_check = count + OBJECTS_PER_MERGE_CHECK;
            }
        }
        Ok(())
    }

    fn begin_merge(&self) -> Option<RunningMerge> {
        let (run, level) =
            merge::next_objects_to_merge(&self.folder.catalog, &self.merges.unmergeable_objects)?;
        let (location, inputs) = (self.folder.store.location.clone(), run.clone());
        let work = move || {
            lower_thread_priority();
            merge::merge(&Store::open(location)?.without_page_cache(), &inputs, level)
        };
        let thread = thread::Builder::new().name("redoubt-merge".into()).spawn(work).ok()?;
        Some(RunningMerge { run, thread })
    }

    fn finish_merge(
        &mut self,
        RunningMerge { run, thread }: RunningMerge,
        archived_count: u64,
    ) -> Result<()> {
        let merged = thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
        // Some of the objects may have expired meanwhile.
        if !run.iter().all(|name| self.folder.catalog.contains(name)) {
            return Ok(());
        }
        match merged.and_then(|merged| self.folder.put_merged(merged)) {
            Ok(()) => {}
            Err(conflict @ ArchiveError::Conflict(_)) => return Err(conflict),
            Err(error) => {
                tracing::warn!(%error, "some objects of the log are not merged");
                self.merges.unmergeable_objects.extend(run);
                self.merges.object_count_at_next_check = archived_count + OBJECTS_PER_MERGE_CHECK;
            }
        }
        Ok(())
    }
}
