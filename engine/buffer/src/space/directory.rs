//! The relation directory, which maps a relation's storage number to its root page.
//!
//! Its pages form a chain that is read completely when the volume is opened, so lookups need no page access. An entry
//! has 32 bytes and a page holds at least 240, so ten thousand relations take forty pages. A reader rereads only the
//! pages that have changed.

use std::collections::BTreeSet;
use std::ops::Bound;
use std::sync::Arc;

use redoubt_error::{PgError, PgResult, code};
use redoubt_page::{Op, Page, PageId, PatchTarget};
use rustc_hash::FxHashMap;

use crate::fields::{u32_at, u64_at};
use crate::kinds;
use crate::pool::{AccessHint, BufferPool};
use crate::space::control::patch_u64;
use crate::space::extents::{ExtentAllocation, LOG_BYTES_PER_ALLOCATION, RECORDS_PER_ALLOCATION};
use crate::space::relation::{NEVER_WRITTEN_FLAG, ROOT_SPECIAL_BYTES, Relation};
use crate::space::{
    DroppedRelation, EXTENT_PAGES, Fork, RelKey, RelNode, Space, TransactionOutcome, corrupt_page_error,
};

/// The first page of the directory's chain. It is in the same extent as the control page.
pub(super) const FIRST_DIRECTORY_PAGE: PageId = PageId::new(1);

const NODE_OFFSET: usize = 0;
const FORK_OFFSET: usize = 4;
const ROOT_OFFSET: usize = 8;
const CREATING_XID_OFFSET: usize = 16;
const DROPPING_XID_OFFSET: usize = 24;
const ENTRY_BYTES: usize = 32;

const FIRST_KEY: RelKey = RelKey::main(RelNode(0));
const LAST_KEY: RelKey = RelKey { node: RelNode(u32::MAX), fork: Fork::ALL[Fork::ALL.len() - 1] };

/// The directory entry of one relation fork.
pub(super) struct DirectoryEntry {
    pub(super) root: PageId,
    /// The transaction whose abort would undo the creation, or 0 if the creation is final.
    creating_xid: u64,
    /// The last transaction that dropped the fork, or 0 if there is none or it aborted.
    dropping_xid: u64,
    pub(super) directory_page: PageId,
    pub(super) slot: u16,
    pub(super) relation: Option<Arc<Relation>>,
}

impl DirectoryEntry {
    pub(super) fn creating_xid(&self) -> u64 {
        self.creating_xid
    }

    /// Returns the transactions that created or dropped this relation fork and whose outcome this entry does not
    /// reflect yet. Each is paired with `key`.
    fn pending_transactions(&self, key: RelKey) -> impl Iterator<Item = (u64, RelKey)> + use<> {
        [self.creating_xid, self.dropping_xid].into_iter().filter(|xid| *xid != 0).map(move |xid| (xid, key))
    }
}

/// The relation directory, cached in memory. It maps each relation fork to its root page.
#[derive(Default)]
pub(super) struct Directory {
    entries: FxHashMap<RelKey, DirectoryEntry>,
    /// The relation fork that each root page belongs to.
    keys_by_root: FxHashMap<PageId, RelKey>,
    /// The pages of the directory of relations, in the order in which they are linked.
    pages: Vec<DirectoryPage>,
    /// The index of each directory page in `pages`.
    page_positions: FxHashMap<PageId, usize>,
    /// The indexes of the directory pages that may have free space for an entry.
    pages_with_free_space: BTreeSet<usize>,
    /// The transactions that created or dropped a fork, and whose commit or abort has not been applied to the directory
    /// yet. Each is paired with the fork's key.
    pending_transactions: BTreeSet<(u64, RelKey)>,
    /// The relations whose main forks were removed since the last call of [`Directory::take_removed_relations`].
    removed_relations: Vec<RelNode>,
}

struct DirectoryPage {
    id: PageId,
    /// The relation forks that this directory page listed when it was last read. Only reader instances use them.
    keys: Vec<RelKey>,
}

/// The decoded content of a directory page.
pub(super) struct DirectoryPageContent {
    id: PageId,
    /// The entries, in slot order.
    entries: Vec<(RelKey, DirectoryEntry)>,
    has_free_space: bool,
    next: Option<PageId>,
}

