//! A shard: one thread's worth of nodes over one log.
//!
//! Three loops share it, and nothing else does, so that there are no locks: the *write loop* takes messages,
//! lets the segments' machines decide, persists and answers; the *read loop* makes pages as of a read
//! point; the *background loop* writes indexes and page images and recycles chunks. An executor with priorities
//! may put them into queues of their own; `run` simply joins them.

mod catch_up;
mod chains;
mod coalesce;
mod comparison;
mod create;
mod disk_full;
mod donating;
mod held;
mod imaging;
mod listing;
mod loading;
mod materialise;
mod mending;
mod open;
mod outgoing;
mod pacing;
mod pack_ahead;
mod pending;
mod prefetch;
mod pressure;
mod ranges;
mod read_loop;
mod receiving;
mod reclaim;
mod repair;
mod salvage;
mod scrub;
mod serving;
mod shedding;
mod starting_over;
mod states;
mod write_loop;

use std::cell::{Cell, RefCell, RefMut};
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;

use futures_util::future::{Either, select};
use redoubt_crypto::Cipher;
use redoubt_io::Storage;
use redoubt_page::{Lsn, Page, PageId, PgId, VolumeEpoch};
use redoubt_protocol::{CatchUp, History, NodeId, Origin, SegmentCore, SegmentId};

use crate::error::ShardError;
use crate::inbox::{Counters, Outbound, ShardHandle};
use crate::log::position::Lap;
use crate::log::ring::Log;
use crate::lru::Lru;
use crate::pages::store::{PageStore, StoreOptions};
use crate::signal::Signal;

pub use create::ShardIdentity;
pub(crate) use open::{Remembered, remember};
pub use pacing::Scheduler;
pub use salvage::{Remains, Salvage, SalvageError};

/// How a shard works. What is fixed when it is made is in its identity.
#[derive(Clone, Copy, Debug)]
pub struct ShardOptions {
    /// The most bytes its log may grow to.
    pub log_bytes: u64,
    /// Bytes of a chunk of the log; fixed when the shard is made.
    pub chunk_bytes: usize,
    /// How many chunks may fill up before images are made of the oldest while records come in. When the shard has
    /// nothing to do for a while, images are made of all but one.
    pub lazy_chunks: usize,
    /// How many page images are kept in memory.
    pub cached_pages: usize,
    /// How many blocks of the log, of up to 16 KiB of records, are kept in memory once they were read, and four times as
    /// many of its index, of 4 KiB.
    pub cached_blocks: usize,
    /// How many bytes of the records that were appended last are kept in memory.
    pub fresh_bytes: usize,
    /// Coalescing may take this much memory, or `fresh_bytes` if that is more, to read scattered records in one pass.
    pub prefetch_bytes: usize,
    /// How many nodes of its page index, of 3 KiB for 64 pages, each storage node keeps in memory.
    pub cached_index_nodes: usize,
    /// Within how many nudges every page image is read and checked; zero is never.
    pub scrub_nudges: u64,
    /// What log and page stores are encrypted with; fixed when the shard is made.
    pub cipher: Option<Cipher>,
}

impl Default for ShardOptions {
    fn default() -> Self {
        Self {
            log_bytes: 2 << 30,
            chunk_bytes: 16 << 20,
            lazy_chunks: 32,
            cached_pages: 1024,
            cached_blocks: 128,
            fresh_bytes: 24 << 20,
            prefetch_bytes: 1 << 20,
            cached_index_nodes: 8192,
            scrub_nudges: 0,
            cipher: None,
        }
    }
}

impl ShardOptions {
    fn store(&self) -> StoreOptions {
        StoreOptions {
            cached_nodes: self.cached_index_nodes,
            extent_bytes: self.chunk_bytes / 16,
            cipher: self.cipher,
        }
    }
}

/// Chunks that records must leave free: what a restart and its recovery need to write before anything can
/// be freed.
const RESERVED_CHUNKS: usize = 2;

/// Where messages between the nodes of the shard come from, and go to.
const PEERS: Origin = Origin::new(u64::MAX);

