//! Tests one real page store against a model. The store merges deltas, discards pages, collects garbage and migrates
//! its format under crashes, torn writes, corruption and full disks.

mod device;
mod version_1;

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Waker};

use redoubt_crypto::Cipher;
use redoubt_io::{IoBuf, PageDevice, Storage, block_on};
use redoubt_node::pages::damage::Structure;
use redoubt_node::pages::error::StoreError;
use redoubt_node::pages::injected_bugs::StoreBug;
use redoubt_node::pages::ranges::PageRanges;
use redoubt_node::pages::staging::{PageUpdate, StagedUpdates};
use redoubt_node::pages::store::{PageStore, StoreOptions};
use redoubt_page::{
    Lsn, Op, OpsBuf, Page, PageId, PageKind, PgId, RecordFlags, RecordHeader, apply_op, encode_record,
    set_lsn_after_record,
};
use redoubt_protocol::SegmentId;

use crate::faults::EventCoverage;
use crate::rng::Rng;
use device::{Device, Machine};

const STORE_FILE_NAME: &str = "pages";
const STORE_ID: u64 = 77;
const SEGMENT: SegmentId = SegmentId::new(9);
const STEP_COUNT: usize = 120;
const PAGES_PER_LEAF: u64 = 64;
/// The most disk space that an empty page store may use. This allows for the 64 KiB extents that it keeps in reserve,
/// is filling, or has allocated in advance.
const MAX_EMPTY_STORE_BYTES: u64 = 28 << 16;

type CheckResult<T = ()> = Result<T, Box<dyn Error>>;
type ReadResult = Result<Option<Page>, StoreError>;
type SlowRead = Pin<Box<dyn Future<Output = bool>>>;

/// Runs the page store simulation for one seed. Odd seeds start with a version 1 store. `bug` has an effect only with
/// the feature `injected-bugs`.
///
/// # Errors
/// Describes the first violation found.
pub fn run_page_store_simulation(seed: u64, bug: Option<StoreBug>) -> Result<EventCoverage, String> {
    let run = async {
        let mut run = StoreSimulation::new(seed, bug).await?;
        for step in 0..STEP_COUNT {
            run.step(step).await.map_err(|error| format!("step {step}: {error}"))?;
        }
        run.finish().await
    };
    let ended = catch_unwind(AssertUnwindSafe(|| block_on(run))).map_err(|_| "a panic")?;
    ended.map_err(|error| error.to_string())
}

#[derive(Clone, Default)]
struct Model {
    pages: BTreeMap<PageId, Rc<Page>>,
    /// The pages that have a corrupted blob.
    corrupted_pages: BTreeSet<PageId>,
    /// The ranges of pages below the index leaves that were corrupted, except for the pages written since.
    unlisted_pages: PageRanges,
    applied_lsn: Lsn,
}

impl Model {
    /// Changes a page and returns the log record for the change.
    fn change_page(&mut self, id: PageId, rng: &mut Rng) -> Vec<u8> {
        let page = Rc::make_mut(self.pages.entry(id).or_insert_with(|| Page::never_written(id).into()));
        let is_new = !page.is_initialised() || page.is_blank() || !page.fits(400);
        let (len, mask) =
            (1 + rng.next_below(if is_new { 8000 } else { 400 }), [0, 15, 255, 255][rng.next_below(4)]);
        let bytes: Vec<u8> = (0..len).map(|_| rng.next() as u8 & mask).collect();
        let (mut ops, mut record) = (OpsBuf::new(), Vec::new());
        let (prev_page_lsn, before, lsn) =
            (page.lsn(), self.applied_lsn, Lsn::new(self.applied_lsn.get() + 1));
        let initialise = is_new.then_some(Op::Initialise { kind: PageKind::new(7), special: &[] });
        for op in
            initialise.into_iter().chain([Op::InsertItem { slot: 0, bytes: &bytes, shifts_slots: true }])
        {
            apply_op(page, &op).expect("the operation fits");
            ops.push(&op);
        }
        set_lsn_after_record(page, lsn);
        self.applied_lsn = lsn;
        let (pg, flags) = (PgId::new(0), RecordFlags::CPL);
        let header = RecordHeader {
            lsn,
            page_id: id,
            pg,
            prev_pg_lsn: before,
            prev_page_lsn,
            prev_volume_lsn: before,
            flags,
        };
        encode_record(&header, ops.as_bytes(), &mut record);
        record
    }