impl DirectoryPageContent {
    fn read(pool: &BufferPool, id: PageId) -> PgResult<Self> {
        let pin = pool.pin(id)?;
        let page = pin.read();
        if page.kind() != kinds::DIRECTORY || page.special().len() != 8 {
            return Err(corrupt_page_error(id, "it is not a directory page"));
        }
        let entries = page.items().map(|(slot, item)| decode(&page, slot, item)).collect::<PgResult<_>>()?;
        let next = match u64_at(page.special(), 0) {
            0 => None,
            number => {
                Some(PageId::try_new(number).ok_or_else(|| corrupt_page_error(id, "next directory page"))?)
            }
        };
        Ok(Self { id, entries, has_free_space: page.fits(ENTRY_BYTES), next })
    }

    /// Reads the chain of directory pages from `next` to its end. `is_known` identifies the pages before `next`, to
    /// detect a cycle.
    fn read_chain(
        pool: &BufferPool,
        mut next: Option<PageId>,
        is_known: impl Fn(PageId) -> bool,
    ) -> PgResult<Vec<Self>> {
        let (mut pages, mut seen) = (Vec::new(), BTreeSet::new());
        while let Some(id) = next {
            if is_known(id) || !seen.insert(id) {
                return Err(corrupt_page_error(id, "it is not a directory page"));
            }
            let page = Self::read(pool, id)?;
            next = page.next;
            pages.push(page);
        }
        Ok(pages)
    }

    /// Whether this page of the relation directory still lists the relation fork `key` in the same slot and with the
    /// same root page as `entry`.
    fn contains_entry(&self, key: RelKey, entry: &DirectoryEntry) -> bool {
        let at = self.entries.binary_search_by_key(&entry.slot, |(_, own)| own.slot);
        at.is_ok_and(|at| self.entries[at].0 == key && self.entries[at].1.root == entry.root)
    }
}

impl Directory {
    pub(super) fn open(pool: &BufferPool) -> PgResult<Self> {
        let mut directory = Self::default();
        directory.update(DirectoryPageContent::read_chain(pool, Some(FIRST_DIRECTORY_PAGE), |_| false)?)?;
        Ok(directory)
    }

    /// Updates the cached relation directory from the current content of these directory pages, and returns the keys of
    /// the relation forks that were added. Open relations keep their handles.
    pub(super) fn update(&mut self, pages: Vec<DirectoryPageContent>) -> PgResult<Vec<RelKey>> {
        // All removals come first: a key or a root may have been used again on another page.
        for page in &pages {
            let Some(&at) = self.page_positions.get(&page.id) else { continue };
            for key in std::mem::take(&mut self.pages[at].keys) {
                if !page.contains_entry(key, &self.entries[&key]) {
                    self.remove(key);
                }
            }
        }
        let mut added = Vec::new();
        for page in pages {
            let at = self.page_positions.get(&page.id).copied().unwrap_or_else(|| self.push_page(page.id));
            if !page.has_free_space {
                self.pages_with_free_space.remove(&at);
            }
            self.pages[at].keys = page.entries.iter().map(|(key, _)| *key).collect();
            for (key, entry) in page.entries {
                match self.entries.get(&key) {
                    Some(known)
                        if (known.directory_page, known.slot) == (entry.directory_page, entry.slot) =>
                    {
                        self.set_creating_and_dropping_xids(key, entry.creating_xid, entry.dropping_xid);
                    }
                    Some(_) => return Err(corrupt_page_error(page.id, "a relation has two entries")),
                    None => {
                        self.insert(key, entry);
                        added.push(key);
                    }
                }
            }
        }
        Ok(added)
    }

    fn push_page(&mut self, id: PageId) -> usize {
        let at = self.pages.len();
        self.pages.push(DirectoryPage { id, keys: Vec::new() });
        self.page_positions.insert(id, at);
        self.pages_with_free_space.insert(at);
        at
    }

    fn last_page(&self) -> PageId {
        self.pages.last().expect("the directory has a first page").id
    }

    pub(super) fn open_relations_with_roots(&self, pages: &[PageId]) -> Vec<Arc<Relation>> {
        pages.iter().filter_map(|page| self.find(*self.keys_by_root.get(page)?)?.relation.clone()).collect()
    }

