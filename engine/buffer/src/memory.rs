//! An in-memory volume that keeps the whole log and rebuilds pages from it.
//!
//! Its only real state is the list of all records ever appended, so the engine's tests use it as their reference: every
//! page in the pool must equal the result of [`redoubt_page::apply`] on the log, and a crash is simulated by truncating
//! the log.

use std::sync::Arc;

use parking_lot::{Condvar, Mutex};
use redoubt_error::{PgError, PgResult, Severity, code};
use redoubt_page::{
    Lsn, Page, PageId, PgId, RecordFlags, RecordHeader, RecordRef, apply, decode_record, encode_record,
};
use rustc_hash::FxHashMap;

use crate::volume::{AppendedRange, LogReservation, PageChange, PageVolume};

/// A volume in memory. Cheap to clone; all clones are the same volume.
#[derive(Clone, Default)]
pub struct MemVolume {
    inner: Arc<MemVolumeInner>,
}

#[derive(Default)]
struct MemVolumeInner {
    state: Mutex<MemVolumeState>,
    vdl_advanced: Condvar,
}

#[derive(Default)]
struct MemVolumeState {
    /// Encoded records, one after the other.
    log: Vec<u8>,
    /// The end offset of each record in `log`, in LSN order: record `lsn` is at index `lsn - 1`.
    record_end_offsets: Vec<usize>,
    consistency_points: Vec<Lsn>,
    pages: FxHashMap<PageId, PageHistory>,
    vdl: Lsn,
    read_floor: Lsn,
    /// While set, appends do not advance the VDL.
    is_durability_paused: bool,
    is_fenced: bool,
    /// The pages that cannot be read until they are discarded, each with the error's code.
    lost_pages: Vec<(PageId, redoubt_error::SqlState)>,
}

#[derive(Default)]
struct PageHistory {
    lsns: Vec<Lsn>,
    /// The newest version of the page built so far. It is cached so that a read need not replay all of the page's
    /// records again.
    image: Option<Page>,
}

impl MemVolumeState {
    fn last_lsn(&self) -> Lsn {
        Lsn::new(self.record_end_offsets.len() as u64)
    }

    fn record_at(&self, lsn: Lsn) -> RecordRef<'_> {
        let index = usize::try_from(lsn.get() - 1).expect("the log fits into memory");
        let start = if index == 0 { 0 } else { self.record_end_offsets[index - 1] };
        decode_record(&self.log[start..self.record_end_offsets[index]]).expect("what was encoded decodes")
    }

    /// Builds a page as of `at` by applying its records. Starts from the cached image of the page, unless that image is
    /// newer than `at`.
    fn build_page(&self, id: PageId, at: Lsn) -> Page {
        let Some(history) = self.pages.get(&id) else { return Page::never_written(id) };
        let mut page = match &history.image {
            Some(image) if image.lsn() <= at => image.clone(),
            _ => Page::never_written(id),
        };
        let from = history.lsns.partition_point(|&lsn| lsn <= page.lsn());
        for &lsn in history.lsns[from..].iter().take_while(|&&lsn| lsn <= at) {
            apply(&mut page, &self.record_at(lsn)).expect("the log applies to its own pages");
        }
        page
    }
}

impl MemVolume {
    /// Creates an empty volume whose appends are durable immediately.
    pub fn new() -> Self {
        Self::default()
    }

    /// Stops appends from becoming durable until [`MemVolume::resume_durability`], so that commits keep waiting.
    pub fn pause_durability(&self) {
        self.inner.state.lock().is_durability_paused = true;
    }

    /// Makes the records up to `up_to` durable, and keeps later ones paused. With `None`, makes all records durable and
    /// ends the pause.
    pub fn resume_durability(&self, up_to: Option<Lsn>) {
        let mut state = self.inner.state.lock();
        state.is_durability_paused = up_to.is_some();
        let limit = up_to.unwrap_or(Lsn::MAX);
        let reached = state.consistency_points.partition_point(|&cpl| cpl <= limit);
        if reached > 0 {
            state.vdl = state.vdl.max(state.consistency_points[reached - 1]);
        }
        drop(state);
        self.inner.vdl_advanced.notify_all();
    }

