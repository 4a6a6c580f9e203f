//! A shard: the storage nodes that share one thread and one log.
//!
//! Only three loops on that thread access it, so it needs no locks. The *write loop* receives messages, passes them to
//! the segments' state machines, persists the results and responds. The *read loop* materialises pages as of a read
//! point. The *background loop* writes indexes and page images, and recycles chunks. An executor with priorities may
//! put them in separate queues; `run` simply joins them.

mod bulk_load;
mod catch_up;
mod coalesce;
mod comparison;
mod create;
mod credit;
mod disk_full;
mod donor;
mod handover;
mod held_groups;
mod held_log;
mod hot_pages;
mod listing;
mod lost_stores;
mod materialise;
mod out_of_order;
mod outgoing;
mod pacing;
mod page_updates;
mod passing_faults;
mod peer_repair;
mod pending;
mod precompression;
mod prefetch;
mod pressure;
mod ranges;
mod read_loop;
mod receiver;
mod reclaim;
mod recovery;
mod repair;
mod repair_source;
mod retired;
mod salvage;
mod saved_transfers;
mod scrub;
mod segment_lookup;
mod segment_restore;
mod serving;
mod set_aside;
mod states;
mod store_commits;
mod tail_trim;
mod unknown_pages;
mod write_loop;

use std::cell::{Cell, RefCell, RefMut};
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::pin::pin;
use std::rc::Rc;

use redoubt_crypto::Cipher;
use redoubt_io::Storage;
use redoubt_page::PgId;
use redoubt_protocol::{CatchUp, NodeId, SegmentCore, SegmentId, SenderId};

use crate::error::ShardError;
use crate::inbox::{OutboundTransport, ShardCounters, ShardHandle};
use crate::log::error::LogError;
use crate::log::ring::Log;
use crate::pages::entry::PageEntry;
use crate::pages::store::{PageStore, StoreOptions};
use crate::signal::Signal;
use crate::slots::Slots;

pub use create::ShardIdentity;
pub use pacing::Scheduler;
pub use salvage::{SalvageError, SalvagedShard, SalvagedVolume};

/// Options for a shard. The parameters that are fixed at creation are stored in its `ShardIdentity`.
#[derive(Clone, Copy, Debug)]
pub struct ShardOptions {
    /// The size of the shard's log. The log exceeds it only while its oldest records are still needed.
    pub log_bytes: u64,
    /// The size of a log chunk; fixed when the shard is created.
    pub chunk_bytes: usize,
    /// While records are arriving, how many log chunks may fill up before the oldest is coalesced into page images.
    /// Once the shard has been idle for a while, all chunks but one are coalesced.
    pub coalesce_threshold_chunks: usize,
    /// How many page images are kept in memory.
    pub cached_pages: usize,
    /// How many log blocks, each with up to 16 KiB of records, are cached after being read. The cache for the 4 KiB
    /// index blocks has four times as many entries.
    pub cached_blocks: usize,
    /// The size of the cache of recently appended records.
    pub tail_cache_bytes: usize,
    /// The memory, in bytes, that coalescing may use to prefetch records that are scattered over the log, in one pass.
    /// If `tail_cache_bytes` is larger, that amount is used instead.
    pub prefetch_bytes: usize,
    /// How many nodes of the page store's index each storage node keeps in memory. An index node takes 3 KiB and covers
    /// 64 pages.
    pub cached_index_nodes: usize,
    /// The number of periodic ticks (seconds) within which the scrub reads and verifies every page image. Zero disables
    /// the scrub.
    pub scrub_period_ticks: u64,
    /// The cipher for the log and page stores, if they are encrypted. Fixed when the shard is created.
    pub cipher: Option<Cipher>,
}

impl Default for ShardOptions {
    fn default() -> Self {
        Self {
            log_bytes: 2 << 30,
            chunk_bytes: 16 << 20,
            coalesce_threshold_chunks: 32,
            cached_pages: 1024,
            cached_blocks: 128,
            tail_cache_bytes: 24 << 20,
            prefetch_bytes: 1 << 20,
            cached_index_nodes: 8192,
            scrub_period_ticks: 0,
            cipher: None,
        }
    }
}

impl ShardOptions {
    /// Lets each page store's index cache grow to `bytes`, unless it may be larger already.
    pub fn raise_index_cache_limit(&mut self, bytes: usize) {
        self.cached_index_nodes = self.cached_index_nodes.max(bytes / CACHED_INDEX_NODE_BYTES);
    }

    /// Returns the options for the shard's page stores.
    pub fn store_options(&self) -> StoreOptions {
        StoreOptions {
            cached_index_nodes: self.cached_index_nodes,
            extent_bytes: self.chunk_bytes / 16,
            cipher: self.cipher,
        }
    }
}

/// The memory that an index node of 64 pages takes in the cache.
const CACHED_INDEX_NODE_BYTES: usize = 64 * size_of::<(u64, PageEntry)>() + 128;

/// The number of log files that are kept free for the records without which a full disk cannot be freed: the copies of
/// a recovery, and those of a writer that is freeing space (README, rule 6).
pub const RESERVED_CHUNKS: usize = 2;

/// The placeholder address used as both sender and destination for messages between storage nodes of the same shard.
const LOCAL_PEERS_ADDRESS: SenderId = SenderId::new(u64::MAX);

