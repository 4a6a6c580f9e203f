//! The copy-on-write store of one node's pages, with one writer and many readers.
//!
//! A page is a compressed image and an optional delta of later records. New blobs are written to free space. Then a
//! single superblock write, the *commit*, makes them all current, together with each segment's applied LSN. The
//! previous state stays intact until that superblock is durable.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::ops::Range;
use std::rc::Rc;

use futures_util::future::{join, try_join_all};
use redoubt_crypto::Cipher;
use redoubt_io::PageDevice;
use redoubt_page::{Lsn, Page, PageId, apply, records};
use redoubt_protocol::SegmentId;

use super::blob::{Blob, BlobRef, Encoding};
use super::cleaner::GcPassProgress;
use super::damage::StoreDamage;
use super::dropped_nodes::UnknownPages;
use super::entry::{EntryList, PageEntry, decode_list};
use super::error::StoreError;
use super::extents::ExtentAllocator;
use super::file::BlobFile;
use super::index::{Lookup, NodeRef, TreeWalk};
use super::injected_bugs::StoreBug;
use super::ranges::PageRanges;
use super::superblock::Superblock;
use super::usage_table::UsageTable;
use crate::lru::Lru;
use crate::page_work::PageJobPool;

/// The number of reads that background work keeps in flight.
pub(crate) const MAX_CONCURRENT_READS: usize = 64;
const MIN_EXTENT_BYTES: usize = 64 << 10;
const MAX_EXTENT_BYTES: usize = 256 << 10;

/// Options for a page store. Only the cipher is fixed at creation.
#[derive(Clone, Copy, Debug, Default)]
pub struct StoreOptions {
    /// How many nodes of the index are kept in memory.
    pub cached_index_nodes: usize,
    /// The unit in which space is allocated and freed. Rounded to a power of two from 64 to 256 KiB.
    pub extent_bytes: usize,
    /// The cipher for the file, if it is encrypted.
    pub cipher: Option<Cipher>,
}

/// How many pages a store has.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PageCounts {
    /// The number of stored pages, including those that were discarded and have no image.
    pub pages: u64,
    /// The number of pages that have an image, that is, were not discarded.
    pub images: u64,
}

impl PageCounts {
    pub(super) fn replace_entry(&mut self, old: Option<PageEntry>, new: Option<PageEntry>) {
        let images = |entry: Option<PageEntry>| u64::from(entry.is_some_and(|entry| entry.image.is_some()));
        self.pages = self.pages.saturating_add(new.is_some().into()).saturating_sub(old.is_some().into());
        self.images = self.images.saturating_add(images(new)).saturating_sub(images(old));
    }
}

/// A part of the index.
pub(super) struct IndexScan {
    /// The entries in ascending order, including the outdated ones of unknown pages.
    pub entries: Vec<(PageId, PageEntry)>,
    /// The nodes of the tree that were read to find them.
    pub nodes: Vec<NodeRef>,
    /// The pages below those of the nodes that are unreadable.
    pub unreadable_pages: PageRanges,
}

/// The store of one node's pages. One task changes it, and any number read it.
pub struct PageStore<D> {
    pub(super) file: BlobFile<D>,
    pub(super) current_superblock: RefCell<Superblock>,
    pub(super) applied_lsns: RefCell<BTreeMap<SegmentId, Lsn>>,
    /// The index entries that are in the journal and not yet in the index tree, by page number. The tree's own entry
    /// for such a page is stale, and may refer to freed space.
    pub(super) journal: RefCell<BTreeMap<u64, PageEntry>>,
    /// The cache of index nodes, by file offset.
    pub(super) node_cache: RefCell<Lru<u64, Rc<EntryList>>>,
    pub(super) counts: Cell<PageCounts>,
    pub(super) usage_table: RefCell<UsageTable>,
    /// Whether the extents' usage comes from the usage table, and not from a walk of the index.
    pub(super) is_usage_from_table: Cell<bool>,
    pub(super) sweep: Cell<Option<GcPassProgress>>,
    /// The page store's commit sequence number when garbage collection last found no live data to move.
    pub(super) last_no_op_gc_sequence: Cell<Option<u64>>,
    /// Whether holes can be punched in the file. False once the file system has reported that it does not support them.
    pub(super) can_punch_holes: Cell<bool>,
    pub(super) damage: StoreDamage,
    /// The superblock that a commit writes first. The other one is intact, and at least as recent.
    pub(super) first_superblock_slot: Cell<u32>,
    may_have_fallen_back: bool,
    pub(super) injected_bug: Option<StoreBug>,
    reader_counts: Rc<RefCell<BTreeMap<u64, u32>>>,
}

/// A guard for reading from the page store. The blobs that were current when the guard was created are not overwritten
/// until it is dropped.
pub struct StoreReadGuard {
    commit_sequence: u64,
    reader_counts: Rc<RefCell<BTreeMap<u64, u32>>>,
}

