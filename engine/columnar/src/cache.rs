//! The column cache: what scans have decoded, by table, stretch of blocks and column. The README has the rules.

use crate::cache_file::{self, Filed};
use crate::packed::Packed;
use crate::repr::Repr;
use hashbrown::HashMap;
use parking_lot::Mutex;
use redoubt_access::{Heap, TableId};
use redoubt_buffer::{BlockNo, Lsn};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, LazyLock, Weak};
use std::time::{Duration, Instant};

/// Blocks of a stretch.
pub(crate) const STRETCH_BLOCKS: BlockNo = 128;
/// A full cache gives up only what nobody has read for so long: a table that is larger keeps the part that it has.
const IDLE: Duration = Duration::from_secs(60);
/// The file counts as full when it has less room than this.
const MIN_FILE_ROOM_BYTES: usize = 1 << 20;
const SWEEP_EVERY: Duration = Duration::from_secs(1);

/// One for the process. Tables are told apart by their handles, so two engines do not mix.
pub(crate) static CACHE: LazyLock<Mutex<Cache>> = LazyLock::new(Mutex::default);

/// All that decides what is decoded of a row.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct ColumnId {
    /// From 0; beyond every row for a dropped column.
    pub attribute: usize,
    pub repr: Repr,
    /// The stored value of rows that are older than the column.
    pub missing: Arc<[u8]>,
}

/// What a stretch has of one block.
#[derive(Clone, Copy)]
pub(crate) struct Block {
    pub rows: usize,
    /// The block's last change. Nothing if it had rows that a later snapshot may judge otherwise.
    pub valid_at: Option<Lsn>,
}

/// Some columns of the rows of consecutive blocks, in batches.
#[derive(Clone, Default)]
pub(crate) struct Stretch {
    pub blocks: Vec<Block>,
    /// Snapshots from this one on see exactly these rows in the blocks that are valid.
    pub seen_from: Lsn,
    pub batch_rows: Vec<usize>,
    pub columns: HashMap<ColumnId, Vec<Packed>>,
    /// Those for which the memory had no room. In the cache a column is in one place.
    pub filed: HashMap<ColumnId, Arc<Filed>>,
    /// Changed blocks that scans have read beside it.
    pub blocks_patched: Arc<AtomicUsize>,
}

impl Stretch {
    pub(crate) fn batch(&self, wanted: &[ColumnId], batch: usize) -> Vec<Packed> {
        wanted.iter().map(|id| self.columns[id][batch].clone()).collect()
    }

    pub(crate) fn bytes(&self) -> usize {
        size_of::<Stretch>()
            + size_of_val(&self.blocks[..])
            + self.columns.values().flatten().map(Packed::bytes).sum::<usize>()
            + self.filed.values().map(|filed| size_of::<ColumnId>() + filed.memory_bytes()).sum::<usize>()
    }

    /// Itself with those of the wanted columns in memory that are in the file. A damaged one is left out.
    pub(crate) fn loaded(self: Arc<Self>, wanted: &[ColumnId]) -> Arc<Stretch> {
        if !wanted.iter().any(|id| self.filed.contains_key(id)) {
            return self;
        }
        let mut stretch = Arc::unwrap_or_clone(self);
        for id in wanted {
            match stretch.filed.get(id).and_then(|filed| filed.read(id.repr)) {
                Some(batches) => drop(stretch.columns.insert(id.clone(), batches)),
                None => drop(stretch.filed.remove(id)),
            }
        }
        Arc::new(stretch)
    }

    /// Itself with no column in memory, if the file has room.
    fn in_file(&self) -> Option<Stretch> {
        let mut stretch = Stretch { columns: HashMap::new(), ..self.clone() };
        for (id, batches) in self.columns.iter().filter(|(id, _)| !self.filed.contains_key(*id)) {
            stretch.filed.insert(id.clone(), Arc::new(Filed::write(batches)?));
        }
        Some(stretch)
    }

    /// Changed blocks are read from their pages until that has cost about as much as making the stretch anew. Packing
    /// six columns takes about as long as one pass over the rows.
    pub(crate) fn is_worth_patching(&self, changed: usize) -> bool {
        let passes = 3 + (self.columns.len() + self.filed.len()) / 6;
        self.blocks_patched.fetch_add(changed, Ordering::Relaxed) + changed < passes * self.blocks.len()
    }
}

/// Where the cache can keep more.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Room {
    Memory,
    File,
    None,
}

/// What columns may take of the memory while the file has room. The rest is for finding those in the file.
fn for_columns(limit_bytes: usize) -> usize {
    if cache_file::room_bytes() < MIN_FILE_ROOM_BYTES { limit_bytes } else { limit_bytes / 8 * 7 }
}