/// One storage node of a shard.
struct Node<S: Storage> {
    id: NodeId,
    /// The place of the first node that uses the same page store, and changes it for all that do.
    keeper: usize,
    store: Rc<RefCell<Rc<PageStore<S::Pages>>>>,
    segments: RefCell<BTreeMap<SegmentId, SegmentCore>>,
    /// The segment that holds each group here.
    by_group: RefCell<BTreeMap<PgId, SegmentId>>,
    /// Histories that are stored in the current lap.
    known_histories: RefCell<BTreeMap<VolumeEpoch, Arc<History>>>,
    /// Whether the page store was lost and everything must be fetched from peers.
    needs_rebuild: Rc<Cell<bool>>,
    /// Whether the page store knows which of its space is free, and so can be changed.
    knows_space: Rc<Cell<bool>>,
}

/// A page in memory: what it was as of a record number.
struct CachedPage {
    page: Page,
    /// Every record of the page up to here is in.
    complete_to: Lsn,
}

/// See the module.
pub struct Shard<S: Storage> {
    storage: Rc<S>,
    log: Log<S>,
    nodes: Vec<Node<S>>,
    /// By the low bits of a segment's number, the place of the node that such a segment was last found on.
    slot_hints: [Cell<u8>; 256],
    options: ShardOptions,
    identity: RefCell<ShardIdentity>,
    checkpoint: RefCell<crate::checkpoint::Checkpoint>,
    is_running: Cell<bool>,
    /// The indexes of the page stores have been walked, and those found lost dealt with.
    are_stores_settled: Cell<bool>,
    handle: ShardHandle,
    outbound: Box<dyn Outbound>,
    outgoing: RefCell<outgoing::Outgoing>,
    pending: RefCell<pending::Pending>,
    creating: RefCell<Vec<write_loop::Creation>>,
    catch_up: RefCell<CatchUp>,
    transfers: catch_up::TransferBuffers,
    reads: RefCell<std::collections::VecDeque<read_loop::Job>>,
    cache: RefCell<Lru<PageId, Rc<CachedPage>>>,
    damage: RefCell<repair::Damage>,
    mending: RefCell<mending::Mending>,
    sound_peers: RefCell<starting_over::SoundPeers>,
    /// The page store is lost, and every group can do without this shard.
    start_over_wanted: Signal,
    reclaim: reclaim::Reclaim,
    scrub: Cell<scrub::Scrub>,
    /// Pages with many records above their images.
    chains: RefCell<chains::Chains>,
    /// There are reads to serve.
    reads_waiting: Signal,
    /// A chunk filled up, positions moved, space is short, or something is damaged.
    background_wanted: Signal,
    /// The background loop had more to compute at the end of its last slice.
    has_background_yielded: Cell<bool>,
    /// A chunk became free, or a repair is to be written.
    write_wanted: Signal,
    /// The write loop waits for space.
    starved: Cell<bool>,
    /// This lap and later ones may hold the beginning of a batch whose end is not written yet.
    unfinished_from: Cell<Option<Lap>>,
    /// The last attempt to make images of a chunk found no room for them.
    is_store_full: Cell<bool>,
    /// The nudge at which writers were last told that the disk is full.
    disk_full_told_at: Cell<Option<u64>>,
    /// Records of the pages that are being made.
    prefetched: RefCell<prefetch::Prefetched>,
    pacing: RefCell<pacing::Pacing>,
    fill_report: Cell<pressure::FillReport>,
    /// The nudge at which the free space was last looked at.
    disk_checked_at: Cell<Option<u64>>,
    /// Records that wait for a gap were given up for want of space, and none are taken for now.
    is_cramped: Cell<bool>,
    /// It is in the log that the page stores have switched.
    switch_noted: Signal,
    /// The background loop waits for positions to be persisted, or for a segment to get what it lacks.
    awaits_progress: Cell<bool>,
    /// A tail may have become worth shedding since all were last looked at.
    is_shed_due: Cell<bool>,
    /// No segment waits to count again after damage.
    is_all_trusted: Cell<bool>,
    /// The nudge after which images were last made only because there was time, and how many more may be.
    idle_work_left: Cell<(u64, usize)>,
    /// The record of a load for which the writer was last asked to announce its positions.
    load_awaits: Cell<Lsn>,
    closed: Cell<bool>,
    #[cfg(feature = "planted-bugs")]
    planted: Cell<redoubt_protocol::Planted>,
}

