//! The column cache: what scans have decoded, by table, stretch of blocks and column. The README has the rules.

use crate::cache_file::{self, Filed};
use crate::edition::{Edition, Sight};
use crate::packed::Packed;
use crate::repr::Repr;
use hashbrown::HashMap;
use parking_lot::Mutex;
use redoubt_access::{Heap, TableId};
use redoubt_buffer::BlockNo;
use std::sync::{Arc, LazyLock, Weak};
use std::time::{Duration, Instant};

/// Blocks of a stretch.
pub(crate) const STRETCH_BLOCKS: BlockNo = 128;
/// A stretch whose columns take more than this is not cached.
pub(crate) const MAX_STRETCH_BYTES: usize = 32 << 20;
/// A full cache gives up only what nobody has read for so long: a table that is larger keeps the part that it has.
const IDLE: Duration = Duration::from_secs(60);
/// A table is renewed in idle time for so long after its last scan.
const IN_USE: Duration = Duration::from_secs(3600);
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

/// Some columns of the rows of consecutive blocks, in batches. Each column is as old as the last scan that renewed it.
#[derive(Clone, Default)]
pub(crate) struct Stretch {
    /// The one that was made last.
    pub latest: Arc<Edition>,
    pub editions: HashMap<ColumnId, Arc<Edition>>,
    pub columns: HashMap<ColumnId, Vec<Packed>>,
    /// Those for which the memory had no room. In the cache a column is in one place.
    pub filed: HashMap<ColumnId, Arc<Filed>>,
}

impl Stretch {
    pub(crate) fn batch(&self, wanted: &[ColumnId], batch: usize) -> Vec<Packed> {
        wanted.iter().map(|id| self.columns[id][batch].clone()).collect()
    }

    /// The edition of columns that it has, if they are of one.
    pub(crate) fn edition_of(&self, wanted: &[ColumnId]) -> Option<&Arc<Edition>> {
        let mut editions = wanted.iter().map(|id| &self.editions[id]);
        let first = editions.next().unwrap_or(&self.latest);
        editions.all(|other| Arc::ptr_eq(other, first)).then_some(first)
    }

    /// What a renewal starts from: the latest edition if no block has changed since, and the wanted columns that are
    /// not of that one.
    pub(crate) fn behind(&self, wanted: &[ColumnId], sight: &Sight) -> (Option<Arc<Edition>>, Vec<ColumnId>) {
        let current = (self.latest.changed(sight) == 0).then(|| self.latest.clone());
        let is_current = |id: &ColumnId| {
            self.columns.contains_key(id)
                && current.as_ref().is_some_and(|current| Arc::ptr_eq(current, &self.editions[id]))
        };
        let mut stale: Vec<_> = wanted.iter().filter(|id| !is_current(id)).cloned().collect();
        stale.dedup();
        (current, stale)
    }

    /// Itself without these columns, and without those of which no block is left as it was.
    pub(crate) fn without(&self, stale: &[ColumnId], sight: &Sight) -> Stretch {
        let mut stretch = self.clone();
        stretch.editions.retain(|id, edition| !stale.contains(id) && edition.is_of_use(sight));
        stretch.columns.retain(|id, _| stretch.editions.contains_key(id));
        stretch.filed.retain(|id, _| stretch.editions.contains_key(id));
        stretch
    }

    /// Says that these columns are of an edition.
    pub(crate) fn publish(&mut self, renewed: &[ColumnId], edition: Arc<Edition>) {
        self.editions.extend(renewed.iter().map(|id| (id.clone(), edition.clone())));
        self.latest = edition;
    }

    pub(crate) fn bytes(&self) -> usize {
        let mut editions: Vec<_> = self.editions.values().chain([&self.latest]).collect();
        editions.sort_unstable_by_key(|edition| Arc::as_ptr(edition));
        editions.dedup_by_key(|edition| Arc::as_ptr(edition));
        size_of::<Stretch>()
            + editions.iter().map(|edition| size_of_val(&edition.blocks[..])).sum::<usize>()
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
        let bytes = cache.bytes + entry.bytes;
        cache.set_bytes(bytes);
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
    scanned_at: Option<Instant>,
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

    /// The same for who does not read it.
    pub(crate) fn peek(
        &mut self,
        heap: &Arc<Heap>,
        first: BlockNo,
        limit_bytes: usize,
    ) -> (Option<Arc<Stretch>>, Room) {
        (self.table(heap).stretches.get(&first).map(|entry| entry.stretch.clone()), self.room(limit_bytes))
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
        table.scanned_at = Some(Instant::now());
        table.blocks_hit += blocks_hit as u64;
        table.blocks_read += blocks_read as u64;
    }

    /// Returns the memory that is in use without the stretch.
    fn remove(&mut self, heap: &Arc<Heap>, first: BlockNo) -> usize {
        let removed_bytes = self.table(heap).stretches.remove(&first).map_or(0, |old| old.bytes);
        self.set_bytes(self.bytes - removed_bytes);
        self.bytes
    }

    /// What the cache gains is no longer the session's, and what the session frees for it never was.
    fn set_bytes(&mut self, bytes: usize) {
        redoubt_functions::memory::adjust(std::mem::replace(&mut self.bytes, bytes) as i64 - bytes as i64);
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
            table.heap.upgrade().is_some_and(|heap| !heap.is_freed())
        });
        let stretches = self.tables.values().flat_map(|table| table.stretches.values());
        self.set_bytes(stretches.map(|stretch| stretch.bytes).sum());
    }
}

/// The tables that scans have looked for in the column cache.
pub fn cached_tables() -> Vec<CachedTable> {
    let describe = |table: &Table| {
        Some(CachedTable {
            table: table.heap.upgrade()?.table(),
            blocks: table.stretches.values().map(|entry| entry.stretch.latest.blocks.len() as u64).sum(),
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

/// The tables that are worth renewing.
pub fn tables_in_use() -> Vec<TableId> {
    let cache = CACHE.lock();
    let in_use =
        cache.tables.values().filter(|table| table.scanned_at.is_some_and(|at| at.elapsed() < IN_USE));
    in_use.filter_map(|table| Some(table.heap.upgrade().filter(|heap| !heap.is_freed())?.table())).collect()
}