impl Drop for StoreReadGuard {
    fn drop(&mut self) {
        let mut readers = self.reader_counts.borrow_mut();
        let count = readers.get_mut(&self.commit_sequence).expect("a reader was counted when it began");
        *count -= 1;
        if *count == 0 {
            readers.remove(&self.commit_sequence);
        }
    }
}

impl<D: PageDevice> PageStore<D> {
    /// Creates an empty store on a device, overwriting any previous contents.
    ///
    /// # Errors
    /// When the device fails or is full.
    pub async fn create(device: D, store_id: u64, options: StoreOptions) -> Result<Self, StoreError> {
        let store = Self::empty(device, store_id, options);
        store.file.device.grow(store.file.fixed_slot_ref(1, 0).end_offset()).await?;
        for slot in [0, 1] {
            store.file.write_superblock(slot, &Superblock::default().encode(store_id)).await?;
        }
        store.file.flush().await?;
        store.scan_index_for_free_space().await?;
        Ok(store)
    }

    /// Opens a store as of its last commit. It can be read immediately, but `prepare_for_changes` must be called before
    /// changing it.
    ///
    /// # Errors
    /// `Lost` when no copy of the superblock, the journal or a table is valid, and `Io` when the device fails.
    pub async fn open(device: D, store_id: u64, options: StoreOptions) -> Result<Self, StoreError> {
        let mut store = Self::empty(device, store_id, options);
        let both = store.read_superblocks().await?;
        let [first, second] = both.each_ref().map(|found| found.as_ref().map(|found| found.sequence));
        let newest = both.into_iter().flatten().max_by_key(|superblock| superblock.sequence);
        let newest = newest.ok_or(StoreError::Lost("neither superblock can be read"))?;
        store.first_superblock_slot.set(u32::from(second < first));
        store.damage.must_rewrite_metadata.set(first != second || newest.is_written_once);
        store.may_have_fallen_back = newest.is_written_once && first.min(second).is_none();
        let applied = store.read_lists(&newest.applied_lsn_table, "the table of applied records").await?;
        *store.applied_lsns.get_mut() =
            applied.iter().map(|(key, row)| (SegmentId::new(*key), row.lsn)).collect();
        let unknown = store.read_lists(&newest.unknown_page_table, "the table of unknown pages").await?;
        *store.damage.unknown.get_mut() = UnknownPages::from_rows(&unknown);
        let journal = store.read_lists(&newest.journal, "the journal of the page index").await?;
        if journal.iter().any(|(page, _)| PageId::try_new(*page).is_none()) {
            return Err(StoreError::Lost("the journal of the page index"));
        }
        store.journal.get_mut().extend(journal);
        *store.current_superblock.get_mut() = newest;
        Ok(store)
    }

    pub(super) async fn read_superblocks(&self) -> Result<[Option<Superblock>; 2], StoreError> {
        let (first, second) = join(self.file.read_superblock(0), self.file.read_superblock(1)).await;
        Ok([first?, second?].map(|bytes| Superblock::decode(&bytes?, &self.file)))
    }

    /// Reads and concatenates the lists of the journal or of a table.
    async fn read_lists(&self, blobs: &[BlobRef], name: &'static str) -> Result<EntryList, StoreError> {
        let mut rows = EntryList::new();
        for blobs in blobs.chunks(MAX_CONCURRENT_READS) {
            for list in try_join_all(blobs.iter().map(|blob| self.read_metadata_list(*blob))).await? {
                rows.extend(list.ok_or(StoreError::Lost(name))?);
            }
        }
        Ok(rows)
    }

    /// Whether the store may have been opened at the commit before its last. That can happen only if it was last
    /// written by a release up to 0.6.0, and one of its superblocks is unreadable.
    pub fn may_have_fallen_back(&self) -> bool {
        self.may_have_fallen_back
    }

    fn empty(device: D, store_id: u64, options: StoreOptions) -> Self {
        let extent_bytes = options.extent_bytes.clamp(MIN_EXTENT_BYTES, MAX_EXTENT_BYTES).next_power_of_two();
        let extents = ExtentAllocator::new(extent_bytes as u64, device.len_bytes()).into();
        let (unflushed_bytes, is_disk_full) = Default::default();
        Self {
            file: BlobFile {
                device,
                store_id,
                cipher: options.cipher,
                extents,
                unflushed_bytes,
                is_disk_full,
            },
            current_superblock: RefCell::default(),
            applied_lsns: RefCell::default(),
            journal: RefCell::default(),
            node_cache: Lru::new(options.cached_index_nodes).into(),
            counts: Cell::default(),
            usage_table: RefCell::default(),
            is_usage_from_table: Cell::default(),
            sweep: Cell::default(),
            last_no_op_gc_sequence: Cell::default(),
            can_punch_holes: Cell::new(true),
            damage: StoreDamage::default(),
            first_superblock_slot: Cell::default(),
            may_have_fallen_back: false,
            injected_bug: None,
            reader_counts: Rc::default(),
        }
    }