/// One storage node of a shard.
struct Node<S: Storage> {
    id: NodeId,
    /// The slot (index in the shard) of the first node that uses the same page store. That node updates the store for
    /// all that share it.
    store_owner_slot: usize,
    store: Rc<RefCell<Rc<PageStore<S::Pages>>>>,
    segments: RefCell<BTreeMap<SegmentId, SegmentCore>>,
    /// This node's segment for each protection group.
    segment_by_group: RefCell<BTreeMap<PgId, SegmentId>>,
    /// Whether the page store is damaged beyond use, so that all its pages must be fetched from peers.
    needs_rebuild: Rc<Cell<bool>>,
    /// While the page store is lost, the commit that it would need in order to be trusted after a restart.
    lost_store_sequence: Rc<Cell<u64>>,
    /// Whether the page store's free space has been determined, which is required before changing it.
    is_free_space_known: Rc<Cell<bool>>,
}

/// The storage nodes that share one thread and one log, with their page stores.
pub struct Shard<S: Storage> {
    storage: Rc<S>,
    log: Log<S>,
    nodes: Vec<Node<S>>,
    /// Speeds up finding the node that holds a segment. The array is indexed by the low byte of a segment ID. Each
    /// element is the index of the node on which such a segment was last found.
    node_index_hints_by_segment: [Cell<u8>; 256],
    options: ShardOptions,
    identity: RefCell<ShardIdentity>,
    checkpoint: RefCell<crate::checkpoint::Checkpoint>,
    slots: Slots<S::Log>,
    is_closed: Cell<bool>,
    handle: ShardHandle,
    outbound_transport: Box<dyn OutboundTransport>,
    outgoing: RefCell<outgoing::OutgoingMessages>,
    writes: write_loop::WriteState,
    reads: read_loop::ReadState,
    coalesce_state: coalesce::CoalesceState,
    credit_reported_at: credit::CreditReportTime,
    disk_space: disk_full::DiskSpaceState,
    held_groups: held_groups::HeldGroupsState,
    held_log_reported_at: held_log::HeldLogReportTime,
    reclaim_state: reclaim::ReclaimState,
    repairs: repair::RepairState,
    set_aside: set_aside::SetAsideState,
    catch_up: RefCell<CatchUp>,
    transfer_buffers: catch_up::TransferBuffers,
    /// Wakes the shard's background loop when a log chunk has filled up, the VDL or read floor has advanced, space is
    /// low, or damage was found.
    background_loop_wakeup: Signal,
    #[cfg(feature = "injected-bugs")]
    injected_bug: Cell<redoubt_protocol::InjectedBug>,
}

impl<S: Storage> Shard<S> {
    /// Returns the handle through which other threads send messages to the shard.
    pub fn handle(&self) -> ShardHandle {
        self.handle.clone()
    }

    /// Injects a bug into every segment, for tests that must detect it.
    #[cfg(feature = "injected-bugs")]
    pub fn inject_bug(&self, bug: redoubt_protocol::InjectedBug) {
        self.injected_bug.set(bug);
        self.catch_up.borrow_mut().inject_bug(bug);
        for node in &self.nodes {
            node.segments.borrow_mut().values_mut().for_each(|core| core.inject_bug(bug));
        }
    }

    /// Runs the shard until its handle is closed, or until a failure occurs after which the process must exit.
    ///
    /// # Errors
    /// When the log or a page store fails. What is durable can then be known only by rereading the disk.
    pub async fn run(self) -> Result<(), ShardError> {
        self.update_lost_store_count();
        let (write, mut read, mut background) =
            (pin!(self.write_loop()), pin!(self.read_loop()), pin!(self.background_loop()));
        let slicing = self.handle.slice_measure;
        let read = poll_fn(|context| slicing.poll(read.as_mut(), context).0);
        let background = poll_fn(|context| {
            let (polled, has_yielded) = slicing.poll(background.as_mut(), context);
            self.coalesce_state.set_yielded(has_yielded);
            polled
        });
        let mut loops = pin!(futures_util::future::try_join3(write, read, background));
        let turn = |context: &mut std::task::Context<'_>| {
            self.outbound_transport.before_poll(context);
            let polled = loops.as_mut().poll(context);
            self.outbound_transport.after_poll(context);
            polled
        };
        let outcome = poll_fn(turn).await.map(|_| ());
        // Only a start can turn the missing records into a gap.
        if let Err(ShardError::Log(LogError::IndexLost(file_number))) = &outcome {
            self.log.erase_footer(*file_number).await?;
        }
        outcome
    }

    /// Returns the shard's storage nodes that use the same page store as the node with index `slot`, including that
    /// node.
    fn nodes_sharing_store(&self, slot: usize) -> impl Iterator<Item = (usize, &Node<S>)> {
        self.nodes
            .iter()
            .enumerate()
            .filter(move |(_, node)| node.store_owner_slot == self.nodes[slot].store_owner_slot)
    }

    fn update_counters(&self, change: impl FnOnce(&mut ShardCounters)) {
        self.handle.update_counters(change);
    }

    /// Returns the index, among the storage nodes that share this shard, of the node that holds a segment.
    fn slot_of_segment(&self, segment: SegmentId) -> Option<usize> {
        self.nodes.iter().position(|node| node.segments.borrow().contains_key(&segment))
    }

    /// Returns the slot (index in the shard) of a segment's node, and the segment's state machine. No node's `segments`
    /// may be borrowed when this is called.
    #[inline]
    fn segment_mut(&self, segment: SegmentId) -> Option<(usize, RefMut<'_, SegmentCore>)> {
        let on_node = |slot: usize| {
            let segments = self.nodes.get(slot)?.segments.borrow_mut();
            Some((slot, RefMut::filter_map(segments, |segments| segments.get_mut(&segment)).ok()?))
        };
        let hint = &self.node_index_hints_by_segment[usize::from(segment.get() as u8)];
        on_node(hint.get().into())
            .or_else(|| on_node(self.slot_of_segment(segment).inspect(|slot| hint.set(*slot as u8))?))
    }
}