    pub(super) fn find(&self, key: RelKey) -> Option<&DirectoryEntry> {
        self.entries.get(&key)
    }

    pub(super) fn find_mut(&mut self, key: RelKey) -> Option<&mut DirectoryEntry> {
        self.entries.get_mut(&key)
    }

    pub(super) fn keys(&self) -> Vec<RelKey> {
        self.entries.keys().copied().collect()
    }

    /// Returns the lowest transaction ID above `xid` whose creations or drops of relations are not final yet.
    pub(super) fn next_pending_xid(&self, xid: u64) -> Option<u64> {
        let above = (Bound::Excluded((xid, LAST_KEY)), Bound::Unbounded);
        self.pending_transactions.range(above).next().map(|(xid, _)| *xid)
    }

    /// Returns the relation forks that transaction `xid` created or dropped, and whose creation or drop is not final
    /// yet.
    pub(super) fn uncommitted_forks(&self, xid: u64) -> Vec<RelKey> {
        self.pending_transactions.range((xid, FIRST_KEY)..=(xid, LAST_KEY)).map(|(_, key)| *key).collect()
    }

    pub(super) fn is_pending(&self, xid: u64, key: RelKey) -> bool {
        self.pending_transactions.contains(&(xid, key))
    }

    pub(super) fn dropped_relations(&self) -> Vec<DroppedRelation> {
        let dropped = |&(xid, key): &(u64, RelKey)| {
            let entry = self.find(key).filter(|entry| key.fork == Fork::Main && entry.dropping_xid == xid)?;
            Some(DroppedRelation { node: key.node, creator: entry.creating_xid, dropper: xid })
        };
        self.pending_transactions.iter().filter_map(dropped).collect()
    }

    /// Applies a finished transaction's outcome to a relation fork that it created or dropped. Returns whether the fork
    /// must be freed. If not, the transaction's ID is cleared from the fork's directory entry.
    pub(super) fn apply_transaction_outcome(
        &mut self,
        key: RelKey,
        xid: u64,
        outcome: TransactionOutcome,
    ) -> bool {
        let Some(&DirectoryEntry { creating_xid, dropping_xid, .. }) = self.find(key) else { return false };
        let is_unowned =
            xid == if outcome == TransactionOutcome::Aborted { creating_xid } else { dropping_xid };
        if !is_unowned {
            let [creator, dropper] = [creating_xid, dropping_xid].map(|own| if own == xid { 0 } else { own });
            self.set_creating_and_dropping_xids(key, creator, dropper);
        }
        is_unowned
    }

    fn set_creating_and_dropping_xids(&mut self, key: RelKey, creator: u64, dropper: u64) {
        let entry = self.entries.get_mut(&key).expect("the caller has found the entry");
        if (entry.creating_xid, entry.dropping_xid) != (creator, dropper) {
            for item in entry.pending_transactions(key) {
                self.pending_transactions.remove(&item);
            }
            (entry.creating_xid, entry.dropping_xid) = (creator, dropper);
            self.pending_transactions.extend(entry.pending_transactions(key));
        }
    }

    fn insert(&mut self, key: RelKey, entry: DirectoryEntry) {
        self.pending_transactions.extend(entry.pending_transactions(key));
        self.keys_by_root.insert(entry.root, key);
        self.entries.insert(key, entry);
    }

    /// Adds a temporary relation. The directory of those has no pages, so the entry has no place on one.
    pub(super) fn insert_temporary(&mut self, relation: Arc<Relation>, creating_xid: u64) {
        let key = relation.key();
        let entry = DirectoryEntry {
            root: relation.root(),
            creating_xid,
            dropping_xid: 0,
            directory_page: relation.root(),
            slot: 0,
            relation: Some(relation),
        };
        self.insert(key, entry);
    }

    /// Records that transaction `dropper` has dropped a fork. Returns false if there is no such fork.
    pub(super) fn mark_dropped(&mut self, key: RelKey, dropper: u64) -> bool {
        let Some(creator) = self.find(key).map(|entry| entry.creating_xid) else { return false };
        self.set_creating_and_dropping_xids(key, creator, dropper);
        true
    }

