//! The page store's index from page number to the page's stored location: a copy-on-write radix tree whose nodes are
//! stored in the page file.
//!
//! Leaves are level 1. Node `n` of a level holds the keys from `n * FANOUT` on. In a leaf the keys are page numbers,
//! and in an inner node they are the numbers of nodes on the level below.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::rc::Rc;

use futures_util::future::try_join_all;
use redoubt_io::PageDevice;
use redoubt_page::PageId;

use super::blob::{BlobRef, Encoding};
use super::commit::CommitBlobChanges;
use super::entry::{EntryList, PageEntry, encode_list};
use super::error::StoreError;
use super::migration::VERSION_1_FANOUT;
use super::store::{MAX_CONCURRENT_READS, PageStore};
use crate::signal::yield_now;

/// The number of keys per index node. It is kept small because, in a very large store, each changed page causes a
/// separate leaf to be rewritten.
pub(super) const FANOUT: u64 = 64;
/// The maximum height of the tree, which is enough for 2^48 pages.
pub(super) const MAX_HEIGHT: u32 = 8;

/// A key with its new entry, or with `None` to remove it.
pub(super) type IndexEdit = (u64, Option<PageEntry>);
/// The levels and numbers of the index nodes that must be rewritten even if their entries do not change.
pub(super) type NodesToMove = BTreeSet<(u32, u64)>;

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Tree {
    pub root: Option<BlobRef>,
    pub height: u32,
}

impl Tree {
    pub fn fanout(self) -> u64 {
        if self.root.is_some_and(|root| root.encoding == Encoding::Version1Slot) {
            VERSION_1_FANOUT
        } else {
            FANOUT
        }
    }
}

/// An index node's position in the tree and in the file.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct NodeRef {
    pub level: u32,
    pub number: u64,
    pub blob: BlobRef,
}

impl NodeRef {
    /// Returns the pages below the node.
    pub fn pages(self, tree: Tree) -> Range<u64> {
        let count = tree.fanout().saturating_pow(self.level);
        let end = PageId::MAX.get() + 1;
        self.number.saturating_mul(count).min(end)..(self.number + 1).saturating_mul(count).min(end)
    }
}

/// The result of looking up a key in the index.
pub(super) enum Lookup {
    Found(PageEntry),
    Absent,
    /// A node on the way to the key is unreadable.
    Unknown,
}

impl Lookup {
    pub fn entry(self) -> Option<PageEntry> {
        if let Self::Found(entry) = self { Some(entry) } else { None }
    }
}

/// An index node with its entries, or with `None` if it is unreadable.
pub(super) type VisitedNode = (NodeRef, Option<Rc<EntryList>>);

/// A traversal of the page store's index tree. It visits each tree node that overlaps a range of pages once, with the
/// leaves in ascending order.
pub(super) struct TreeWalk {
    tree: Tree,
    pages: Range<u64>,
    pending_nodes: Vec<NodeRef>,
}

impl TreeWalk {
    pub fn new(tree: Tree, pages: Range<u64>) -> Self {
        let root = tree.root.map(|blob| NodeRef { level: tree.height, number: 0, blob });
        Self { tree, pages, pending_nodes: root.into_iter().collect() }
    }

    /// Returns the next inner node of the index tree, or the next leaves covering about `page_count` pages. The leaves
    /// are read concurrently.
    pub async fn next<D: PageDevice>(
        &mut self,
        store: &PageStore<D>,
        page_count: usize,
    ) -> Result<Option<Vec<VisitedNode>>, StoreError> {
        let (tree, fanout) = (self.tree, self.tree.fanout());
        let most = page_count.div_ceil(fanout as usize).min(MAX_CONCURRENT_READS);
        let leaves = self.pending_nodes.iter().rev().take(most).take_while(|at| at.level == 1).count();
        let Some(first) = self.pending_nodes.len().checked_sub(leaves.max(1)) else { return Ok(None) };
        if leaves > 0 {
            yield_now().await;
        }
        let read = async |at: NodeRef| store.read_node(tree, at, at.level > 1).await.map(|node| (at, node));
        let nodes = try_join_all(self.pending_nodes.drain(first..).rev().map(read)).await?;
        for (at, node) in nodes.iter().filter(|(at, _)| at.level > 1) {
            let level = at.level - 1;
            let first_page = |number: u64| number.saturating_mul(fanout.saturating_pow(level));
            for &(number, child) in node.iter().flat_map(|node| node.iter()).rev() {
                if first_page(number) < self.pages.end && first_page(number + 1) > self.pages.start {
                    self.pending_nodes.extend(child.image.map(|blob| NodeRef { level, number, blob }));
                }
            }
        }
        Ok(Some(nodes))
    }
}

