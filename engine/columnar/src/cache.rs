//! The column cache: decoded columns, keyed by table, row group (a range of blocks) and column. The crate's README
//! describes the caching rules.

use crate::cache_file::{self, FileCachedColumn};
use crate::packed::PackedColumn;
use crate::repr::ArrowRepr;
use crate::row_group_version::{RowGroupVersion, ScanBlockValidity};
use hashbrown::HashMap;
use parking_lot::Mutex;
use redoubt_access::{Heap, TableId};
use redoubt_buffer::BlockNo;
use redoubt_exec::columnar::CachedTable;
use std::sync::{Arc, LazyLock, Weak};
use std::time::{Duration, Instant};

/// The number of heap blocks in a row group.
pub(crate) const ROW_GROUP_BLOCKS: BlockNo = 128;
/// A row group whose columns are larger than this is not cached.
pub(crate) const MAX_ROW_GROUP_BYTES: usize = 32 << 20;
/// How long a row group must have gone unread before a full cache may evict it. Without this, a scan of a table larger
/// than the cache would keep evicting the part of the table that is cached.
const EVICT_AFTER_IDLE: Duration = Duration::from_secs(60);
/// How long after a table's last scan its cached columns are still refreshed in idle time.
const REFRESH_WINDOW_AFTER_SCAN: Duration = Duration::from_secs(3600);
/// The cache file is considered full when it has less free space than this.
const CACHE_FILE_MIN_FREE_BYTES: usize = 1 << 20;
const EVICTION_SWEEP_INTERVAL: Duration = Duration::from_secs(1);

/// The process-wide column cache. Tables are identified by their heap handles, so two engines never share entries.
pub(crate) static CACHE: LazyLock<Mutex<Cache>> = LazyLock::new(Mutex::default);

/// The cache key of a column. It includes everything that determines the value decoded from a row.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct ColumnId {
    /// The 0-based attribute index. For a dropped column it is `usize::MAX`, past the end of every row.
    pub attribute: usize,
    pub repr: ArrowRepr,
    /// The encoded value to use for rows written before the column was added (`attmissingval`).
    pub missing_value: Arc<[u8]>,
}

/// The cached columns of a range of consecutive heap blocks, each split into batches of rows. The columns may be from
/// different points in time, since a scan refreshes only those that it reads.
#[derive(Clone, Default)]
pub(crate) struct RowGroup {
    /// The most recently created version of the row group, which describes its rows as of the last refresh.
    pub latest_version: Arc<RowGroupVersion>,
    pub column_versions: HashMap<ColumnId, Arc<RowGroupVersion>>,
    pub columns: HashMap<ColumnId, Vec<PackedColumn>>,
    /// The columns kept in the cache file because memory was full. In the cache, a column is in memory or in the file,
    /// never both.
    pub file_columns: HashMap<ColumnId, Arc<FileCachedColumn>>,
}

impl RowGroup {
    pub(crate) fn columns_of_batch(&self, requested: &[ColumnId], batch: usize) -> Vec<PackedColumn> {
        requested.iter().map(|id| self.columns[id][batch].clone()).collect()
    }

    /// Returns the version of the requested columns, or `None` if their versions differ. The columns must be cached.
    pub(crate) fn common_version(&self, requested: &[ColumnId]) -> Option<&Arc<RowGroupVersion>> {
        let mut versions = requested.iter().map(|id| &self.column_versions[id]);
        let first = versions.next().unwrap_or(&self.latest_version);
        versions.all(|other| Arc::ptr_eq(other, first)).then_some(first)
    }

