//! Parallel work on several tables, and the locks that keep two runs of the import command from overlapping.

use super::Options;
use super::connection::Connection;
use crate::error::{Error, Result};
use crate::progress;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

/// The key of the advisory lock that a run of the import holds exclusively on the target. The run's worker sessions
/// hold a second lock in shared mode, whose key is the next number.
const IMPORT_ADVISORY_LOCK_KEY: &str = "1919183988, 1";
const JOB_LOCK_KEY: &str = "1919183988, 2";
const REDRAW_INTERVAL: Duration = Duration::from_millis(100);

/// A worker thread with a connection to each server.
pub(super) struct Worker<'a> {
    pub source: Connection,
    pub target: Connection,
    pub progress: Progress<'a>,
}

/// A worker's handle for advancing the shared progress bar.
pub(super) struct Progress<'a> {
    done_weight: &'a AtomicU64,
    /// How far the current work item may still advance the progress bar.
    current_item_remaining_weight: u64,
}

impl Progress<'_> {
    /// Advances the progress bar, at most to the end of the current item.
    pub(super) fn advance(&mut self, weight: u64) {
        let step = weight.min(self.current_item_remaining_weight);
        self.current_item_remaining_weight -= step;
        self.done_weight.fetch_add(step, Ordering::Relaxed);
    }
}

/// Takes the advisory lock that excludes other runs of the import. Also waits for the worker sessions of a killed run
/// to end, because one of them may still be committing.
pub(super) fn acquire_import_run_lock(target: &mut Connection) -> Result<()> {
    if !target.is_true(&format!("pg_try_advisory_lock({IMPORT_ADVISORY_LOCK_KEY})"))? {
        tracing::info!("waiting for another run of this command");
        target.run(&format!("SELECT pg_advisory_lock({IMPORT_ADVISORY_LOCK_KEY})"))?;
    }
    target.run(&format!("SELECT pg_advisory_xact_lock({JOB_LOCK_KEY})"))
}

/// Runs `work` on each item in parallel, and returns the results in item order. After a failure, no further item is
/// started.
pub(super) fn run_parallel<I: Sync, T: Send>(
    options: &Options,
    label: &str,
    items: &[I],
    weight: impl Fn(&I) -> u64 + Sync,
    work: impl Fn(&mut Worker<'_>, &I) -> Result<T> + Sync,
) -> Result<Vec<T>> {
    if items.is_empty() {
        return Ok(Vec::new());
    }
    tracing::info!("{label}");
    let (next, done, total) = (AtomicUsize::new(0), AtomicU64::new(0), items.iter().map(&weight).sum());
    let take_items = &|| -> Result<Vec<(usize, T)>> {
        let (source, target) =
            (Connection::connect_to_source(options)?, Connection::connect_to_target(options)?);
        let (mut job, mut results) = (
            Worker {
                source,
                target,
                progress: Progress { done_weight: &done, current_item_remaining_weight: 0 },
            },
            Vec::new(),
        );
        job.target.run(&format!("SELECT pg_advisory_lock_shared({JOB_LOCK_KEY})"))?;
        loop {
            let at = next.fetch_add(1, Ordering::Relaxed);
            let Some(item) = items.get(at) else { return Ok(results) };
            job.progress.current_item_remaining_weight = weight(item);
            results.push((at, work(&mut job, item)?));
            job.progress.advance(u64::MAX);
        }
    };
    let mut results = Vec::new();
    std::thread::scope(|scope| {
        let (sender, ended) = mpsc::channel();
        for sender in vec![sender; options.jobs.min(items.len())] {
            std::thread::Builder::new()
                .spawn_scoped(scope, move || sender.send(take_items()).is_ok())
                .map_err(Error::ThreadSpawn)?;
        }
        let outcome: Result<()> = progress::with_progress(label, |report| {
            loop {
                match ended.recv_timeout(REDRAW_INTERVAL) {
                    Ok(of_job) => results.extend(of_job?),
                    Err(RecvTimeoutError::Timeout) => report(done.load(Ordering::Relaxed), total),
                    Err(RecvTimeoutError::Disconnected) => return Ok(()),
                }
            }
        });
        next.store(items.len(), Ordering::Relaxed);
        outcome
    })?;
    results.sort_by_key(|(at, _)| *at);
    Ok(results.into_iter().map(|(_, result)| result).collect())
}