    /// Returns the store's ID.
    pub fn store_id(&self) -> u64 {
        self.file.store_id
    }

    /// The numbers of all stored pages that are not unknown, ascending.
    ///
    /// # Errors
    /// When the device fails.
    pub async fn page_ids(&self) -> Result<Vec<PageId>, StoreError> {
        Ok(self.list_pages(0..u64::MAX, usize::MAX >> 1).await?.stored)
    }

    /// Returns, in ascending order, the first `limit` pages of a range that are stored or unknown.
    ///
    /// # Errors
    /// When the device fails.
    pub async fn page_ids_in_range(
        &self,
        range: Range<u64>,
        limit: usize,
    ) -> Result<Vec<PageId>, StoreError> {
        let listing = self.list_pages(range, limit).await?;
        let mut pages = listing.stored;
        pages.extend(listing.unknown.iter().flatten().take(limit).map(PageId::new));
        pages.sort_unstable();
        pages.truncate(limit);
        Ok(pages)
    }

    /// Returns the index entries of the first `limit` pages in a range of page IDs.
    pub(super) async fn scan(&self, range: Range<u64>, limit: usize) -> Result<IndexScan, StoreError> {
        let _reading = self.read_guard();
        let mut entries: EntryList = self
            .journal
            .borrow()
            .range(range.start..)
            .take(limit)
            .map(|(page, entry)| (*page, *entry))
            .collect();
        entries.retain(|(page, _)| *page < range.end);
        let tree = self.current_superblock.borrow().tree;
        let mut walk = TreeWalk::new(tree, range.clone());
        let mut unreadable_pages = PageRanges::default();
        let (enough, mut visited) = (limit.saturating_add(entries.len()), Vec::new());
        while entries.len() < enough
            && let Some(nodes) = walk.next(self, enough - entries.len()).await?
        {
            for (at, node) in nodes {
                match node {
                    Some(node) => {
                        entries.extend(node.iter().filter(|(page, _)| at.level == 1 && range.contains(page)))
                    }
                    None => unreadable_pages.insert(at.pages(tree)),
                }
                visited.push(at);
            }
        }
        // The sort is stable, so the journal's entry for a page wins over the tree's.
        entries.sort_by_key(|(page, _)| *page);
        entries.dedup_by_key(|(page, _)| *page);
        let entries =
            entries.into_iter().take(limit).map(|(page, entry)| (PageId::new(page), entry)).collect();
        Ok(IndexScan { entries, nodes: visited, unreadable_pages })
    }

    /// Returns the sequence number of the page store's latest durable commit (an atomic update of its pages).
    pub fn commit_sequence(&self) -> u64 {
        self.current_superblock.borrow().sequence
    }

    /// Returns the LSN up to which a segment's records are applied to the stored pages, or zero for an unknown segment.
    pub fn applied_lsn(&self, segment: SegmentId) -> Lsn {
        self.applied_lsns.borrow().get(&segment).copied().unwrap_or(Lsn::ZERO)
    }

    /// Whether a segment is a tail segment, which keeps only its log and drops old records without applying them. The
    /// page store still counts those records as applied, although its page images lack them.
    pub fn is_log_only(&self, segment: SegmentId) -> bool {
        self.applied_lsns
            .borrow()
            .get(&key_for_trimmed_lsn(segment))
            .is_some_and(|shed| *shed >= self.applied_lsn(segment))
    }

    /// Returns the page counts, which are zero until `prepare_for_changes` has run.
    pub fn page_counts(&self) -> PageCounts {
        self.counts.get()
    }

    /// Returns the total size of the blobs that are current, written but not yet committed, or retained for a reader.
    /// It leaves out the usage table, and the extents whose usage has not been read yet.
    pub fn live_bytes(&self) -> u64 {
        self.release_retired_blobs();
        let table_bytes = self.usage_table.borrow().nodes.values().map(|at| at.span_bytes()).sum();
        self.file.extents.borrow().live_bytes.saturating_sub(table_bytes)
    }

    /// Reads a page, verifies it and applies the log records stored with it. Returns it unsealed (in its in-memory
    /// form), or `None` if the page is not stored.
    ///
    /// # Errors
    /// `Corrupt` when the stored data is damaged. That is never reported as a missing page.
    pub async fn read(&self, page: PageId) -> Result<Option<Page>, StoreError> {
        self.read_using_pool(PageJobPool::RUN_INLINE, page).await
    }

