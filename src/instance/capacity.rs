//! Scales an instance's capacity with its load, between `redoubt.min_capacity` and `redoubt.max_capacity`.
//!
//! The capacity doubles as soon as pages are evicted or statements queue. After each `redoubt.scale_down_after_s`
//! without either, it shrinks to twice the pages used in that period.

use crate::datadir::settings::{capacity_bounds, pool_pages};
use crate::error::{Error, Result};
use redoubt_buffer::BufferPool;
use redoubt_session::settings::{Parameter, Settings};
use redoubt_wire::Host;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

const TICKS_PER_S: u32 = 4;
/// The number of page evictions or queued statements in one tick above which the instance needs more capacity.
const PRESSURE_THRESHOLD: u64 = 16;

/// Starts the thread that scales the capacity, which runs until the result is dropped.
pub(crate) fn start(pool: &BufferPool, host: &Host, settings: &Settings) -> Result<Option<mpsc::Sender<()>>> {
    let Some((min, max)) = capacity_bounds(settings)? else { return Ok(None) };
    // Without its background thread, jemalloc releases freed memory only while other memory is being allocated.
    if let Err(error) = tikv_jemalloc_ctl::background_thread::write(true) {
        tracing::warn!(%error, "an idle instance will not release memory");
    }
    let window_ticks = settings.int(Parameter::ScaleDownAfter) as usize * TICKS_PER_S as usize;
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let mut capacity =
        Capacity { pool: pool.clone(), host: host.clone(), min, max, units: 0.0, cores, window_ticks };
    capacity.set(min);
    let (keep, stop) = mpsc::channel();
    let thread =
        std::thread::Builder::new().name("redoubt-capacity".into()).spawn(move || capacity.run(&stop));
    thread.map(|_| Some(keep)).map_err(Error::Threads)
}

struct Capacity {
    pool: BufferPool,
    host: Host,
    min: f64,
    max: f64,
    units: f64,
    cores: usize,
    window_ticks: usize,
}

impl Capacity {
    fn run(&mut self, stop: &mpsc::Receiver<()>) {
        let (mut dropped, mut ticks, mut has_queued) = (self.pool.stats().pages_evicted, 0, false);
        while stop.recv_timeout(Duration::from_secs(1) / TICKS_PER_S) == Err(RecvTimeoutError::Timeout) {
            let queues = self.host.take_queued_runs() > PRESSURE_THRESHOLD;
            (ticks, has_queued) = (ticks + 1, has_queued || queues);
            if self.pool.stats().pages_evicted > dropped + PRESSURE_THRESHOLD
                || queues && self.workers() < self.cores
            {
                self.set(self.units * 2.0);
                ticks = 0;
            } else if ticks >= self.window_ticks {
                let for_pages = 2.0 * self.pool.take_used_pages() as f64 / pool_pages(1.0) as f64;
                let for_workers = if std::mem::take(&mut has_queued) { self.workers() as f64 } else { 0.0 };
                self.set(for_pages.max(for_workers).min(self.units));
                ticks = 0;
            }
            dropped = self.pool.stats().pages_evicted;
        }
    }

    /// Returns the number of workers: one per capacity unit, up to the number of cores.
    fn workers(&self) -> usize {
        (self.units.ceil() as usize).min(self.cores)
    }

    fn set(&mut self, units: f64) {
        let units = units.clamp(self.min, self.max);
        if std::mem::replace(&mut self.units, units) != units {
            self.pool.resize(pool_pages(units));
            self.host.set_workers(self.workers());
            metrics::gauge!("redoubt_capacity_units").set(units);
            tracing::info!(workers = self.workers(), "the capacity is {units:.3} units");
        }
    }
}
