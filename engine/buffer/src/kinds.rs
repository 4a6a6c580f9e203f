//! The kinds of page that the engine uses. Storage keeps these numbers but never interprets them. They are part of the
//! on-disk format, so a number is never reused with another meaning.

use redoubt_page::PageKind;

/// The control page (page 0), with the reserved ID limits and the space allocator's roots.
pub const CONTROL: PageKind = PageKind::new(1);
/// A page with entries of the relation directory.
pub const DIRECTORY: PageKind = PageKind::new(2);
/// A relation's first page, which has its length and its extents.
pub const RELATION_ROOT: PageKind = PageKind::new(3);
/// A page that lists further extents of a large relation.
pub const EXTENT_MAP: PageKind = PageKind::new(4);
/// A page of the list of free extents.
pub const FREE_EXTENTS: PageKind = PageKind::new(5);
/// A page that summarizes the transactions that did not commit. It replaces truncated transaction status pages.
pub const STATUS_SUMMARY: PageKind = PageKind::new(7);
/// A transaction status page, with two bits per transaction.
pub const TRANSACTION_STATUS: PageKind = PageKind::new(8);
/// A page with a piece of a prepared transaction's record.
pub const PREPARED_TRANSACTION: PageKind = PageKind::new(9);
/// A page with the state of a replication slot, or a subscription's apply position.
pub const REPLICATION_STATE: PageKind = PageKind::new(10);
/// A page of changes that are retained for replication slots.
pub const CHANGE_LOG: PageKind = PageKind::new(11);
/// A page with the time and replication origin of each commit.
pub const COMMIT_TIMESTAMPS: PageKind = PageKind::new(12);
/// The page that records where the tracking of commit timestamps began, and the last commit.
pub const COMMIT_TIMESTAMP_HEADER: PageKind = PageKind::new(13);
/// A heap page, with rows of a table.
pub const HEAP: PageKind = PageKind::new(16);
/// A visibility map: one all-visible bit per heap page.
pub const VISIBILITY_MAP: PageKind = PageKind::new(17);
/// A free space map: one byte per heap page.
pub const FREE_SPACE_MAP: PageKind = PageKind::new(18);
/// A B-tree's metapage (block 0), which points to its root.
pub const BTREE_META: PageKind = PageKind::new(24);
/// A node of a B-tree.
pub const BTREE_NODE: PageKind = PageKind::new(25);
/// A node of a generalized search tree.
pub const GIST_NODE: PageKind = PageKind::new(26);
/// A page with the state of a sequence.
pub const SEQUENCE: PageKind = PageKind::new(32);
/// A page with the modification counters of tables.
pub const TABLE_COUNTERS: PageKind = PageKind::new(33);
/// A page that lists the sequences whose values are logged in advance.
pub const PRELOGGED_SEQUENCES: PageKind = PageKind::new(34);
/// A page of the console's history (a summary, texts or events), or a directory of such pages.
pub const CONSOLE_HISTORY: PageKind = PageKind::new(35);
