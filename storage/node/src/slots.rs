//! The slots: a file of fixed size that holds the latest state of a shard's nodes, outside the log. Writing a slot never
//! needs space, so a full log cannot block a promise, or the writes that free the log.
//!
//! The two slots are written in turn, so that a torn write leaves the other one. Each has several copies.

use std::cell::{Cell, OnceCell};
use std::io;

use futures_util::future::try_join_all;
use redoubt_crypto::Cipher;
use redoubt_io::{IO_ALIGNMENT, IoBuf, LogDevice, Storage};

use crate::bad_sectors::read_tolerating_bad_sectors;
use crate::checkpoint::{pack_states, unpack_states};
use crate::log::block::MAX_NODES_PER_LOG;
use crate::log::bytes::{u32_at, u64_at};
use crate::log::position::{LogEnd, LogGeneration, LogId};
use crate::log::ring::LogConfig;
use crate::state::NodeState;

/// The name of the file.
pub const SLOTS_FILE_NAME: &str = "slots";
const MAGIC: u32 = u32::from_le_bytes(*b"RdSl");
const SLOT_COUNT: u64 = 2;
/// All nodes of a shard depend on the same slot, so it must survive as many bad blocks as their quorums do.
const COPIES_PER_SLOT: u64 = 3;
/// A copy may take the size of a log chunk divided by this.
const CHUNK_DIVISOR: usize = 32;
/// The offset of the header's fields that are authenticated with the payload. The checksum and the length precede it.
const CONTEXT_AT: usize = 8;
const FLAGS_AT: usize = 12;
const LOG_WRITABLE_FLAG: u32 = 1;
const LOST_PROMISES_FLAG: u32 = 2;
/// The flags have a bit for each node from this one on.
const CORRUPT_NODES_SHIFT: u32 = 8;
const BLOCK_COUNTS_AT: usize = 40;
const HEADER_BYTES: usize = BLOCK_COUNTS_AT + 4 * MAX_NODES_PER_LOG;

/// The contents of a slot.
pub(crate) struct Slot {
    /// The number of the write, counted from one.
    pub(crate) sequence: u64,
    /// Where the log ended at that time.
    pub(crate) log_end: LogEnd,
    pub(crate) unrepaired: UnrepairedLosses,
    /// The state of each node, as its difference from the checkpoint.
    pub(crate) nodes: Vec<NodeState>,
}

/// What a start has found to be lost. Its own slot hides the loss from the next start, so every slot records it until
/// the segments are repaired.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct UnrepairedLosses {
    /// Whether the nodes may have lost promises.
    pub(crate) promises: bool,
    /// The nodes that have lost flushed data, a bit for each.
    pub(crate) corrupt_nodes: u8,
}

impl UnrepairedLosses {
    pub(crate) fn is_empty(self) -> bool {
        self == Self::default()
    }
}

/// What one copy of a slot turned out to be.
enum SlotCopy {
    Valid(Slot),
    /// The copy is blank, torn or corrupt.
    Invalid,
    /// The device cannot read the copy.
    Unreadable,
}

/// The slots of one shard.
pub(crate) struct Slots<D> {
    log_id: LogId,
    cipher: Option<Cipher>,
    copy_bytes: usize,
    device: OnceCell<D>,
    /// The number of the last write that is known to be durable.
    sequence: Cell<u64>,
    pub(crate) unrepaired: Cell<UnrepairedLosses>,
}

impl<D: LogDevice> Slots<D> {
    /// Returns the slots of a log, without opening their file.
    pub(crate) fn new(config: &LogConfig) -> Self {
        Self {
            log_id: config.log_id,
            cipher: config.cipher,
            copy_bytes: (config.chunk_bytes / CHUNK_DIVISOR).next_multiple_of(IO_ALIGNMENT),
            device: OnceCell::new(),
            sequence: Cell::new(0),
            unrepaired: Cell::default(),
        }
    }

    /// Returns the number of the last durable write.
    pub(crate) fn sequence(&self) -> u64 {
        self.sequence.get()
    }

    /// Makes later writes have numbers above `sequence`.
    pub(crate) fn continue_after(&self, sequence: u64) {
        self.sequence.update(|own| own.max(sequence));
    }

    /// Opens the file if it exists, and returns the newest valid slot. Returns `None` also if bad sectors may hide a
    /// newer one.
    pub(crate) async fn read<S: Storage<Log = D>>(&self, storage: &S) -> io::Result<Option<Slot>> {
        if !storage.list_names().await?.iter().any(|name| name == SLOTS_FILE_NAME) {
            return Ok(None);
        }
        let device = storage.open_log(SLOTS_FILE_NAME, self.file_bytes()).await?;
        if device.len_bytes() != self.file_bytes() {
            return Ok(None);
        }
        let device = self.device.get_or_init(|| device);
        let offsets = (0..SLOT_COUNT).flat_map(|slot| self.copy_offsets(slot));
        let copies = try_join_all(offsets.map(|offset| self.read_copy(device, offset))).await?;
        let is_slot_unreadable = copies
            .chunks(COPIES_PER_SLOT as usize)
            .any(|slot| slot.iter().all(|copy| matches!(copy, SlotCopy::Unreadable)));
        let valid = copies.into_iter().filter_map(|copy| match copy {
            SlotCopy::Valid(slot) => Some(slot),
            SlotCopy::Invalid | SlotCopy::Unreadable => None,
        });
        let newest = valid.max_by_key(|slot| slot.sequence);
        self.continue_after(newest.as_ref().map_or(0, |slot| slot.sequence));
        Ok(newest.filter(|_| !is_slot_unreadable))
    }