impl<D: PageDevice> PageStore<D> {
    /// Looks up the entry for `key` at a level of the index tree: a page's entry if `level` is 0, and otherwise an
    /// index node's.
    pub(super) async fn find_entry(&self, tree: Tree, level: u32, key: u64) -> Result<Lookup, StoreError> {
        let number_at = |above: u32| key / tree.fanout().saturating_pow(above - level);
        if level > tree.height || number_at(tree.height) > 0 {
            return Ok(Lookup::Absent);
        }
        let mut entry = tree.root.map(PageEntry::from_blob_ref);
        for above in (level + 1..=tree.height).rev() {
            let Some(blob) = entry.and_then(|entry| entry.image) else { return Ok(Lookup::Absent) };
            let node =
                self.read_node(tree, NodeRef { level: above, number: number_at(above), blob }, true).await?;
            let Some(node) = node else { return Ok(Lookup::Unknown) };
            entry =
                node.binary_search_by_key(&number_at(above - 1), |(key, _)| *key).ok().map(|at| node[at].1);
        }
        Ok(entry.map_or(Lookup::Absent, Lookup::Found))
    }

    /// Applies sorted edits to one level of the page store's index tree, and writes the changed tree nodes. Returns the
    /// edits for the level above.
    pub(super) async fn rewrite_level(
        &self,
        tree: Tree,
        level: u32,
        edits: &[IndexEdit],
        moved: &NodesToMove,
        change: &mut CommitBlobChanges,
    ) -> Result<Vec<IndexEdit>, StoreError> {
        let mut nodes: Vec<(u64, &[IndexEdit])> =
            edits.chunk_by(|a, b| a.0 / FANOUT == b.0 / FANOUT).map(|run| (run[0].0 / FANOUT, run)).collect();
        nodes.extend(moved.range((level, 0)..(level + 1, 0)).map(|(_, number)| (*number, &edits[..0])));
        // The sort is stable, so a node that is both edited and moved keeps its edits.
        nodes.sort_by_key(|(number, _)| *number);
        nodes.dedup_by_key(|(number, _)| *number);
        let mut parents = Vec::with_capacity(nodes.len());
        for batch in nodes.chunks(MAX_CONCURRENT_READS) {
            let edited = batch.iter().map(|(number, edits)| self.edit_node(tree, level, *number, edits));
            let edited = try_join_all(edited).await?;
            let kept = edited.iter().filter(|node| !node.entries.is_empty());
            let lists = kept.map(|node| encode_list(&node.entries)).collect();
            let mut written = self.append_entry_lists(lists, level > 1, change).await?.into_iter();
            for ((number, _), EditedNode { old, unreadable, entries: list }) in batch.iter().zip(edited) {
                change.obsolete.extend(old);
                change.dropped_nodes.extend(unreadable);
                parents
                    .push((*number, list.first().and_then(|_| written.next()).map(PageEntry::from_blob_ref)));
            }
            yield_now().await;
        }
        Ok(parents)
    }

    /// Rewrites the nodes of the page store's index tree on the paths from the new leaves up to a new root.
    pub(super) async fn rewrite_parents(
        &self,
        tree: Tree,
        mut edits: Vec<IndexEdit>,
        moved: &NodesToMove,
        change: &mut CommitBlobChanges,
    ) -> Result<Tree, StoreError> {
        let mut height = 1;
        while height < tree.height || edits.last().is_some_and(|(number, _)| *number > 0) {
            if height == tree.height && edits[0].0 > 0 {
                // The tree grows by a level, and its unchanged root becomes the first child.
                edits.insert(0, (0, tree.root.map(PageEntry::from_blob_ref)));
            }
            height += 1;
            edits = self.rewrite_level(tree, height, &edits, moved, change).await?;
        }
        Ok(match edits.first() {
            None => tree,
            Some((_, None)) => Tree::default(),
            Some((_, Some(root))) => Tree { root: root.image, height },
        })
    }

