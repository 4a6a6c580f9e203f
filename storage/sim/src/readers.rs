//! Simulates read replicas for one seed, using the real reader state machine and the writer's reader registry over a
//! model of the volume. Streamed records, readers' status messages and fetched pages are delayed. Readers pause, and
//! writers exit with records that are not durable. An evicted reader may not know of its eviction, and a new writer may
//! or may not inherit any given reader.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use redoubt_page::{Lsn, Op, OpsBuf, Page, PageId, PageKind, PgId, RecordFlags, RecordHeader};
use redoubt_page::{apply, decode_record, encode_record};
use redoubt_protocol::{PagesBeingFetched, ReaderCore, ReaderRegistry, RetentionHorizons};

use crate::rng::Rng;
use crate::run::InjectedBugs;

const PAGE_COUNT: u64 = 6;
const STEP_COUNT: u64 = 3000;
const TIMEOUT_MS: u64 = 400;
const MAX_LAG_BYTES: u64 = 8000;

/// A frame of the redo stream that a reader receives: encoded records, and the VDL at which they are said to end.
type RedoFrame = (Vec<u8>, Lsn);

struct Reader {
    core: ReaderCore,
    fetches: PagesBeingFetched,
    pages: BTreeMap<PageId, Page>,
    in_flight_fetch_lsns: BTreeMap<PageId, Lsn>,
    frames: VecDeque<RedoFrame>,
    horizon_reports: VecDeque<RetentionHorizons>,
    paused_until_ms: u64,
    /// The LSN of the reader's oldest snapshot.
    oldest_snapshot_lsn: Lsn,
}

/// The model log, which contains the records that were not truncated.
#[derive(Default)]
struct ModelLog {
    records: BTreeMap<Lsn, (RecordHeader, Vec<u8>)>,
    allocated_lsn: Lsn,
    vdl: Lsn,
    read_floor: Lsn,
    barriers: BTreeSet<Lsn>,
    /// For each vacuum record, keyed by its LSN: the LSN of the oldest snapshot whose rows the vacuum preserves.
    vacuum_records: BTreeMap<Lsn, Lsn>,
}

impl ModelLog {
    fn last_lsn(&self) -> Lsn {
        self.records.keys().next_back().copied().unwrap_or_default()
    }

    fn page_lsn(&self, page: PageId, at: Lsn) -> Lsn {
        self.records
            .range(..=at)
            .rev()
            .find(|(_, (header, _))| header.page_id == page)
            .map_or(Lsn::ZERO, |(lsn, _)| *lsn)
    }

    fn append(&mut self, page_id: PageId, flags: RecordFlags) {
        self.allocated_lsn = self.allocated_lsn.next();
        let (lsn, last, mut ops, mut bytes) =
            (self.allocated_lsn, self.last_lsn(), OpsBuf::new(), Vec::new());
        let (pg, prev_page_lsn) = (PgId::new(0), self.page_lsn(page_id, lsn));
        let header =
            RecordHeader { lsn, page_id, pg, prev_pg_lsn: last, prev_page_lsn, prev_volume_lsn: last, flags };
        ops.push(&Op::Initialise { kind: PageKind::new(7), special: &lsn.get().to_le_bytes() });
        encode_record(&header, ops.as_bytes(), &mut bytes);
        self.records.insert(lsn, (header, bytes));
    }

    fn records_between(&self, after: Lsn, upto: Lsn) -> Vec<u8> {
        let records = self.records.range(after.next()..upto.next());
        records.flat_map(|(_, (_, bytes))| bytes).copied().collect()
    }

    fn read(&self, id: PageId, at: Lsn) -> Result<Page, String> {
        ensure(at >= self.read_floor, "a reader reads below the floor")?;
        let mut page = Page::never_written(id);
        for (_, (_, bytes)) in self.records.range(..=at).filter(|(_, (header, _))| header.page_id == id) {
            apply(&mut page, &decode_record(bytes).expect("a record")).expect("the page's chain is whole");
        }
        Ok(page)
    }
}

pub(crate) fn ensure(condition: bool, message: &str) -> Result<(), String> {
    if condition { Ok(()) } else { Err(message.to_owned()) }
}

fn horizons_at_lsn(lsn: Lsn) -> RetentionHorizons {
    RetentionHorizons { oldest_read_point: lsn, snapshot_lsn: lsn, xmin: 0 }
}

impl Reader {
    /// Checks the state that a query on this reader would see at LSN `at`.
    fn check_visible_state(&self, log: &ModelLog, at: Lsn) -> Result<(), String> {
        ensure(at <= log.vdl, "a reader shows what is not durable")?;
        ensure(
            log.vacuum_records.range(..=at).all(|(_, spared)| *spared <= self.oldest_snapshot_lsn),
            "a reader's snapshot has lost rows",
        )?;
        ensure(
            log.records.get(&at).is_none_or(|(header, _)| header.flags.is_cpl()),
            "a reader shows half a mini-transaction",
        )?;
        ensure(
            self.pages.iter().all(|(id, page)| page.lsn() == log.page_lsn(*id, at)),
            "a reader's page is of another time",
        )
    }

