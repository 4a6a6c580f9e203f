//! Scales an instance's capacity with its load, between `redoubt.min_capacity` and `redoubt.max_capacity`.
//!
//! The capacity doubles as soon as pages are evicted or statements queue. After each `redoubt.scale_down_after_s` in
//! which neither happens, it shrinks until the buffer pool holds twice the pages used in that period.

use crate::datadir::settings::{capacity_bounds, pool_pages_for_capacity};
use crate::error::{Error, Result};
use redoubt_buffer::Space;
use redoubt_session::settings::{Parameter, Settings};
use redoubt_wire::ConnectionHost;
use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

const TICKS_PER_S: u32 = 4;
/// The number of page evictions or queued statements in one tick above which the instance needs more capacity.
const SCALE_UP_EVENTS_PER_TICK: u64 = 16;

/// Starts the thread that scales the capacity, which runs until the result is dropped.
pub(crate) fn start(
    space: &Arc<Space>,
    host: &ConnectionHost,
    settings: &Settings,
) -> Result<Option<mpsc::Sender<()>>> {
    let Some((min_units, max_units)) = capacity_bounds(settings)? else { return Ok(None) };
    // Without its background thread, jemalloc releases freed memory only while other memory is being allocated.
    if let Err(error) = tikv_jemalloc_ctl::background_thread::write(true) {
        tracing::warn!(%error, "an idle instance will not release memory");
    }
    let scale_down_ticks = settings.int(Parameter::ScaleDownAfter) as usize * TICKS_PER_S as usize;
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let mut capacity = CapacityScaler {
        space: space.clone(),
        host: host.clone(),
        min_units,
        max_units,
        current_capacity_units: 0.0,
        cores,
        scale_down_ticks,
    };
    capacity.set_units(min_units);
    let (keep, stop) = mpsc::channel();
    let thread =
        std::thread::Builder::new().name("redoubt-capacity".into()).spawn(move || capacity.run(&stop));
    thread.map(|_| Some(keep)).map_err(Error::ThreadSpawn)
}

struct CapacityScaler {
    space: Arc<Space>,
    host: ConnectionHost,
    min_units: f64,
    max_units: f64,
    current_capacity_units: f64,
    cores: usize,
    scale_down_ticks: usize,
}

impl CapacityScaler {
    fn run(&mut self, stop: &mpsc::Receiver<()>) {
        let (mut dropped, mut ticks, mut has_queued) = (self.space.pool().stats().pages_evicted, 0, false);
        while stop.recv_timeout(Duration::from_secs(1) / TICKS_PER_S) == Err(RecvTimeoutError::Timeout) {
            let queues = self.host.take_contended_run_count() > SCALE_UP_EVENTS_PER_TICK;
            (ticks, has_queued) = (ticks + 1, has_queued || queues);
            if self.space.pool().stats().pages_evicted > dropped + SCALE_UP_EVENTS_PER_TICK
                || queues && self.worker_count() < self.cores
            {
                self.set_units(self.current_capacity_units * 2.0);
                ticks = 0;
            } else if ticks >= self.scale_down_ticks {
                let for_pages = 2.0 * self.space.pool().take_accessed_page_count() as f64
                    / pool_pages_for_capacity(1.0) as f64;
                let for_workers =
                    if std::mem::take(&mut has_queued) { self.worker_count() as f64 } else { 0.0 };
                self.set_units(for_pages.max(for_workers).min(self.current_capacity_units));
                ticks = 0;
            }
            dropped = self.space.pool().stats().pages_evicted;
        }
    }

    /// Returns the number of workers: one per capacity unit, up to the number of cores.
    fn worker_count(&self) -> usize {
        (self.current_capacity_units.ceil() as usize).min(self.cores)
    }

    fn set_units(&mut self, units: f64) {
        let units = units.clamp(self.min_units, self.max_units);
        if std::mem::replace(&mut self.current_capacity_units, units) != units {
            self.space.pool().resize(pool_pages_for_capacity(units));
            self.space.resize_temporary_pool();
            self.host.set_worker_count(self.worker_count());
            metrics::gauge!("redoubt_capacity_units").set(units);
            tracing::info!(workers = self.worker_count(), "the capacity is {units:.3} units");
        }
    }
}