    /// Determines which columns a refresh of the row group must decode. Returns the row group's latest version and the
    /// requested columns that are not in memory at that version. If a block has changed since that version, returns
    /// `None` and all requested columns.
    pub(crate) fn stale_columns(
        &self,
        requested: &[ColumnId],
        view: &ScanBlockValidity,
    ) -> (Option<Arc<RowGroupVersion>>, Vec<ColumnId>) {
        let current =
            (self.latest_version.count_changed_blocks(view) == 0).then(|| self.latest_version.clone());
        let is_current = |id: &ColumnId| {
            self.columns.contains_key(id)
                && current.as_ref().is_some_and(|current| Arc::ptr_eq(current, &self.column_versions[id]))
        };
        let mut stale: Vec<_> = requested.iter().filter(|id| !is_current(id)).cloned().collect();
        stale.dedup();
        (current, stale)
    }

    /// Returns a copy of the row group without the `stale` columns. It also omits a column if every one of its heap
    /// blocks has changed since it was decoded.
    pub(crate) fn without_columns(&self, stale: &[ColumnId], view: &ScanBlockValidity) -> RowGroup {
        let mut row_group = self.clone();
        row_group
            .column_versions
            .retain(|id, edition| !stale.contains(id) && edition.has_unchanged_block(view));
        row_group.columns.retain(|id, _| row_group.column_versions.contains_key(id));
        row_group.file_columns.retain(|id, _| row_group.column_versions.contains_key(id));
        row_group
    }

    /// Records that the `refreshed` columns were read at `version` of this row group, and makes that version the row
    /// group's latest.
    pub(crate) fn set_column_versions(&mut self, refreshed: &[ColumnId], version: Arc<RowGroupVersion>) {
        self.column_versions.extend(refreshed.iter().map(|id| (id.clone(), version.clone())));
        self.latest_version = version;
    }

    pub(crate) fn bytes(&self) -> usize {
        let mut versions: Vec<_> = self.column_versions.values().chain([&self.latest_version]).collect();
        versions.sort_unstable_by_key(|edition| Arc::as_ptr(edition));
        versions.dedup_by_key(|edition| Arc::as_ptr(edition));
        size_of::<RowGroup>()
            + versions.iter().map(|edition| size_of_val(&edition.blocks[..])).sum::<usize>()
            + self.columns.values().flatten().map(PackedColumn::memory_bytes).sum::<usize>()
            + self
                .file_columns
                .values()
                .map(|file_column| size_of::<ColumnId>() + file_column.memory_bytes())
                .sum::<usize>()
    }

    /// Returns the row group with the requested columns loaded from the cache file into memory. Corrupt columns are
    /// dropped.
    pub(crate) fn load_from_file(self: Arc<Self>, requested: &[ColumnId]) -> Arc<RowGroup> {
        if !requested.iter().any(|id| self.file_columns.contains_key(id)) {
            return self;
        }
        let mut row_group = Arc::unwrap_or_clone(self);
        for id in requested {
            match row_group.file_columns.get(id).and_then(|file_column| file_column.read(id.repr)) {
                Some(batches) => drop(row_group.columns.insert(id.clone(), batches)),
                None => drop(row_group.file_columns.remove(id)),
            }
        }
        Arc::new(row_group)
    }

    /// Returns a copy with all columns moved to the cache file, or `None` if the file is full.
    fn move_to_file(&self) -> Option<RowGroup> {
        let mut row_group = RowGroup { columns: HashMap::new(), ..self.clone() };
        for (id, batches) in self.columns.iter().filter(|(id, _)| !self.file_columns.contains_key(*id)) {
            row_group.file_columns.insert(id.clone(), Arc::new(FileCachedColumn::write(batches)?));
        }
        Some(row_group)
    }
}

/// The cache tier that has free space for more columns.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum CacheTierWithSpace {
    Memory,
    File,
    None,
}

/// Returns the memory available for column data. While the cache file has free space, an eighth of the limit is
/// reserved for the metadata of columns in the file.
fn column_memory_limit(limit_bytes: usize) -> usize {
    if cache_file::cache_file_free_bytes() < CACHE_FILE_MIN_FREE_BYTES {
        limit_bytes
    } else {
        limit_bytes / 8 * 7
    }
}