impl<S: Storage> Shard<S> {
    /// The way in for other threads.
    pub fn handle(&self) -> ShardHandle {
        self.handle.clone()
    }

    /// Plants a wrong variant into every segment, for the tests that must notice it.
    #[cfg(feature = "planted-bugs")]
    pub fn plant(&self, planted: redoubt_protocol::Planted) {
        self.planted.set(planted);
        self.catch_up.borrow_mut().plant(planted);
        for node in &self.nodes {
            node.segments.borrow_mut().values_mut().for_each(|core| core.plant(planted));
        }
    }

    /// Runs until the handle is closed, or until something fails that this process must not outlive.
    ///
    /// # Errors
    /// When the log or a page store failed: what is durable is known only from media from then on.
    pub async fn run(mut self) -> Result<(), ShardError> {
        loop {
            if let Either::Left((ended, _)) =
                select(pin!(self.run_loops()), pin!(self.start_over_wanted.wait())).await
            {
                return ended;
            }
            self = self.start_over().await?;
        }
    }

    async fn run_loops(&self) -> Result<(), ShardError> {
        self.is_running.set(true);
        self.count_lost_stores();
        let (write, mut read, mut background) =
            (pin!(self.write_loop()), pin!(self.read_loop()), pin!(self.background_loop()));
        let slicing = self.handle.slicing;
        let read = poll_fn(|context| slicing.poll(read.as_mut(), context).0);
        let background = poll_fn(|context| {
            let (polled, has_yielded) = slicing.poll(background.as_mut(), context);
            self.has_background_yielded.set(has_yielded);
            polled
        });
        let mut loops = pin!(futures_util::future::try_join3(write, read, background));
        let turn = |context: &mut std::task::Context<'_>| {
            self.outbound.before_turn(context);
            let polled = loops.as_mut().poll(context);
            self.outbound.after_turn(context);
            polled
        };
        poll_fn(turn).await.map(|_| ())
    }

    /// The nodes that use the same page store as the one in this place, that one included.
    fn sharing(&self, slot: usize) -> impl Iterator<Item = (usize, &Node<S>)> {
        self.nodes.iter().enumerate().filter(move |(_, node)| node.keeper == self.nodes[slot].keeper)
    }

    fn count(&self, change: impl FnOnce(&mut Counters)) {
        self.handle.count(change);
    }

    /// The place of the node that holds a segment.
    fn slot_of_segment(&self, segment: SegmentId) -> Option<usize> {
        self.nodes.iter().position(|node| node.segments.borrow().contains_key(&segment))
    }

    /// A segment's machine, and the place of its node. No node's segments may be borrowed.
    #[inline]
    fn segment_mut(&self, segment: SegmentId) -> Option<(usize, RefMut<'_, SegmentCore>)> {
        let on_node = |slot: usize| {
            let segments = self.nodes.get(slot)?.segments.borrow_mut();
            Some((slot, RefMut::filter_map(segments, |segments| segments.get_mut(&segment)).ok()?))
        };
        let hint = &self.slot_hints[usize::from(segment.get() as u8)];
        on_node(hint.get().into())
            .or_else(|| on_node(self.slot_of_segment(segment).inspect(|slot| hint.set(*slot as u8))?))
    }

    /// Begins a new lap of the log, in which every node's memory comes first.
    async fn begin_lap(&self) -> Result<(), ShardError> {
        let mut states = self.states().await?;
        self.carry_histories(&mut states);
        self.log.begin_lap(&states).await?;
        self.is_shed_due.set(true);
        let in_use = self.log.chunks().len() as u64;
        self.count(|counters| counters.chunks_in_use = in_use);
        self.background_wanted.set();
        Ok(())
    }
}