    /// Like [`PageStore::read`], but decompresses the page on the thread pool `work`.
    pub(crate) async fn read_using_pool(
        &self,
        work: &PageJobPool,
        page: PageId,
    ) -> Result<Option<Page>, StoreError> {
        let _reading = self.read_guard();
        let Some(entry) = self.entry(page).await? else { return Ok(None) };
        self.read_entry(work, page, entry).await.map(Some)
    }

    /// Returns a page's index entry.
    ///
    /// # Errors
    /// `Corrupt` when the page is unknown.
    pub async fn entry(&self, page: PageId) -> Result<Option<PageEntry>, StoreError> {
        if self.is_unknown(page) {
            return Err(StoreError::Corrupt(page));
        }
        match self.look_up(page.get()).await? {
            Lookup::Unknown => Err(StoreError::Corrupt(page)),
            known => Ok(known.entry()),
        }
    }

    /// Looks up a page in the journal and the tree, even if it is recorded as unknown.
    pub(super) async fn look_up(&self, page: u64) -> Result<Lookup, StoreError> {
        if let Some(entry) = self.journal.borrow().get(&page) {
            return Ok(Lookup::Found(*entry));
        }
        let (_reading, tree) = (self.read_guard(), self.current_superblock.borrow().tree);
        self.find_entry(tree, 0, page).await
    }

    /// Returns a guard that keeps all currently live blobs from being overwritten.
    pub fn read_guard(&self) -> StoreReadGuard {
        let commit_sequence = self.commit_sequence();
        *self.reader_counts.borrow_mut().entry(commit_sequence).or_insert(0) += 1;
        StoreReadGuard { commit_sequence, reader_counts: Rc::clone(&self.reader_counts) }
    }

    /// Frees the blobs that earlier commits of the page store made obsolete, once no read that began before such a
    /// commit is still running.
    pub(super) fn release_retired_blobs(&self) {
        let oldest = self
            .reader_counts
            .borrow()
            .keys()
            .next()
            .copied()
            .filter(|_| !self.has_bug(StoreBug::SpaceFreedDuringRead));
        self.file.extents.borrow_mut().free_obsolete_blobs(oldest.unwrap_or(u64::MAX));
    }

    pub(super) async fn read_entry(
        &self,
        work: &PageJobPool,
        page: PageId,
        entry: PageEntry,
    ) -> Result<Page, StoreError> {
        let (image, delta) = join(self.read_blob(page, entry.image), self.read_blob(page, entry.delta)).await;
        let (image, delta) = (image?, delta?);
        work.run(move || assemble_page(page, entry, image, delta)).await
    }

    /// Reads the blob at `at`, which holds a page's stored image or its delta from that image. Returns `None` if `at`
    /// is `None`.
    pub(super) async fn read_blob(
        &self,
        page: PageId,
        at: Option<BlobRef>,
    ) -> Result<Option<Blob>, StoreError> {
        let Some(at) = at else { return Ok(None) };
        self.file.read(at).await?.ok_or(StoreError::Corrupt(page)).map(Some)
    }

    /// Reads the list of page index entries stored in the blob at `at`. Returns `None` if no copy is
    /// intact, and also whether any copy is damaged.
    pub(super) async fn read_entry_list(&self, at: BlobRef) -> Result<(Option<EntryList>, bool), StoreError> {
        let (blob, has_damaged_copy) = self.file.read_all_copies(at).await?;
        let list = blob.and_then(|blob| match blob.encoding {
            Encoding::Version1Slot => self.file.decode_version_1_entry_list(&blob.bytes),
            Encoding::Plain | Encoding::Zstd => decode_list(&blob.into_contents()?),
        });
        Ok((list, has_damaged_copy))
    }
}

/// Builds a page in its in-memory form from its stored image and the log records stored with it.
pub(super) fn assemble_page(
    id: PageId,
    entry: PageEntry,
    image: Option<Blob>,
    delta: Option<Blob>,
) -> Result<Page, StoreError> {
    let Some(image) = image else { return Ok(Page::blank(id, entry.lsn)) };
    let make = || {
        let mut page = Page::from_box(image.into_contents()?.try_into().ok()?);
        page.verify_and_clear_checksum(id).ok()?;
        if let Some(delta) = delta {
            for record in records(&delta.into_contents()?) {
                apply(&mut page, &record.ok()?).ok()?;
            }
        }
        entry.lsn().is_none_or(|lsn| lsn == page.lsn()).then_some(page)
    };
    make().ok_or(StoreError::Corrupt(id))
}

/// Returns the key under which the page store's table of applied LSNs keeps a segment's trimmed LSN. That is the LSN up
/// to which the segment dropped its records without applying them to pages.
pub(crate) fn key_for_trimmed_lsn(segment: SegmentId) -> SegmentId {
    SegmentId::new(segment.get() | 1 << 63)
}