/// Inserts or replaces a row group in the cache. It is admitted as long as the cache is below `limit_bytes`, so the
/// cache may exceed the limit by one row group.
pub(crate) fn store_row_group(
    heap: &Arc<Heap>,
    first_block: BlockNo,
    mut row_group: RowGroup,
    limit_bytes: usize,
) {
    let held_bytes = CACHE.lock().remove(heap, first_block);
    let is_too_large = held_bytes + row_group.bytes() > column_memory_limit(limit_bytes);
    match (is_too_large && held_bytes < limit_bytes).then(|| row_group.move_to_file()).flatten() {
        Some(moved) => row_group = moved,
        None => row_group.file_columns.retain(|id, _| !row_group.columns.contains_key(id)),
    }
    let mut cache = CACHE.lock();
    if cache.remove(heap, first_block) < limit_bytes {
        let entry = RowGroupEntry {
            bytes: row_group.bytes(),
            row_group: Arc::new(row_group),
            last_read_time: Instant::now(),
        };
        let bytes = cache.memory_bytes_used + entry.bytes;
        cache.set_size_bytes(bytes);
        cache.table_entry(heap).row_groups.insert(first_block, entry);
    }
}

#[derive(Default)]
pub(crate) struct Cache {
    /// The cached tables, keyed by the address of their heap handle. The entry's weak reference prevents that address
    /// from being reused.
    tables: HashMap<usize, TableEntry>,
    memory_bytes_used: usize,
    last_sweep_time: Option<Instant>,
}

#[derive(Default)]
struct TableEntry {
    heap: Weak<Heap>,
    row_groups: HashMap<BlockNo, RowGroupEntry>,
    last_scan_time: Option<Instant>,
    blocks_hit: u64,
    blocks_read: u64,
}

struct RowGroupEntry {
    row_group: Arc<RowGroup>,
    bytes: usize,
    last_read_time: Instant,
}

impl Cache {
    /// Looks up the row group that starts at `first_block` and marks it as read. Also returns where the cache has free
    /// space for new columns.
    pub(crate) fn get(
        &mut self,
        heap: &Arc<Heap>,
        first_block: BlockNo,
        limit_bytes: usize,
    ) -> (Option<Arc<RowGroup>>, CacheTierWithSpace) {
        let found = self.table_entry(heap).row_groups.get_mut(&first_block).map(|entry| {
            entry.last_read_time = Instant::now();
            entry.row_group.clone()
        });
        if self.last_sweep_time.is_none_or(|at| at.elapsed() >= EVICTION_SWEEP_INTERVAL) {
            let is_in_memory = found.as_ref().is_some_and(|row_group| !row_group.columns.is_empty());
            self.evict_idle_and_dropped(if is_in_memory {
                CacheTierWithSpace::Memory
            } else {
                self.tier_with_free_space(limit_bytes)
            });
        }
        (found, self.tier_with_free_space(limit_bytes))
    }

    /// Like `get`, but does not mark the row group as read or evict anything.
    pub(crate) fn peek(
        &mut self,
        heap: &Arc<Heap>,
        first_block: BlockNo,
        limit_bytes: usize,
    ) -> (Option<Arc<RowGroup>>, CacheTierWithSpace) {
        (
            self.table_entry(heap).row_groups.get(&first_block).map(|entry| entry.row_group.clone()),
            self.tier_with_free_space(limit_bytes),
        )
    }

    /// Returns the cache tier (memory or file) that has free space. While the file has space, memory is chosen only if
    /// it is less than three quarters full. Without that margin, every read of a row group from the file would make
    /// another attempt to move it into nearly full memory.
    fn tier_with_free_space(&self, limit_bytes: usize) -> CacheTierWithSpace {
        if self.memory_bytes_used >= limit_bytes {
            CacheTierWithSpace::None
        } else if self.memory_bytes_used < limit_bytes / 4 * 3
            || column_memory_limit(limit_bytes) == limit_bytes
        {
            CacheTierWithSpace::Memory
        } else {
            CacheTierWithSpace::File
        }
    }