    /// Creates a blank file, unless [`Self::read`] has opened one.
    pub(crate) async fn ensure_file<S: Storage<Log = D>>(&self, storage: &S) -> io::Result<()> {
        if self.device.get().is_none() {
            storage.remove(SLOTS_FILE_NAME).await?;
            let device = storage.open_log(SLOTS_FILE_NAME, self.file_bytes()).await?;
            self.device.get_or_init(|| device);
        }
        Ok(())
    }

    /// Writes each node's encoded state to the older slot, with one flush. Returns false, and writes nothing, if the
    /// states do not fit.
    pub(crate) async fn write(&self, log_end: LogEnd, states: &[Vec<Vec<u8>>]) -> io::Result<bool> {
        let sequence = self.sequence.get() + 1;
        let bytes = self.encode(sequence, log_end, states)?;
        if bytes.len() > self.copy_bytes {
            return Ok(false);
        }
        let device = self.device.get().expect("a shard that writes has created the file");
        let write = |offset| device.write_at(offset, IoBuf::from_slice(&bytes));
        try_join_all(self.copy_offsets(sequence % SLOT_COUNT).map(write)).await?;
        device.flush().await?;
        self.sequence.set(sequence);
        Ok(true)
    }

    fn file_bytes(&self) -> u64 {
        SLOT_COUNT * COPIES_PER_SLOT * self.copy_bytes as u64
    }

    fn copy_offsets(&self, slot: u64) -> impl Iterator<Item = u64> {
        (0..COPIES_PER_SLOT).map(move |copy| (copy * SLOT_COUNT + slot) * self.copy_bytes as u64)
    }

    fn encode(&self, sequence: u64, log_end: LogEnd, states: &[Vec<Vec<u8>>]) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; CONTEXT_AT];
        bytes.extend(MAGIC.to_le_bytes());
        let writable_flag = if log_end.is_writable { LOG_WRITABLE_FLAG } else { 0 };
        let UnrepairedLosses { promises, corrupt_nodes } = self.unrepaired.get();
        let loss_flag = if promises { LOST_PROMISES_FLAG } else { 0 };
        bytes.extend(
            (writable_flag | loss_flag | u32::from(corrupt_nodes) << CORRUPT_NODES_SHIFT).to_le_bytes(),
        );
        for number in [self.log_id.get(), sequence, log_end.generation.get()] {
            bytes.extend(number.to_le_bytes());
        }
        bytes.extend(log_end.blocks_per_node.iter().flat_map(|count| count.to_le_bytes()));
        let payload = pack_states(&bytes[CONTEXT_AT..], states, self.cipher)?;
        bytes[4..CONTEXT_AT].copy_from_slice(&(payload.len() as u32).to_le_bytes());
        bytes.extend(payload);
        let checksum = crc32c::crc32c(&bytes[4..]);
        bytes[..4].copy_from_slice(&checksum.to_le_bytes());
        bytes.resize(bytes.len().next_multiple_of(IO_ALIGNMENT), 0);
        Ok(bytes)
    }

    async fn read_copy(&self, device: &D, offset: u64) -> io::Result<SlotCopy> {
        let read = async |len| {
            read_tolerating_bad_sectors(offset, len, async |at, len| device.read_at(at, len).await).await
        };
        let (mut bytes, mut bad_blocks) = read(IO_ALIGNMENT).await?;
        let len = HEADER_BYTES + u32_at(&bytes, 4) as usize;
        if (IO_ALIGNMENT + 1..=self.copy_bytes).contains(&len) {
            (bytes, bad_blocks) = read(len.next_multiple_of(IO_ALIGNMENT)).await?;
        }
        Ok(match bytes.get_mut(..len).and_then(|bytes| self.decode(bytes)) {
            Some(slot) => SlotCopy::Valid(slot),
            None if bad_blocks.is_empty() => SlotCopy::Invalid,
            None => SlotCopy::Unreadable,
        })
    }

    fn decode(&self, bytes: &mut [u8]) -> Option<Slot> {
        let is_own = u32_at(bytes, CONTEXT_AT) == MAGIC && u64_at(bytes, 16) == self.log_id.get();
        if !is_own || u32_at(bytes, 0) != crc32c::crc32c(&bytes[4..]) {
            return None;
        }
        let (header, payload) = bytes.split_at_mut(HEADER_BYTES);
        let flags = u32_at(header, FLAGS_AT);
        let unrepaired = UnrepairedLosses {
            promises: flags & LOST_PROMISES_FLAG != 0,
            corrupt_nodes: (flags >> CORRUPT_NODES_SHIFT) as u8,
        };
        let log_end = LogEnd {
            generation: LogGeneration::new(u64_at(header, 32)),
            is_writable: flags & LOG_WRITABLE_FLAG != 0,
            blocks_per_node: std::array::from_fn(|node| u32_at(header, BLOCK_COUNTS_AT + 4 * node)),
        };
        let nodes = unpack_states(&header[CONTEXT_AT..], payload, self.cipher)?;
        Some(Slot { sequence: u64_at(header, 24), log_end, unrepaired, nodes })
    }
}