    pub(super) fn remove(&mut self, key: RelKey) {
        let entry = self.entries.remove(&key).expect("a relation is removed once");
        for item in entry.pending_transactions(key) {
            self.pending_transactions.remove(&item);
        }
        self.keys_by_root.remove(&entry.root);
        self.pages_with_free_space.extend(self.page_positions.get(&entry.directory_page));
        self.removed_relations.extend((key.fork == Fork::Main).then_some(key.node));
    }

    pub(super) fn take_removed_relations(&mut self) -> Vec<RelNode> {
        std::mem::take(&mut self.removed_relations)
    }
}

/// On a reader instance, reads the pages in `changed` that belong to the directory of relations, and any pages newly
/// appended to that directory.
pub(super) fn read_changed_pages(space: &Space, changed: &[PageId]) -> PgResult<Vec<DirectoryPageContent>> {
    let (own, last) = {
        let directory = space.directory.read();
        let own = changed.iter().copied().filter(|id| directory.page_positions.contains_key(id));
        (Vec::from_iter(own), directory.last_page())
    };
    let mut pages = own
        .into_iter()
        .map(|id| DirectoryPageContent::read(&space.pool, id))
        .collect::<PgResult<Vec<_>>>()?;
    let next = pages.iter().find(|page| page.id == last).and_then(|page| page.next);
    let is_known = |id| space.directory.read().page_positions.contains_key(&id);
    pages.extend(DirectoryPageContent::read_chain(&space.pool, next, is_known)?);
    Ok(pages)
}

fn decode(page: &Page, slot: u16, item: &[u8]) -> PgResult<(RelKey, DirectoryEntry)> {
    let broken = || corrupt_page_error(page.page_id(), "directory entry");
    if item.len() != ENTRY_BYTES {
        return Err(broken());
    }
    let fork = *Fork::ALL.get(usize::from(item[FORK_OFFSET])).ok_or_else(broken)?;
    let key = RelKey { node: RelNode(u32_at(item, NODE_OFFSET)), fork };
    let root = PageId::try_new(u64_at(item, ROOT_OFFSET)).ok_or_else(broken)?;
    let (creating_xid, dropping_xid) = (u64_at(item, CREATING_XID_OFFSET), u64_at(item, DROPPING_XID_OFFSET));
    Ok((
        key,
        DirectoryEntry {
            root,
            creating_xid,
            dropping_xid,
            directory_page: page.page_id(),
            slot,
            relation: None,
        },
    ))
}

fn encode_entry(key: RelKey, root: PageId, creator: u64) -> [u8; ENTRY_BYTES] {
    let mut item = [0; ENTRY_BYTES];
    item[NODE_OFFSET..NODE_OFFSET + 4].copy_from_slice(&key.node.0.to_le_bytes());
    item[FORK_OFFSET] = key.fork as u8;
    item[ROOT_OFFSET..ROOT_OFFSET + 8].copy_from_slice(&root.get().to_le_bytes());
    item[CREATING_XID_OFFSET..CREATING_XID_OFFSET + 8].copy_from_slice(&creator.to_le_bytes());
    item
}

pub(super) fn duplicate_storage_error(RelKey { node: RelNode(node), fork }: RelKey) -> PgError {
    PgError::new(code::DUPLICATE_FILE, format!("relation storage {node} ({fork:?}) already exists"))
}