/// Replaces a stretch. The last one that finds room in memory may reach beyond the limit.
pub(crate) fn keep(heap: &Arc<Heap>, first: BlockNo, mut stretch: Stretch, limit_bytes: usize) {
    let held_bytes = CACHE.lock().remove(heap, first);
    let is_too_large = held_bytes + stretch.bytes() > for_columns(limit_bytes);
    match (is_too_large && held_bytes < limit_bytes).then(|| stretch.in_file()).flatten() {
        Some(filed) => stretch = filed,
        None => stretch.filed.retain(|id, _| !stretch.columns.contains_key(id)),
    }
    let mut cache = CACHE.lock();
    if cache.remove(heap, first) < limit_bytes {
        let entry = Entry { bytes: stretch.bytes(), stretch: Arc::new(stretch), read_at: Instant::now() };
        cache.bytes += entry.bytes;
        cache.table(heap).stretches.insert(first, entry);
    }
}

/// What the cache has of a table.
#[derive(Clone, Copy, Debug)]
pub struct CachedTable {
    /// The table.
    pub table: TableId,
    /// Blocks of which it has any column.
    pub blocks: u64,
    /// Memory.
    pub bytes: u64,
    /// Space in the file.
    pub file_bytes: u64,
    /// Blocks that scans did not have to read.
    pub blocks_hit: u64,
    /// Blocks that they had to.
    pub blocks_read: u64,
}

#[derive(Default)]
pub(crate) struct Cache {
    /// By the address of the handle, which the weak reference keeps from being used again.
    tables: HashMap<usize, Table>,
    bytes: usize,
    swept_at: Option<Instant>,
}

#[derive(Default)]
struct Table {
    heap: Weak<Heap>,
    stretches: HashMap<BlockNo, Entry>,
    blocks_hit: u64,
    blocks_read: u64,
}

struct Entry {
    stretch: Arc<Stretch>,
    bytes: usize,
    read_at: Instant,
}

impl Cache {
    /// The stretch that begins with a block, and where there is room for more.
    pub(crate) fn get(
        &mut self,
        heap: &Arc<Heap>,
        first: BlockNo,
        limit_bytes: usize,
    ) -> (Option<Arc<Stretch>>, Room) {
        let found = self.table(heap).stretches.get_mut(&first).map(|entry| {
            entry.read_at = Instant::now();
            entry.stretch.clone()
        });
        if self.swept_at.is_none_or(|at| at.elapsed() >= SWEEP_EVERY) {
            let is_in_memory = found.as_ref().is_some_and(|stretch| !stretch.columns.is_empty());
            self.sweep(if is_in_memory { Room::Memory } else { self.room(limit_bytes) });
        }
        (found, self.room(limit_bytes))
    }

    /// Memory has room only with some to spare, or a stretch that is read from the file would be offered to it for ever.
    fn room(&self, limit_bytes: usize) -> Room {
        if self.bytes >= limit_bytes {
            Room::None
        } else if self.bytes < limit_bytes / 4 * 3 || for_columns(limit_bytes) == limit_bytes {
            Room::Memory
        } else {
            Room::File
        }
    }

    pub(crate) fn count(&mut self, heap: &Arc<Heap>, blocks_hit: usize, blocks_read: usize) {
        let table = self.table(heap);
        table.blocks_hit += blocks_hit as u64;
        table.blocks_read += blocks_read as u64;
    }

    /// Returns the memory that is in use without the stretch.
    fn remove(&mut self, heap: &Arc<Heap>, first: BlockNo) -> usize {
        self.bytes -= self.table(heap).stretches.remove(&first).map_or(0, |old| old.bytes);
        self.bytes
    }

    fn table(&mut self, heap: &Arc<Heap>) -> &mut Table {
        let new = || Table { heap: Arc::downgrade(heap), ..Table::default() };
        self.tables.entry(Arc::as_ptr(heap).addr()).or_insert_with(new)
    }

    /// Forgets tables that are gone, and what is idle in the places that have no room.
    fn sweep(&mut self, room: Room) {
        let now = *self.swept_at.insert(Instant::now());
        self.tables.retain(|_, table| {
            table.stretches.retain(|_, entry| {
                let has_room = room == Room::Memory || room == Room::File && entry.stretch.columns.is_empty();
                has_room || now - entry.read_at < IDLE
            });
            table.heap.strong_count() > 0
        });
        self.bytes = self
            .tables
            .values()
            .flat_map(|table| table.stretches.values())
            .map(|stretch| stretch.bytes)
            .sum();
    }
}

/// The tables that scans have looked for in the column cache.
pub fn cached_tables() -> Vec<CachedTable> {
    let describe = |table: &Table| {
        Some(CachedTable {
            table: table.heap.upgrade()?.table(),
            blocks: table.stretches.values().map(|entry| entry.stretch.blocks.len() as u64).sum(),
            bytes: table.stretches.values().map(|stretch| stretch.bytes as u64).sum(),
            file_bytes: (table.stretches.values().flat_map(|entry| entry.stretch.filed.values()))
                .map(|filed| filed.bytes() as u64)
                .sum(),
            blocks_hit: table.blocks_hit,
            blocks_read: table.blocks_read,
        })
    };
    let mut cache = CACHE.lock();
    cache.sweep(Room::Memory);
    cache.tables.values().filter_map(describe).collect()
}