    /// Applies one frame (a batch of log records and a VDL) of the writer's replication stream. Returns whether the
    /// reader accepted it.
    fn apply_frame(&mut self, (bytes, vdl): &RedoFrame, log: &ModelLog) -> Result<bool, String> {
        let Ok(accepted) = self.core.accept(bytes, *vdl) else { return Ok(false) };
        for mtr in accepted.mtrs() {
            self.fetches.buffer_records(mtr);
            for record in mtr {
                let applied = self.pages.get_mut(&record.page_id()).map(|page| apply(page, record));
                applied.transpose().map_err(|error| error.to_string())?;
            }
            self.check_visible_state(log, mtr[mtr.len() - 1].lsn())?;
        }
        let read_point = self.in_flight_fetch_lsns.values().copied().fold(*vdl, Lsn::min);
        self.horizon_reports.push_back(RetentionHorizons {
            oldest_read_point: read_point,
            ..horizons_at_lsn(self.oldest_snapshot_lsn)
        });
        Ok(true)
    }

    /// Advances a page one step through the cycle of absent, being fetched, and cached.
    fn advance_page_cache_state(&mut self, id: PageId, log: &ModelLog) -> Result<(), String> {
        if let Some(at) = self.in_flight_fetch_lsns.remove(&id) {
            let mut page = log.read(id, at)?;
            self.fetches.finish_fetch(&mut page).map_err(|error| error.to_string())?;
            self.pages.insert(id, page);
        } else if self.pages.remove(&id).is_none() {
            self.fetches.begin_fetch(id);
            self.in_flight_fetch_lsns.insert(id, self.core.applied_lsn());
        }
        self.check_visible_state(log, self.core.applied_lsn())
    }
}

struct World {
    #[cfg_attr(not(feature = "injected-bugs"), expect(dead_code, reason = "bug only"))]
    bugs: InjectedBugs,
    rng: Rng,
    model_log: ModelLog,
    reader_registry: ReaderRegistry,
    streamed_lsn: Lsn,
    readers: BTreeMap<u64, Reader>,
    /// Readers that the writer no longer tracks, and that are waiting for the next writer.
    untracked_readers: BTreeMap<u64, Reader>,
}

impl World {
    /// Simulates a new writer. It truncates the records that are not durable, and sends the readers the durable records
    /// that they lack, from the storage nodes.
    fn change_writer(&mut self, now_ms: u64) -> Result<(), String> {
        let log = &mut self.model_log;
        log.records.retain(|lsn, _| *lsn <= log.vdl);
        log.barriers.retain(|lsn| *lsn <= log.vdl);
        log.vacuum_records.retain(|lsn, _| *lsn <= log.vdl);
        (self.reader_registry, self.streamed_lsn) =
            (ReaderRegistry::new(horizons_at_lsn(log.vdl), TIMEOUT_MS, MAX_LAG_BYTES), log.vdl);
        #[cfg(feature = "injected-bugs")]
        self.reader_registry.inject_bug(self.bugs.protocol);
        let is_kept = |reader: &Reader| reader.core.applied_lsn() >= log.read_floor;
        ensure(self.readers.values().all(is_kept), "the nodes have dropped a reader's next records")?;
        // Nodes may still have the records below the read floor, although they serve no pages there.
        self.untracked_readers.values_mut().for_each(|reader| reader.in_flight_fetch_lsns.clear());
        let returning = std::mem::take(&mut self.untracked_readers).into_iter();
        let may_bridge = |reader: &Reader| log.barriers.last() <= Some(&reader.core.applied_lsn());
        for (id, mut reader) in returning.filter(|(_, reader)| may_bridge(reader)) {
            reader.core = ReaderCore::new(reader.core.applied_lsn());
            reader.fetches = PagesBeingFetched::default();
            reader.apply_frame(&(log.records_between(reader.core.applied_lsn(), log.vdl), log.vdl), log)?;
            self.readers.insert(id, reader);
        }
        self.readers.retain(|_, reader| may_bridge(reader));
        self.untracked_readers.extend(self.readers.extract_if(.., |_, _| self.rng.chance_permille(200)));
        for (id, reader) in &mut self.readers {
            self.reader_registry.add_reader_of_previous_writer(*id, now_ms);
            reader.frames = [(log.records_between(reader.core.applied_lsn(), log.vdl), log.vdl)].into();
            reader.horizon_reports.clear();
        }
        Ok(())
    }

