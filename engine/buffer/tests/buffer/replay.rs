//! Tests of a reader's pool, in which misses run beside log replay.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc::channel;
use std::thread;
use std::time::{Duration, Instant};

use redoubt_buffer::fields::u64_at;
use redoubt_buffer::{
    AccessHint, AppendedRange, BufferPool, CacheFiles, LogReservation, Lsn, MemVolume, PageChange, PageId,
    PageVolume,
};
use redoubt_error::PgResult;
use redoubt_page::{Op, Page, PatchTarget};

use crate::pool::{TestRng, init_counter_page, new_pool, read_counter};

const TIMEOUT: Duration = Duration::from_secs(60);

/// A reader's view of the writer's volume.
struct ReaderVolume {
    volume: MemVolume,
    visible_lsn: AtomicU64,
}

impl PageVolume for ReaderVolume {
    fn read_page(&self, id: PageId, at: Lsn) -> PgResult<Page> {
        // This ignores the writer's read floor.
        let page = self.volume.rebuild_page(id, at);
        // Let replay get ahead of the page.
        thread::yield_now();
        Ok(page)
    }

    fn reserve(&self, _: u32, _: u32) -> PgResult<LogReservation> {
        unreachable!("a reader does not write")
    }

    fn append(
        &self,
        _: LogReservation,
        _: &mut [PageChange],
        _: &mut dyn FnMut(usize, Lsn),
    ) -> AppendedRange {
        unreachable!("a reader does not write")
    }

    fn vdl(&self) -> Lsn {
        Lsn::new(self.visible_lsn.load(Ordering::Acquire))
    }

    fn wait_durable_blocking(&self, _: Lsn) -> PgResult<()> {
        unreachable!("a reader does not write")
    }

    fn set_read_floor(&self, _: Lsn) {}

    fn reserve_pages(&self, _: PageId) -> PgResult<()> {
        unreachable!("a reader does not write")
    }
}

struct WriterAndReader {
    reader_volume: Arc<ReaderVolume>,
    writer: BufferPool,
    reader: BufferPool,
}

impl WriterAndReader {
    /// Starts a reader with an empty pool on a volume whose pages each hold a counter.
    fn new(page_count: u64, reader_pool_pages: usize) -> Self {
        let volume = MemVolume::new();
        let writer = new_pool(&volume, 1000);
        (0..page_count).for_each(|id| init_counter_page(&writer, PageId::new(id)));
        let reader_volume = Arc::new(ReaderVolume { visible_lsn: volume.vdl().get().into(), volume });
        let reader = BufferPool::new(reader_volume.clone(), reader_pool_pages);
        reader.begin_replay();
        Self { reader_volume, writer, reader }
    }

    /// Increments the counters of the pages on the writer, in one mini-transaction.
    fn increment(&self, ids: &[PageId]) {
        let pins = Vec::from_iter(ids.iter().map(|id| self.writer.pin(*id).unwrap()));
        let mut mtr = self.writer.begin_mtr(ids.len(), 64 * ids.len()).unwrap();
        for pin in &pins {
            let page = mtr.latch(pin);
            let bytes = &(u64_at(mtr.page(page).item(0).unwrap(), 0) + 1).to_le_bytes();
            mtr.change(page, &Op::PatchBytes { target: PatchTarget::Slot(0), offset: 0, bytes });
        }
        mtr.commit();
    }

    /// Replays all new records as one frame.
    fn replay(&self) {
        let (volume, visible_lsn) = (&self.reader_volume.volume, &self.reader_volume.visible_lsn);
        self.reader.replay(&volume.records_after(self.reader.vdl()), volume.vdl(), |_| {}).unwrap();
        visible_lsn.store(volume.vdl().get(), Ordering::Release);
    }
}

#[test]
fn a_miss_does_not_wait_for_replay_and_gets_the_page_as_of_its_position() {
    let (cluster, [latched, first, second]) = (WriterAndReader::new(3, 64), [0, 1, 2].map(PageId::new));
    let (reader, (done, results)) = (&cluster.reader, channel());
    cluster.increment(&[first]);
    cluster.increment(&[latched, first, second]);
    let pin = reader.pin(latched).unwrap();
    thread::scope(|scope| {
        let _latch = pin.read();
        scope.spawn(|| cluster.replay());
        let deadline = Instant::now() + TIMEOUT;
        while reader.buffer_states()[0].pin_count < 2 {
            assert!(Instant::now() < deadline, "replay does not reach the second mini-transaction");
            thread::yield_now();
        }
        scope.spawn(|| done.send([first, second].map(|id| read_counter(reader, id))));
        assert_eq!(results.recv_timeout(TIMEOUT), Ok([1, 0]));
    });
    assert_eq!([latched, first, second].map(|id| read_counter(reader, id)), [1, 2, 1]);
}

/// Each mini-transaction increments the three pages of a group. Whichever of them is read later must not be behind.
#[test]
fn misses_during_replay_never_show_half_a_mini_transaction() {
    const GROUPS: u64 = 6;
    let group = |number: u64| [0, 1, 2].map(|at| PageId::new(3 * number + at));
    for has_file_cache in [false, true] {
        let (cluster, is_done) = (WriterAndReader::new(3 * GROUPS, 6), &AtomicBool::new(false));
        let (reader, files) = (&cluster.reader, [(); 2].map(|()| tempfile::tempfile().unwrap()));
        if has_file_cache {
            reader.set_file_cache(CacheFiles::new(files.each_ref(), None).unwrap(), 100, &[]);
        }
        let read = |seed| {
            let (mut dice, mut seen) = (TestRng(seed), [0; GROUPS as usize]);
            while !is_done.load(Ordering::Relaxed) {
                let number = dice.random_below(GROUPS);
                if dice.random_below(16) == 0 {
                    reader.start_fetch(&group(number), AccessHint::Once);
                }
                let counter = read_counter(reader, group(number)[dice.random_below(3) as usize]);
                assert!(counter >= std::mem::replace(&mut seen[number as usize], counter));
            }
        };
        let replay = || {
            let mut dice = TestRng(99);
            for _ in 0..300 {
                (0..=dice.random_below(30))
                    .for_each(|_| cluster.increment(&group(dice.random_below(GROUPS))));
                cluster.replay();
                reader.evict_unpinned();
            }
        };
        thread::scope(|scope| {
            (1..=3).for_each(|seed| _ = scope.spawn(move || read(seed * 7919)));
            let replayed = scope.spawn(replay).join();
            is_done.store(true, Ordering::Relaxed);
            replayed.unwrap();
        });
        for id in (0..GROUPS).flat_map(group) {
            assert_eq!(read_counter(reader, id), read_counter(&cluster.writer, id));
        }
    }
}