    fn discard(&mut self, id: PageId) -> PageUpdate {
        self.applied_lsn = Lsn::new(self.applied_lsn.get() + 1);
        self.pages.insert(id, Page::blank(id, self.applied_lsn).into());
        self.corrupted_pages.remove(&id);
        self.unlisted_pages.remove_page(id.get());
        PageUpdate::from_full_image(&copy_with_checksum(&self.pages[&id]))
    }

    fn is_acceptable_read_result(&self, id: PageId, read: &ReadResult) -> bool {
        match read {
            Ok(page) => page.as_ref() == self.pages.get(&id).map(Rc::as_ref),
            Err(error) => matches!(error, StoreError::Corrupt(_)) && self.may_be_damaged(id),
        }
    }

    fn may_be_damaged(&self, id: PageId) -> bool {
        self.corrupted_pages.contains(&id) || self.unlisted_pages.contains(id.get())
    }
}

struct StoreSimulation {
    rng: Rng,
    machine: Rc<Machine>,
    options: StoreOptions,
    store: Rc<PageStore<Device>>,
    #[cfg_attr(not(feature = "injected-bugs"), expect(dead_code, reason = "there is nothing to plant"))]
    bug: Option<StoreBug>,
    model: Model,
    /// A read that is blocked on the device while the store changes. Its output is whether it returned the correct
    /// page.
    slow_read: Option<SlowRead>,
    coverage: EventCoverage,
}

impl StoreSimulation {
    async fn new(seed: u64, bug: Option<StoreBug>) -> CheckResult<Self> {
        let (mut rng, machine, mut model) = (Rng::new(seed, 0), Rc::<Machine>::default(), Model::default());
        let cipher = rng.chance_permille(300).then(Cipher::random);
        let options =
            StoreOptions { cached_index_nodes: [0, 8, 1000][rng.next_below(3)], extent_bytes: 0, cipher };
        let device = Device(Rc::clone(&machine), machine.storage.open_pages(STORE_FILE_NAME).await?);
        let store = if seed.is_multiple_of(2) {
            PageStore::create(device, STORE_ID, options).await?
        } else {
            for _ in 0..1 + rng.next_below(600) {
                model.change_page(random_page(&mut rng), &mut rng);
            }
            let bytes = version_1::build_file(&model, cipher, &mut rng);
            device.grow(bytes.len() as u64).await?;
            device.write_at(0, IoBuf::from_slice(&bytes)).await?;
            device.flush().await?;
            PageStore::open(device, STORE_ID, options).await?
        };
        let mut run = Self {
            rng,
            machine,
            options,
            store: store.into(),
            bug,
            model,
            slow_read: None,
            coverage: EventCoverage::default(),
        };
        run.store = run.open().await?.into();
        run.check_pages().await?;
        Ok(run)
    }

    async fn open(&self) -> Result<PageStore<Device>, StoreError> {
        let store = self.open_for_reads().await?;
        store.prepare_for_changes(0).await?;
        Ok(store)
    }

    async fn open_for_reads(&self) -> Result<PageStore<Device>, StoreError> {
        let device =
            Device(Rc::clone(&self.machine), self.machine.storage.open_pages(STORE_FILE_NAME).await?);
        #[cfg_attr(not(feature = "injected-bugs"), expect(unused_mut, reason = "there is nothing to plant"))]
        let mut store = PageStore::open(device, STORE_ID, self.options).await?;
        #[cfg(feature = "injected-bugs")]
        store.inject_bug(self.bug);
        Ok(store)
    }

