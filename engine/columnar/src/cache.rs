//! The column cache: decoded columns, keyed by table, row group (a range of blocks) and column. See the README for the
//! rules.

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

/// The number of heap blocks in a row group.
pub(crate) const STRETCH_BLOCKS: BlockNo = 128;
/// A row group whose columns are larger than this is not cached.
pub(crate) const MAX_STRETCH_BYTES: usize = 32 << 20;
/// A full cache evicts only row groups that have not been read for this long, so a table larger than the cache keeps
/// its cached part.
const IDLE: Duration = Duration::from_secs(60);
/// For this long after a table's last scan, its cached columns are refreshed in idle time.
const IN_USE: Duration = Duration::from_secs(3600);
/// The cache file is considered full when it has less free space than this.
const MIN_FILE_ROOM_BYTES: usize = 1 << 20;
const SWEEP_EVERY: Duration = Duration::from_secs(1);

/// The process-wide column cache. Tables are identified by their heap handles, so two engines never share entries.
pub(crate) static CACHE: LazyLock<Mutex<Cache>> = LazyLock::new(Mutex::default);

/// The cache key of a column. It includes everything that determines the value decoded from a row.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct ColumnId {
    /// The 0-based attribute index. For a dropped column it is `usize::MAX`, past the end of every row.
    pub attribute: usize,
    pub repr: Repr,
    /// The encoded value to use for rows written before the column was added (`attmissingval`).
    pub missing: Arc<[u8]>,
}

/// The cached columns of a range of consecutive blocks, in batches. Each column reflects the last scan that refreshed
/// it.
#[derive(Clone, Default)]
pub(crate) struct Stretch {
    /// The most recently created version.
    pub latest: Arc<Edition>,
    pub editions: HashMap<ColumnId, Arc<Edition>>,
    pub columns: HashMap<ColumnId, Vec<Packed>>,
    /// The columns kept in the cache file because memory was full. In the cache, a column is in memory or in the file,
    /// never both.
    pub filed: HashMap<ColumnId, Arc<Filed>>,
}

impl Stretch {
    pub(crate) fn batch(&self, wanted: &[ColumnId], batch: usize) -> Vec<Packed> {
        wanted.iter().map(|id| self.columns[id][batch].clone()).collect()
    }

    /// Returns the version of the requested columns, or `None` if their versions differ. The columns must be cached.
    pub(crate) fn edition_of(&self, wanted: &[ColumnId]) -> Option<&Arc<Edition>> {
        let mut editions = wanted.iter().map(|id| &self.editions[id]);
        let first = editions.next().unwrap_or(&self.latest);
        editions.all(|other| Arc::ptr_eq(other, first)).then_some(first)
    }

    /// Returns the starting point for a refresh: the latest version if no block has changed since, and the requested
    /// columns that are not in memory at that version.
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

    /// Returns a copy without the `stale` columns, and without columns whose blocks have all changed.
    pub(crate) fn without(&self, stale: &[ColumnId], sight: &Sight) -> Stretch {
        let mut stretch = self.clone();
        stretch.editions.retain(|id, edition| !stale.contains(id) && edition.is_of_use(sight));
        stretch.columns.retain(|id, _| stretch.editions.contains_key(id));
        stretch.filed.retain(|id, _| stretch.editions.contains_key(id));
        stretch
    }

    /// Assigns a version to the refreshed columns and makes it the latest.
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

    /// Returns the row group with the requested columns loaded from the cache file into memory. Corrupt columns are
    /// dropped.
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

    /// Returns a copy with all columns moved to the cache file, or `None` if the file is full.
    fn in_file(&self) -> Option<Stretch> {
        let mut stretch = Stretch { columns: HashMap::new(), ..self.clone() };
        for (id, batches) in self.columns.iter().filter(|(id, _)| !self.filed.contains_key(*id)) {
            stretch.filed.insert(id.clone(), Arc::new(Filed::write(batches)?));
        }
        Some(stretch)
    }
}

/// The cache tier that has free space for more columns.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Room {
    Memory,
    File,
    None,
}

/// Returns the memory available for column data. While the cache file has free space, an eighth of the limit is
/// reserved for the metadata of columns in the file.
fn for_columns(limit_bytes: usize) -> usize {
    if cache_file::room_bytes() < MIN_FILE_ROOM_BYTES { limit_bytes } else { limit_bytes / 8 * 7 }
}

/// Inserts or replaces a row group in the cache. The last one admitted to memory may exceed the limit.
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

/// Column cache statistics for one table.
#[derive(Clone, Copy, Debug)]
pub struct CachedTable {
    /// The table's ID.
    pub table: TableId,
    /// The number of blocks for which any column is cached.
    pub blocks: u64,
    /// The memory used, in bytes.
    pub bytes: u64,
    /// The space used in the cache file, in bytes.
    pub file_bytes: u64,
    /// The number of blocks that scans served from the cache.
    pub blocks_hit: u64,
    /// The number of blocks that scans had to read from heap pages.
    pub blocks_read: u64,
}

#[derive(Default)]
pub(crate) struct Cache {
    /// Keyed by the address of the heap handle. The entry's weak reference prevents that address from being reused.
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
    /// Looks up the row group that starts at block `first` and marks it as read. Also returns the tier that has free
    /// space.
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

    /// Like `get`, but does not mark the row group as read or evict anything.
    pub(crate) fn peek(
        &mut self,
        heap: &Arc<Heap>,
        first: BlockNo,
        limit_bytes: usize,
    ) -> (Option<Arc<Stretch>>, Room) {
        (self.table(heap).stretches.get(&first).map(|entry| entry.stretch.clone()), self.room(limit_bytes))
    }

    /// Returns the tier that has free space. Memory qualifies only with a margin; otherwise every read of a row group
    /// from the file would retry moving it to memory.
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

    /// Removes a row group and returns the memory still in use.
    fn remove(&mut self, heap: &Arc<Heap>, first: BlockNo) -> usize {
        let removed_bytes = self.table(heap).stretches.remove(&first).map_or(0, |old| old.bytes);
        self.set_bytes(self.bytes - removed_bytes);
        self.bytes
    }

    /// Updates the cache's size and offsets the change in the session's memory accounting, since cached data is not
    /// charged to sessions.
    fn set_bytes(&mut self, bytes: usize) {
        redoubt_functions::memory::adjust(std::mem::replace(&mut self.bytes, bytes) as i64 - bytes as i64);
    }

    fn table(&mut self, heap: &Arc<Heap>) -> &mut Table {
        let new = || Table { heap: Arc::downgrade(heap), ..Table::default() };
        self.tables.entry(Arc::as_ptr(heap).addr()).or_insert_with(new)
    }

    /// Removes dropped tables, and evicts idle row groups from the tiers that are full.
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

/// Returns statistics for each table that scans have looked up in the column cache.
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

/// Returns the tables scanned recently enough for their cached columns to be refreshed.
pub fn tables_in_use() -> Vec<TableId> {
    let cache = CACHE.lock();
    let in_use =
        cache.tables.values().filter(|table| table.scanned_at.is_some_and(|at| at.elapsed() < IN_USE));
    in_use.filter_map(|table| Some(table.heap.upgrade().filter(|heap| !heap.is_freed())?.table())).collect()
}
