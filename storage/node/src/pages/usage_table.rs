//! The format of the *usage table*, which has the number of bytes that a commit refers to in each extent.
//!
//! It is a copy-on-write radix tree over extent numbers, without gaps. Leaves are level 1. Its own nodes count towards
//! the usage, so a node's size depends only on its level: space is then allocated before the contents are known.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use super::blob::{BLOB_REF_BYTES, Blob, BlobRef};
use super::store::PageCounts;
use crate::log::bytes::{u32_at, u64_at};

const MAGIC: &[u8; 4] = b"RdUs";
/// The number of extents in a leaf, and of children in an inner node.
const FANOUT: usize = 64;
/// The number of leaves that a start reads.
const LEAVES_READ_AT_START: usize = 4;
pub(super) const USAGE_ROOT_BYTES: usize = 64;

/// A node's level, and its number on that level.
pub(super) type UsageNode = (u32, usize);

/// The part of a superblock that saves a start from walking the index.
#[derive(Clone, Copy, Debug)]
pub(super) struct UsageRoot {
    pub blob: BlobRef,
    pub extent_bytes: u64,
    /// The number of extents in the table. The file's later extents are empty.
    pub extent_count: u64,
    /// Where a start should look for free space.
    pub first_free_extent: u64,
    /// The file's length at the commit. A shorter file has been truncated.
    pub file_bytes: u64,
    pub counts: PageCounts,
}

impl UsageRoot {
    pub fn encode(&self) -> Vec<u8> {
        let Self { blob, extent_bytes, extent_count, first_free_extent, file_bytes, counts } = *self;
        let fields = [extent_bytes, extent_count, first_free_extent, file_bytes, counts.pages, counts.images];
        [&blob.encode()[..], fields.map(u64::to_le_bytes).as_flattened()].concat()
    }

    /// Decodes `USAGE_ROOT_BYTES` bytes. Returns `None` if they are blank.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let [extent_bytes, extent_count, first_free_extent, file_bytes, pages, images] =
            std::array::from_fn(|field| u64_at(bytes, BLOB_REF_BYTES + 8 * field));
        let (blob, counts) = (BlobRef::decode(bytes)?, PageCounts { pages, images });
        Some(Self { blob, extent_bytes, extent_count, first_free_extent, file_bytes, counts })
    }

    /// Returns the nodes that a start reads.
    pub fn first_nodes(&self) -> BTreeSet<UsageNode> {
        let extent_count = self.extent_count as usize;
        let last_start = width(extent_count, 1).saturating_sub(LEAVES_READ_AT_START);
        let start = (self.first_free_extent as usize / FANOUT).min(last_start);
        with_ancestors((start..start + LEAVES_READ_AT_START).map(|leaf| (1, leaf)), extent_count)
    }
}

/// Where the nodes of the last commit's table are. The leaves' contents are kept by the extent allocator.
#[derive(Default)]
pub(super) struct UsageTable {
    /// The number of extents in the table, which is zero if the last commit has none.
    pub extent_count: usize,
    /// The root, and the children of every node that has been read or written.
    pub nodes: BTreeMap<UsageNode, BlobRef>,
    /// Those of `nodes` that have not been read. No extent below them is free, or has changed since the start.
    pub unread_nodes: BTreeSet<UsageNode>,
    /// The number of extents in the table that the start found.
    initial_extent_count: usize,
}

impl UsageTable {
    pub fn unread(root: &UsageRoot) -> Self {
        let extent_count = root.extent_count as usize;
        let node = root_node(extent_count);
        Self {
            extent_count,
            nodes: [(node, root.blob)].into(),
            unread_nodes: [node].into(),
            initial_extent_count: extent_count,
        }
    }

    /// Returns the nodes that the table lacks for a file of `extent_count` extents.
    pub fn missing_nodes(&self, extent_count: usize) -> impl Iterator<Item = UsageNode> + use<> {
        let old_count = self.extent_count;
        (1..=root_node(extent_count).0).flat_map(move |level| {
            let old_width = if level <= root_node(old_count).0 { width(old_count, level) } else { 0 };
            (old_width..width(extent_count, level)).map(move |number| (level, number))
        })
    }

    /// Takes in the contents of an unread node. Returns the extents that it lists with their usage, or `None` if it is
    /// malformed.
    pub fn decode_node(
        &mut self,
        node: UsageNode,
        bytes: &[u8],
        extent_bytes: u64,
    ) -> Option<Vec<(usize, u32)>> {
        let (level, _) = node;
        let items = bytes.strip_prefix(MAGIC).filter(|_| bytes.len() == node_bytes(level))?;
        let end = width(self.initial_extent_count, level - 1);
        let items = keys(node).take_while(|key| *key < end).zip(items.chunks(items.len() / FANOUT));
        let mut usage = Vec::new();
        for (key, item) in items {
            if level == 1 {
                usage.push((key, Some(u32_at(item, 0)).filter(|bytes| u64::from(*bytes) <= extent_bytes)?));
            } else {
                self.nodes.insert((level - 1, key), BlobRef::decode(item)?);
                self.unread_nodes.insert((level - 1, key));
            }
        }
        self.unread_nodes.remove(&node);
        Some(usage)
    }
}