    async fn step(&mut self, step: usize) -> CheckResult {
        if step > 4 && self.rng.chance_permille(30) {
            self.flip_bit_in_structure().await?;
        }
        // Inject more faults in the first steps, because the migration happens then and is short.
        self.inject_faults(if step < 4 { 400 } else { 50 }).await?;
        let (mut next, was_migrating) = (self.model.clone(), self.store.has_version_1_pages());
        let (done, killed) = match self.rng.next_below(10) {
            0 | 1 => (self.store.run_gc_sweep_step(u64::MAX).await.map(drop), "killed while cleaning"),
            2 => (self.store.punch_holes().await, "killed while punching"),
            _ => match self.rng.next_below(12) {
                kind @ (0 | 1) => {
                    (self.commit_random_changes(&mut next, kind).await, "killed while discarding")
                }
                kind => (self.commit_random_changes(&mut next, kind).await, "killed while merging"),
            },
        };
        match done {
            _ if self.machine.is_killed.take() => {
                self.coverage.count_event(if was_migrating { "killed while migrating" } else { killed });
                (self.slow_read, self.store) = (None, self.open().await?.into());
                if self.store.applied_lsn(SEGMENT) == next.applied_lsn {
                    self.model = next;
                }
                self.check_pages().await?;
            }
            Ok(()) => self.model = next,
            Err(StoreError::Full) => {
                self.coverage.count_event(if was_migrating { "full while migrating" } else { "disk full" });
                self.check_space().await?;
            }
            // The index has lost the image under a delta, and nothing was changed.
            Err(StoreError::Corrupt(id)) if self.model.may_be_damaged(id) => {}
            Err(error) => return Err(error.into()),
        }
        Ok(())
    }

    /// Changes one bit in a structure other than a page, and lets a store that is opened afterwards repair itself.
    async fn flip_bit_in_structure(&mut self) -> CheckResult {
        self.machine.kill_countdown_and_seed.set(None);
        self.machine.storage.set_capacity_bytes(None);
        self.end_slow_read().await?;
        self.store = self.open().await?.into();
        self.store.rewrite_damaged_structures().await?;
        let mut structures = self.store.structures().await?;
        let kind = [Structure::Superblock, Structure::List, Structure::InnerNode, Structure::Leaf]
            [self.rng.next_below(4)];
        structures.retain(|(other, _)| *other == kind);
        let Some((_, bytes)) = self.rng.pick(&structures).cloned() else { return Ok(()) };
        let offset = bytes.start + self.rng.next() % (bytes.end - bytes.start);
        let byte = self.machine.storage.durable_contents(STORE_FILE_NAME).ok_or("no file")?[offset as usize];
        self.machine.storage.damage(STORE_FILE_NAME, offset, &[byte ^ 1 << self.rng.next_below(8)]);
        self.coverage.count_event("bit flipped");
        let known = self.store.unknown_pages().clone();
        let mut unlisted = self.open().await?.list_pages(0..u64::MAX, usize::MAX >> 1).await?.unknown;
        known.iter().for_each(|range| unlisted.remove(range));
        let most_pages = if kind == Structure::Leaf { PAGES_PER_LEAF } else { 0 };
        ensure(unlisted.page_count() <= most_pages, "a bit costs too many pages")?;
        self.model.unlisted_pages.extend(unlisted.iter());
        self.store = self.open().await?.into();
        if self.rng.chance_permille(500) {
            self.store.rewrite_damaged_structures().await?;
        }
        if kind == Structure::Leaf && self.rng.chance_permille(500) {
            self.let_fault_pass(offset, byte, &unlisted).await?;
        }
        self.check_pages().await
    }

    /// Changes the store for a while, and then restores the damaged byte. The leaf's pages must all be known again.
    async fn let_fault_pass(&mut self, offset: u64, byte: u8, unlisted: &PageRanges) -> CheckResult {
        self.store.rewrite_damaged_structures().await?;
        if !self.store.has_dropped_nodes() {
            return Ok(());
        }
        let mut is_held = true;
        for _ in 0..self.rng.next_below(12) {
            let mut next = self.model.clone();
            self.commit_random_changes(&mut next, 2).await?;
            self.model = next;
            self.store.run_gc_sweep_step(u64::MAX).await?;
            self.store.punch_holes().await?;
            is_held &= unlisted.iter().any(|range| self.store.unknown_pages().within(range).next().is_some());
            if self.rng.chance_permille(300) {
                self.store = self.open().await?.into();
            }
        }
        if is_held {
            self.machine.storage.damage(STORE_FILE_NAME, offset, &[byte]);
        }
        self.coverage.add("page restored", self.store.restore_dropped_pages().await?);
        self.store = self.open().await?.into();
        let is_lost = |id: PageId| self.store.is_unknown(id) && !self.model.corrupted_pages.contains(&id);
        ensure(!unlisted.iter().flatten().map(PageId::new).any(is_lost), "a passing fault has cost pages")
    }