    pub(crate) fn record_scan(&mut self, heap: &Arc<Heap>, blocks_hit: usize, blocks_read: usize) {
        let table = self.table_entry(heap);
        table.last_scan_time = Some(Instant::now());
        table.blocks_hit += blocks_hit as u64;
        table.blocks_read += blocks_read as u64;
    }

    /// Removes a row group from the cache, and returns the bytes of memory that the cache still uses.
    fn remove(&mut self, heap: &Arc<Heap>, first_block: BlockNo) -> usize {
        let removed_bytes = self.table_entry(heap).row_groups.remove(&first_block).map_or(0, |old| old.bytes);
        self.set_size_bytes(self.memory_bytes_used - removed_bytes);
        self.memory_bytes_used
    }

    /// Sets the cache's size. The memory allocated or freed for the change is taken out of the session's memory
    /// accounting, since cached data is not charged to sessions.
    fn set_size_bytes(&mut self, bytes: usize) {
        redoubt_functions::memory::adjust_session_memory_charge(
            std::mem::replace(&mut self.memory_bytes_used, bytes) as i64 - bytes as i64,
        );
    }

    fn table_entry(&mut self, heap: &Arc<Heap>) -> &mut TableEntry {
        let new = || TableEntry { heap: Arc::downgrade(heap), ..TableEntry::default() };
        self.tables.entry(Arc::as_ptr(heap).addr()).or_insert_with(new)
    }

    /// Removes dropped tables, and evicts idle row groups from the tiers that are full.
    fn evict_idle_and_dropped(&mut self, available: CacheTierWithSpace) {
        let now = *self.last_sweep_time.insert(Instant::now());
        self.tables.retain(|_, table| {
            table.row_groups.retain(|_, entry| {
                let has_room = available == CacheTierWithSpace::Memory
                    || available == CacheTierWithSpace::File && entry.row_group.columns.is_empty();
                has_room || now - entry.last_read_time < EVICT_AFTER_IDLE
            });
            table.heap.upgrade().is_some_and(|heap| !heap.is_freed())
        });
        let row_groups = self.tables.values().flat_map(|table| table.row_groups.values());
        self.set_size_bytes(row_groups.map(|row_group| row_group.bytes).sum());
    }
}

/// Returns statistics for each table that scans have looked up in the column cache.
pub fn cached_tables() -> Vec<CachedTable> {
    let describe = |table: &TableEntry| {
        Some(CachedTable {
            table: table.heap.upgrade()?.table_id(),
            cached_blocks: table
                .row_groups
                .values()
                .map(|entry| entry.row_group.latest_version.blocks.len() as u64)
                .sum(),
            memory_bytes: table.row_groups.values().map(|row_group| row_group.bytes as u64).sum(),
            file_bytes: (table.row_groups.values().flat_map(|entry| entry.row_group.file_columns.values()))
                .map(|file_column| file_column.bytes() as u64)
                .sum(),
            blocks_hit: table.blocks_hit,
            blocks_read: table.blocks_read,
        })
    };
    let mut cache = CACHE.lock();
    cache.evict_idle_and_dropped(CacheTierWithSpace::Memory);
    cache.tables.values().filter_map(describe).collect()
}

/// Returns the tables scanned recently enough for their cached columns to be refreshed.
pub fn recently_scanned_tables() -> Vec<TableId> {
    let cache = CACHE.lock();
    let in_use = cache
        .tables
        .values()
        .filter(|table| table.last_scan_time.is_some_and(|at| at.elapsed() < REFRESH_WINDOW_AFTER_SCAN));
    in_use
        .filter_map(|table| Some(table.heap.upgrade().filter(|heap| !heap.is_freed())?.table_id()))
        .collect()
}