    /// Makes all further reads and writes fail, as when another writer has taken over.
    pub fn fence(&self) {
        self.inner.state.lock().is_fenced = true;
        self.inner.vdl_advanced.notify_all();
    }

    /// Makes reads of a page fail with `code` until it is discarded, as when its copies are damaged or unavailable.
    pub fn lose_page(&self, id: PageId, code: redoubt_error::SqlState) {
        self.inner.state.lock().lost_pages.push((id, code));
    }

    /// Makes the lost pages readable again.
    pub fn restore_lost_pages(&self) {
        self.inner.state.lock().lost_pages.clear();
    }

    /// Returns the LSN of the last record.
    pub fn last_lsn(&self) -> Lsn {
        self.inner.state.lock().last_lsn()
    }

    /// Returns all consistency points in order. These are the positions at which a crash can end the log.
    pub fn consistency_points(&self) -> Vec<Lsn> {
        self.inner.state.lock().consistency_points.clone()
    }

    /// The pages that any record has changed.
    pub fn page_ids(&self) -> Vec<PageId> {
        let mut ids: Vec<_> = self.inner.state.lock().pages.keys().copied().collect();
        ids.sort_unstable();
        ids
    }

    /// Returns the total size of all records in bytes.
    pub fn log_bytes(&self) -> usize {
        self.inner.state.lock().log.len()
    }

    /// Returns the encoded records above `lsn`, as a reader gets them.
    pub fn records_after(&self, lsn: Lsn) -> Vec<u8> {
        let state = self.inner.state.lock();
        let start = state.record_end_offsets[..lsn.get() as usize].last().copied().unwrap_or(0);
        state.log[start..].to_vec()
    }

    /// Builds a page from the log alone, with nothing cached.
    pub fn rebuild_page(&self, id: PageId, at: Lsn) -> Page {
        let state = self.inner.state.lock();
        let mut page = Page::never_written(id);
        for &lsn in state.pages.get(&id).map_or(&[][..], |history| &history.lsns) {
            if lsn <= at {
                apply(&mut page, &state.record_at(lsn)).expect("the log applies to its own pages");
            }
        }
        page
    }

    /// Asserts that every page in the pool is byte for byte equal to the page rebuilt from the log alone. No thread may
    /// change pages meanwhile.
    ///
    /// # Panics
    /// If a page differs.
    pub fn assert_pool_matches(&self, pool: &crate::BufferPool) {
        for id in pool.cached_pages() {
            let pin = pool.pin(id).expect("a cached page can be pinned");
            let rebuilt = self.rebuild_page(id, Lsn::MAX);
            rebuilt.validate().expect("a rebuilt page is sound");
            assert!(*pin.read() == rebuilt, "page {id} in the pool differs from the log's");
        }
    }

    /// Simulates a crash: returns a new volume with the log truncated at `cpl`, which must be a consistency point.
    pub fn simulate_crash(&self, cpl: Lsn) -> MemVolume {
        let state = self.inner.state.lock();
        assert!(
            cpl == Lsn::ZERO || state.consistency_points.binary_search(&cpl).is_ok(),
            "{cpl} is no consistency point"
        );
        let records = usize::try_from(cpl.get()).expect("the log fits into memory");
        let bytes = if records == 0 { 0 } else { state.record_end_offsets[records - 1] };
        let mut left = MemVolumeState {
            log: state.log[..bytes].to_vec(),
            record_end_offsets: state.record_end_offsets[..records].to_vec(),
            consistency_points: state
                .consistency_points
                .iter()
                .copied()
                .take_while(|&point| point <= cpl)
                .collect(),
            vdl: cpl,
            ..MemVolumeState::default()
        };
        for (&id, history) in &state.pages {
            let lsns: Vec<_> = history.lsns.iter().copied().take_while(|&lsn| lsn <= cpl).collect();
            if !lsns.is_empty() {
                left.pages.insert(id, PageHistory { lsns, image: None });
            }
        }
        MemVolume {
            inner: Arc::new(MemVolumeInner { state: Mutex::new(left), vdl_advanced: Condvar::new() }),
        }
    }
}