    async fn inject_faults(&mut self, permille: u64) -> CheckResult {
        let (machine, id) = (Rc::clone(&self.machine), random_page(&mut self.rng));
        if self.rng.chance_permille(permille.max(200)) {
            machine.kill_countdown_and_seed.set(Some((self.rng.next_below(16), self.rng.next())));
        }
        if self.rng.chance_permille(permille) {
            machine
                .storage
                .set_capacity_bytes(Some(machine.storage.used_bytes() + self.rng.next_between(0, 100_000)));
        } else if self.rng.chance_permille(100) {
            machine.storage.set_capacity_bytes(None);
        }
        if self.rng.chance_permille(50) {
            self.end_slow_read().await?;
        }
        if self.slow_read.is_none() && self.rng.chance_permille(150) {
            let blobs: Vec<_> =
                self.store.entry(id).await.ok().flatten().unwrap_or_default().blobs().collect();
            if let Some(blob) = self.rng.pick(&blobs) {
                let durable_bytes =
                    machine.storage.durable_contents(STORE_FILE_NAME).map_or(0, |bytes| bytes.len() as u64);
                ensure(blob.offset < durable_bytes, "a current blob lies beyond the flushed file")?;
                machine.storage.damage(
                    STORE_FILE_NAME,
                    blob.offset + self.rng.next_below(usize::from(blob.len) - 7) as u64,
                    b"it rots!",
                );
                self.model.corrupted_pages.insert(id);
                self.coverage.count_event(if self.store.has_version_1_pages() {
                    "rot while migrating"
                } else {
                    "sector rotted"
                });
            }
        } else if self.slow_read.is_none() && self.rng.chance_permille(50) {
            let (store, model) = (Rc::clone(&self.store), self.model.clone());
            let mut read: SlowRead =
                Box::pin(async move { model.is_acceptable_read_result(id, &store.read(id).await) });
            machine.are_reads_blocked.set(true);
            self.slow_read =
                read.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending().then_some(read);
            machine.are_reads_blocked.set(false);
        }
        Ok(())
    }

    async fn end_slow_read(&mut self) -> CheckResult {
        let Some(read) = self.slow_read.take() else { return Ok(()) };
        ensure(read.await, "a slow read is not as of its beginning")
    }

    async fn commit_random_changes(&mut self, next: &mut Model, kind: usize) -> Result<(), StoreError> {
        let ids: BTreeSet<PageId> =
            (0..1 + self.rng.next_below(60)).map(|_| random_page(&mut self.rng)).collect();
        let mut updates = Vec::new();
        for id in ids {
            updates.push(match kind {
                0 => next.discard(id),
                1 => {
                    next.discard(id);
                    next.pages.remove(&id);
                    PageUpdate::remove(id)
                }
                _ => self.merge_page_change(next, id).await?,
            });
        }
        self.commit_updates(&updates, next.applied_lsn).await
    }

    async fn merge_page_change(&mut self, next: &mut Model, id: PageId) -> Result<PageUpdate, StoreError> {
        let records: Vec<u8> =
            (0..1 + self.rng.next_below(2)).flat_map(|_| next.change_page(id, &mut self.rng)).collect();
        let entry = match self.store.entry(id).await {
            Err(StoreError::Corrupt(_)) if next.may_be_damaged(id) => None,
            entry => entry?,
        };
        let entry = entry.unwrap_or_default();
        match self.store.merge_delta(id, entry, &records).await {
            Ok(Some(update)) => {
                self.coverage.add("delta merged", entry.delta.is_some().into());
                return Ok(update);
            }
            Ok(None) => {}
            Err(StoreError::Corrupt(_)) if next.corrupted_pages.contains(&id) => {}
            Err(error) => return Err(error),
        }
        next.corrupted_pages.remove(&id);
        next.unlisted_pages.remove_page(id.get());
        Ok(PageUpdate::from_full_image(&copy_with_checksum(&next.pages[&id])))
    }

    async fn commit_updates(&self, updates: &[PageUpdate], applied: Lsn) -> Result<(), StoreError> {
        let mut staged = StagedUpdates::default();
        self.store.stage_updates(&mut staged, updates).await?;
        self.store.commit_staged(staged, &[(SEGMENT, applied)]).await
    }