pub(super) fn create_relation(space: &Space, key: RelKey, creating_xid: u64) -> PgResult<Arc<Relation>> {
    let pool = &space.pool;
    // The allocator's lock comes before the directory's, and covers the directory's pages too.
    let mut allocator = space.allocator.lock();
    if space.directory.read().find(key).is_some() {
        return Err(duplicate_storage_error(key));
    }
    let directory_page = match page_with_free_space(space)? {
        Some(page) => page,
        None => add_page(space, &mut allocator)?,
    };
    let taking = ExtentAllocation::plan(pool, &allocator, 1)?;
    let extent = taking.map_entries[0];
    let root = Space::extent_first_page(extent & !NEVER_WRITTEN_FLAG);
    let entry_pin = pool.pin(directory_page)?;
    let mut mtr = pool.begin_mtr(RECORDS_PER_ALLOCATION + 2, LOG_BYTES_PER_ALLOCATION + 256)?;
    let root_pin = pool.pin_without_fetch(&mtr, root, AccessHint::Normal);
    taking.apply(&mut mtr, &space.control);
    let (entry_page, root_page) = (mtr.latch(&entry_pin), mtr.discard(&root_pin));
    let slot = mtr.page(entry_page).first_unused_slot().unwrap_or(mtr.page(entry_page).slot_count());
    let mut special = [0; ROOT_SPECIAL_BYTES];
    special[..4].copy_from_slice(&key.node.0.to_le_bytes());
    special[4] = key.fork as u8;
    mtr.change(root_page, &Op::Initialise { kind: kinds::RELATION_ROOT, special: &special });
    mtr.change(root_page, &Op::InsertItem { slot: 0, bytes: &extent.to_le_bytes(), shifts_slots: false });
    mtr.change(
        entry_page,
        &Op::InsertItem { slot, bytes: &encode_entry(key, root, creating_xid), shifts_slots: false },
    );
    mtr.commit();
    taking.finish(&mut allocator);
    let relation = Arc::new(Relation::new(key, pool.clone(), root));
    relation.set_extent(0, extent);
    let entry = DirectoryEntry {
        root,
        creating_xid,
        dropping_xid: 0,
        directory_page,
        slot,
        relation: Some(relation.clone()),
    };
    space.directory.write().insert(key, entry);
    Ok(relation)
}

/// Returns a directory page with free space for an entry, if there is one. The caller must hold the allocator's lock,
/// which is required to add or remove entries.
fn page_with_free_space(space: &Space) -> PgResult<Option<PageId>> {
    loop {
        let (at, id) = {
            let directory = space.directory.read();
            match directory.pages_with_free_space.first() {
                Some(&at) => (at, directory.pages[at].id),
                None => return Ok(None),
            }
        };
        if space.pool.pin(id)?.read().fits(ENTRY_BYTES) {
            return Ok(Some(id));
        }
        space.directory.write().pages_with_free_space.remove(&at);
    }
}

/// Adds a page to the linked list of pages that holds the relation directory. It takes the next page in the last page's
/// extent, or starts a new extent if that one is full.
fn add_page(space: &Space, allocator: &mut super::Allocator) -> PgResult<PageId> {
    let pool = &space.pool;
    let last = space.directory.read().last_page();
    let beside = last.get() + 1;
    let taking = match beside % EXTENT_PAGES {
        0 => Some(ExtentAllocation::plan(pool, allocator, 1)?),
        _ => None,
    };
    let id = match &taking {
        Some(taking) => Space::extent_first_page(taking.map_entries[0] & !NEVER_WRITTEN_FLAG),
        None => PageId::new(beside),
    };
    let (last_pin, pin) = (pool.pin(last)?, pool.pin(id)?);
    let mut mtr = pool.begin_mtr(RECORDS_PER_ALLOCATION + 2, LOG_BYTES_PER_ALLOCATION + 64)?;
    if let Some(taking) = &taking {
        taking.apply(&mut mtr, &space.control);
    }
    let (last_page, page) = (mtr.latch(&last_pin), mtr.latch(&pin));
    mtr.change(page, &Op::Initialise { kind: kinds::DIRECTORY, special: &[0; 8] });
    mtr.change(last_page, &patch_u64(0, &id.get().to_le_bytes()));
    mtr.commit();
    if let Some(taking) = &taking {
        taking.finish(allocator);
    }
    space.directory.write().push_page(id);
    Ok(id)
}

pub(super) fn mark_dropped(space: &Space, key: RelKey, dropper: u64) -> PgResult<()> {
    let _allocator = space.allocator.lock();
    let place = space.directory.read().find(key).map(|entry| (entry.directory_page, entry.slot));
    let Some((page, slot)) = place else {
        return space.existing_relation(key).map(drop);
    };
    let pin = space.pool.pin(page)?;
    let mut mtr = space.pool.begin_mtr(1, 64)?;
    let page = mtr.latch(&pin);
    let target = PatchTarget::Slot(slot);
    mtr.change(
        page,
        &Op::PatchBytes { target, offset: DROPPING_XID_OFFSET as u16, bytes: &dropper.to_le_bytes() },
    );
    mtr.commit();
    let is_found = space.directory.write().mark_dropped(key, dropper);
    assert!(is_found, "entries go under the allocator's lock");
    Ok(())
}