    /// Applies `edits` to an index node's entries. A node that is unreadable starts from none.
    async fn edit_node(
        &self,
        tree: Tree,
        level: u32,
        number: u64,
        edits: &[IndexEdit],
    ) -> Result<EditedNode, StoreError> {
        // An unreadable node further up is dropped when its own level is rewritten.
        let old = self.find_entry(tree, level, number).await?.entry().and_then(|entry| entry.image);
        let mut entries: BTreeMap<u64, PageEntry> = BTreeMap::new();
        let mut unreadable = None;
        if let Some(at) = old.map(|blob| NodeRef { level, number, blob }) {
            match self.read_node(tree, at, false).await? {
                Some(node) => entries = node.iter().copied().collect(),
                None => unreadable = Some(at),
            }
        }
        for (key, entry) in edits {
            match entry {
                Some(entry) => entries.insert(*key, *entry),
                None => entries.remove(key),
            };
        }
        Ok(EditedNode { old, unreadable, entries: entries.into_iter().collect() })
    }

    /// Returns an index node's entries, or `None` if it is unreadable.
    pub(super) async fn read_node(
        &self,
        tree: Tree,
        at: NodeRef,
        should_cache: bool,
    ) -> Result<Option<Rc<EntryList>>, StoreError> {
        if let Some(node) = self.node_cache.borrow_mut().get(at.blob.offset) {
            return Ok(Some(Rc::clone(node)));
        }
        let is_unreadable = || self.damage.unreadable_nodes.borrow().contains(&at.blob.offset);
        if is_unreadable() {
            return Ok(None);
        }
        let (mut node, mut has_damaged_copy) = self.read_entry_list(at.blob).await?;
        if node.is_none() {
            // A device that fails every read may recover, so nothing must be dropped for that.
            if self.read_superblocks().await?.iter().all(Option::is_none) {
                return Err(StoreError::Lost("neither an index node nor a superblock can be read"));
            }
            (node, has_damaged_copy) = self.read_entry_list(at.blob).await?;
        }
        // A concurrent read may have failed.
        if is_unreadable() {
            return Ok(None);
        }
        let belongs =
            |(key, _): &(u64, PageEntry)| key / tree.fanout() == at.number && PageId::try_new(*key).is_some();
        let node = node.filter(|node| node.iter().all(belongs)).map(Rc::new);
        let is_damaged = has_damaged_copy || node.is_none();
        if is_damaged || at.level > 1 && !at.blob.has_twin {
            self.schedule_node_rewrite(tree, at, is_damaged);
        }
        match &node {
            None => {
                self.node_cache.borrow_mut().remove(at.blob.offset);
                self.damage.unreadable_nodes.borrow_mut().insert(at.blob.offset);
                self.damage.has_met_unreadable_node.set(true);
                self.file.extents.borrow_mut().hold_extents();
            }
            // Do not cache a version 1 leaf, which takes sixteen times as much memory.
            Some(node) if should_cache && (at.level > 1 || tree.fanout() == FANOUT) => {
                self.node_cache.borrow_mut().insert(at.blob.offset, Rc::clone(node));
            }
            Some(_) => {}
        }
        Ok(node)
    }

    fn schedule_node_rewrite(&self, tree: Tree, at: NodeRef, is_damaged: bool) {
        // The next commit replaces all of a version 1 index.
        let is_new = match tree.fanout() {
            FANOUT => self.damage.nodes_to_rewrite.borrow_mut().insert((at.level, at.number)),
            _ => !self.damage.must_rewrite_metadata.replace(true),
        };
        self.damage.found_count.update(|count| count + u64::from(is_damaged && is_new));
    }
}

/// An index node that a commit replaces.
struct EditedNode {
    /// The node's current location, if it exists.
    old: Option<BlobRef>,
    /// The node, if it is unreadable.
    unreadable: Option<NodeRef>,
    entries: EntryList,
}