    fn stream_records(&mut self, now_ms: u64) {
        let frame =
            (self.model_log.records_between(self.streamed_lsn, self.model_log.vdl), self.model_log.vdl);
        self.readers.values_mut().for_each(|reader| reader.frames.push_back(frame.clone()));
        self.streamed_lsn = frame.1;
        self.reader_registry.on_streamed(horizons_at_lsn(frame.1), frame.0.len() as u64);
        for (id, _) in self.reader_registry.readers_to_evict(now_ms) {
            self.reader_registry.remove(id);
            self.untracked_readers.extend(self.readers.remove_entry(&id));
        }
        self.model_log.read_floor =
            self.model_log.read_floor.max(self.reader_registry.horizons().oldest_read_point);
    }

    fn step_reader(&mut self, id: u64, now_ms: u64) -> Result<(), String> {
        let reader = self.readers.entry(id).or_insert_with(|| {
            self.reader_registry.add_new_reader(id, now_ms);
            let (pages, fetches, frames, reports, paused_until_ms) = Default::default();
            Reader {
                core: ReaderCore::new(self.streamed_lsn),
                fetches: PagesBeingFetched::default(),
                pages,
                in_flight_fetch_lsns: fetches,
                frames,
                horizon_reports: reports,
                paused_until_ms,
                oldest_snapshot_lsn: self.streamed_lsn,
            }
        });
        #[cfg(feature = "injected-bugs")]
        reader.core.inject_bug(self.bugs.protocol);
        #[cfg(feature = "injected-bugs")]
        reader.fetches.inject_bug(self.bugs.protocol);
        let log = &self.model_log;
        match self.rng.next_below(200) {
            _ if now_ms < reader.paused_until_ms => {}
            0 => reader.paused_until_ms = now_ms + self.rng.next_between(1, 2 * TIMEOUT_MS),
            // Simulate a faulty writer, which sends records that are not durable or omits records.
            1..5 if log.last_lsn() > log.vdl => {
                let after = reader.core.applied_lsn();
                for frame in
                    [(log.records_between(after, log.last_lsn()), log.vdl), (Vec::new(), log.last_lsn())]
                {
                    ensure(!reader.apply_frame(&frame, log)?, "a wrong frame was accepted")?;
                }
            }
            1..70 => {
                let taken =
                    reader.frames.pop_front().map(|frame| reader.apply_frame(&frame, log)).transpose()?;
                ensure(taken != Some(false), "a good frame was refused")?;
            }
            70..130 => reader
                .horizon_reports
                .pop_front()
                .into_iter()
                .for_each(|horizons| self.reader_registry.on_report(id, horizons, now_ms)),
            130..140 => reader.oldest_snapshot_lsn = reader.core.applied_lsn(),
            _ => reader.advance_page_cache_state(PageId::new(self.rng.next() % PAGE_COUNT), log)?,
        }
        Ok(())
    }
}

/// Runs the reader simulation for one seed.
///
/// # Errors
/// Describes the first violated invariant.
pub fn run_readers(seed: u64, bugs: InjectedBugs) -> Result<(), String> {
    let (rng, reader_registry) =
        (Rng::new(seed, 0), ReaderRegistry::new(RetentionHorizons::default(), TIMEOUT_MS, MAX_LAG_BYTES));
    let mut world = World {
        bugs,
        rng,
        reader_registry,
        model_log: ModelLog::default(),
        streamed_lsn: Lsn::ZERO,
        readers: BTreeMap::new(),
        untracked_readers: BTreeMap::new(),
    };
    for now_ms in 0..STEP_COUNT {
        match world.rng.next() % 400 {
            0 => world.change_writer(now_ms)?,
            1..40 => {
                let first = world.rng.next() % PAGE_COUNT;
                for left in (0..world.rng.next_between(1, 3)).rev() {
                    world.model_log.append(
                        PageId::new((first + left) % PAGE_COUNT),
                        if left == 0 { RecordFlags::CPL } else { RecordFlags::NONE },
                    );
                }
            }
            40..60 => world.model_log.vdl = world.model_log.last_lsn(),
            60..80 => world.stream_records(now_ms),
            80..82 if world.reader_registry.take_eviction_barrier_request() => {
                world.model_log.append(PageId::new(0), RecordFlags::CPL);
                world.model_log.barriers.insert(world.model_log.last_lsn());
                world.reader_registry.on_barrier_logged();
            }
            82..90 => {
                world.model_log.append(PageId::new(0), RecordFlags::CPL);
                world
                    .model_log
                    .vacuum_records
                    .insert(world.model_log.last_lsn(), world.reader_registry.vacuum_horizons().snapshot_lsn);
            }
            other => world.step_reader(other % 3, now_ms)?,
        }
    }
    ensure(world.model_log.read_floor > Lsn::ZERO, "the floor has never moved")
}