/// Encodes a node. Only a leaf calls `usage_of_extent`, and only an inner node calls `child`.
pub(super) fn encode_node(
    node: UsageNode,
    usage_of_extent: impl Fn(usize) -> u32,
    child: impl Fn(UsageNode) -> Option<BlobRef>,
) -> Blob {
    let mut out = MAGIC.to_vec();
    for key in keys(node) {
        match node.0 {
            1 => out.extend(usage_of_extent(key).to_le_bytes()),
            level => out.extend(child((level - 1, key)).map_or([0; BLOB_REF_BYTES], BlobRef::encode)),
        }
    }
    Blob::plain(out)
}

pub(super) fn node_bytes(level: u32) -> usize {
    MAGIC.len() + FANOUT * if level == 1 { size_of::<u32>() } else { BLOB_REF_BYTES }
}

pub(super) fn leaf_of(extent: usize) -> UsageNode {
    (1, extent / FANOUT)
}

pub(super) fn root_node(extent_count: usize) -> UsageNode {
    (extent_count.saturating_sub(1).max(1).ilog(FANOUT) + 1, 0)
}

/// Returns these nodes and all above them, in the table for a file of `extent_count` extents.
pub(super) fn with_ancestors(
    nodes: impl IntoIterator<Item = UsageNode>,
    extent_count: usize,
) -> BTreeSet<UsageNode> {
    let mut all = BTreeSet::new();
    for (mut level, mut number) in nodes {
        while level <= root_node(extent_count).0 && all.insert((level, number)) {
            (level, number) = (level + 1, number / FANOUT);
        }
    }
    all
}

/// Returns the number of nodes on a level, or of extents for level 0.
fn width(extent_count: usize, level: u32) -> usize {
    extent_count.div_ceil(FANOUT.saturating_pow(level))
}

/// Returns the numbers of a leaf's extents, or of an inner node's children.
fn keys((_, number): UsageNode) -> Range<usize> {
    number * FANOUT..(number + 1) * FANOUT
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pages::blob::Encoding;

    const BLOB: BlobRef =
        BlobRef { offset: 9, len: 9, checksum: 9, encoding: Encoding::Plain, has_twin: false };

    fn unread_table(extent_count: u64) -> UsageTable {
        let counts = PageCounts::default();
        let root = UsageRoot {
            blob: BLOB,
            extent_bytes: 0,
            extent_count,
            first_free_extent: 0,
            file_bytes: 0,
            counts,
        };
        UsageTable::unread(&UsageRoot::decode(&root.encode()).expect("it has a blob"))
    }

    #[test]
    fn a_growing_table_gains_nodes_and_levels() {
        let missing = |table: UsageTable, extent_count| Vec::from_iter(table.missing_nodes(extent_count));
        assert_eq!(missing(UsageTable::default(), 1), [(1, 0)]);
        assert_eq!(missing(unread_table(1), 64), []);
        assert_eq!(missing(unread_table(64), 65), [(1, 1), (2, 0)]);
        assert_eq!(missing(unread_table(4000), 4096), [(1, 63)]);
        assert_eq!(missing(unread_table(4096), 4097), [(1, 64), (2, 1), (3, 0)]);
    }

    #[test]
    fn a_malformed_node_is_rejected() {
        let leaf = encode_node((1, 0), |extent| 100 + extent as u32, |_| None).bytes;
        assert_eq!(unread_table(2).decode_node((1, 0), &leaf, 101), Some(vec![(0, 100), (1, 101)]));
        assert_eq!(unread_table(2).decode_node((1, 0), &leaf, 100), None, "more than an extent holds");
        assert!((0..leaf.len()).all(|len| unread_table(2).decode_node((1, 0), &leaf[..len], 101).is_none()));
        let inner = encode_node((2, 0), |_| 0, |(_, leaf)| (leaf < 2).then_some(BLOB)).bytes;
        assert_eq!(unread_table(128).decode_node((2, 0), &inner, 101), Some(Vec::new()));
        assert_eq!(unread_table(129).decode_node((2, 0), &inner, 101), None, "a child is missing");
        assert_eq!(unread_table(128).decode_node((2, 0), &leaf, 101), None);
    }
}