    async fn check_pages(&self) -> CheckResult {
        ensure(self.store.applied_lsn(SEGMENT) == self.model.applied_lsn, "the applied LSN is wrong")?;
        let listing = self.store.list_pages(0..u64::MAX, usize::MAX >> 1).await?;
        let known = self.model.pages.keys().filter(|id| !listing.unknown.contains(id.get()));
        ensure(listing.stored.iter().eq(known), "other pages are stored")?;
        for id in self.model.pages.keys() {
            ensure(
                self.model.is_acceptable_read_result(*id, &self.store.read(*id).await),
                "a page is not what was written",
            )?;
        }
        Ok(())
    }

    /// Checks that the store's incrementally maintained space counts equal those from a walk of its index.
    async fn check_space(&self) -> CheckResult {
        let space = |store: &PageStore<Device>| (store.live_bytes(), store.page_counts());
        if self.slow_read.is_some() {
            return Ok(());
        }
        let walked = self.open_for_reads().await?;
        walked.scan_index_for_free_space().await?;
        self.store.read_more_usage(usize::MAX).await?;
        ensure(space(&self.store) == space(&walked), "space is miscounted")
    }

    /// Ends the run by discarding all pages on a full disk, or by corrupting random parts of the file.
    async fn finish(mut self) -> CheckResult<EventCoverage> {
        let storage = self.machine.storage.clone();
        self.machine.kill_countdown_and_seed.set(None);
        storage.set_capacity_bytes(None);
        self.end_slow_read().await?;
        self.store.run_gc_sweep_step(u64::MAX).await?;
        self.check_space().await?;
        self.check_pages().await?;
        let ids: Vec<PageId> = self.model.pages.keys().copied().collect();
        if self.rng.chance_permille(300) {
            return self.corrupt_randomly(&ids).await;
        }
        self.commit_updates(&[], self.model.applied_lsn).await?;
        storage.set_capacity_bytes(Some(storage.used_bytes()));
        // A shard does this when its disk is full.
        self.store.release_held_space();
        let updates: Vec<_> = ids.into_iter().map(|id| self.model.discard(id)).collect();
        self.commit_updates(&updates, self.model.applied_lsn)
            .await
            .map_err(|error| format!("discarding: {error}"))?;
        for _ in 0..8 {
            if self.store.is_gc_pass_running() || self.store.needs_garbage_collection(true) {
                self.store.run_gc_sweep_step(u64::MAX).await?;
            }
            self.store.punch_holes().await?;
        }
        ensure(storage.used_bytes() <= MAX_EMPTY_STORE_BYTES, "space does not come back")?;
        ensure(!self.store.needs_garbage_collection(true), "the cleaner finds no end")?;
        storage.kill(self.rng.next());
        self.store = self.open().await?.into();
        self.check_pages().await?;
        Ok(self.coverage)
    }

    async fn corrupt_randomly(mut self, ids: &[PageId]) -> CheckResult<EventCoverage> {
        let len = self.machine.storage.open_pages(STORE_FILE_NAME).await?.len_bytes();
        for _ in 0..200 {
            self.machine.storage.damage(STORE_FILE_NAME, self.rng.next_between(20_000, len - 8), b"it rots!");
        }
        self.model.corrupted_pages.extend(ids);
        match self.open().await {
            Err(StoreError::Lost(_)) => self.coverage.count_event("index rotted"),
            store => {
                self.store = store?.into();
                self.coverage.add("index rotted", self.store.has_damaged_structures().into());
                self.store.run_gc_sweep_step(u64::MAX).await?;
                self.check_pages().await?;
            }
        }
        Ok(self.coverage)
    }
}

/// Returns a random page ID. Most are close together, some span a leaf boundary of the version 1 index, and some are so
/// high that the index gains levels.
fn random_page(rng: &mut Rng) -> PageId {
    PageId::new(match rng.next_below(100) {
        0 => 1 << rng.next_below(36),
        1..40 => rng.next_between(900, 1200),
        _ => rng.next_between(0, 100),
    })
}

fn copy_with_checksum(page: &Page) -> Page {
    let mut sealed = page.clone();
    sealed.set_checksum(page.page_id());
    sealed
}

fn ensure(condition: bool, message: &str) -> CheckResult {
    if condition { Ok(()) } else { Err(message.into()) }
}