fn fenced_error() -> PgError {
    PgError::report(
        Severity::Fatal,
        code::ADMIN_SHUTDOWN,
        "terminating connection because another writer has taken over",
    )
}

impl PageVolume for MemVolume {
    fn read_page(&self, id: PageId, at: Lsn) -> PgResult<Page> {
        let mut state = self.inner.state.lock();
        if state.is_fenced {
            return Err(fenced_error());
        }
        if let Some((_, code)) = state.lost_pages.iter().find(|(lost, _)| *lost == id) {
            return Err(PgError::new(*code, format!("page {id} is damaged")));
        }
        assert!(at <= state.vdl, "page {id} is read at {at}, above the durable end {}", state.vdl);
        assert!(at >= state.read_floor, "page {id} is read at {at}, below the floor {}", state.read_floor);
        let page = state.build_page(id, at);
        if let Some(history) = state.pages.get_mut(&id) {
            history.image = Some(page.clone());
        }
        Ok(page)
    }

    fn reserve(&self, max_records: u32, max_bytes: u32) -> PgResult<LogReservation> {
        if self.inner.state.lock().is_fenced {
            Err(fenced_error())
        } else {
            Ok(LogReservation { max_records, max_bytes, reservation: None })
        }
    }

    fn append(
        &self,
        _budget: LogReservation,
        changes: &mut [PageChange],
        stamp: &mut dyn FnMut(usize, Lsn),
    ) -> AppendedRange {
        let state = &mut *self.inner.state.lock();
        let first = state.last_lsn().next();
        for (i, change) in changes.iter().enumerate() {
            let lsn = state.last_lsn().next();
            let is_last = i + 1 == changes.len();
            let history = state.pages.entry(change.page).or_default();
            let discards = change.ops.iter().next() == Some(redoubt_page::Op::Discard);
            let prev_page_lsn = history.lsns.last().copied().filter(|_| !discards).unwrap_or(Lsn::ZERO);
            assert_eq!(
                change.prev_page_lsn, prev_page_lsn,
                "page {} was changed from a stale copy",
                change.page
            );
            history.lsns.push(lsn);
            state.lost_pages.retain(|(id, _)| !discards || *id != change.page);
            let header = RecordHeader {
                lsn,
                page_id: change.page,
                pg: PgId::new(0),
                prev_pg_lsn: Lsn::new(lsn.get() - 1),
                prev_page_lsn,
                prev_volume_lsn: Lsn::new(lsn.get() - 1),
                flags: if is_last { RecordFlags::CPL } else { RecordFlags::NONE },
            };
            encode_record(&header, change.ops.as_bytes(), &mut state.log);
            state.record_end_offsets.push(state.log.len());
            stamp(i, lsn);
        }
        let consistency_point = state.last_lsn();
        state.consistency_points.push(consistency_point);
        if !state.is_durability_paused && !state.is_fenced {
            state.vdl = consistency_point;
            self.inner.vdl_advanced.notify_all();
        }
        AppendedRange { first_lsn: first, consistency_point }
    }

    fn vdl(&self) -> Lsn {
        self.inner.state.lock().vdl
    }

    fn wait_durable_blocking(&self, lsn: Lsn) -> PgResult<()> {
        let mut state = self.inner.state.lock();
        while state.vdl < lsn {
            if state.is_fenced {
                return Err(fenced_error());
            }
            self.inner.vdl_advanced.wait(&mut state);
        }
        Ok(())
    }

    fn set_read_floor(&self, lsn: Lsn) {
        let mut state = self.inner.state.lock();
        state.read_floor = state.read_floor.max(lsn);
    }

    fn reserve_pages(&self, _up_to: PageId) -> PgResult<()> {
        Ok(())
    }
}
