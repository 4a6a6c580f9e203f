//! What the engine keeps in pages. Storage carries these numbers and never interprets them; they are part of
//! the format, so none is ever given a second meaning.

use redoubt_page::PageKind;

/// Page 0: ceilings and the space allocator's roots.
pub const CONTROL: PageKind = PageKind::new(1);
/// Entries of the relation directory.
pub const DIRECTORY: PageKind = PageKind::new(2);
/// A relation's first page: its length and its extents.
pub const RELATION_ROOT: PageKind = PageKind::new(3);
/// Further extents of a large relation.
pub const EXTENT_MAP: PageKind = PageKind::new(4);
/// Extents that belong to nobody.
pub const FREE_EXTENTS: PageKind = PageKind::new(5);
/// Which transactions did not commit, for status pages that were cut.
pub const STATUS_SUMMARY: PageKind = PageKind::new(7);
/// Two bits per transaction.
pub const TRANSACTION_STATUS: PageKind = PageKind::new(8);
/// A piece of a prepared transaction's record.
pub const PREPARED_TRANSACTION: PageKind = PageKind::new(9);
/// A replication slot, or how far a subscription has applied.
pub const REPLICATION_STATE: PageKind = PageKind::new(10);
/// Changes that are kept for replication slots.
pub const CHANGE_LOG: PageKind = PageKind::new(11);
/// The time and origin of each commit.
pub const COMMIT_TIMESTAMPS: PageKind = PageKind::new(12);
/// Since when commit timestamps are tracked, and the last commit.
pub const COMMIT_TIMESTAMP_HEADER: PageKind = PageKind::new(13);
/// Rows of a table.
pub const HEAP: PageKind = PageKind::new(16);
/// One bit per heap page: visible to everybody.
pub const VISIBILITY_MAP: PageKind = PageKind::new(17);
/// One byte per heap page: how much room there is.
pub const FREE_SPACE_MAP: PageKind = PageKind::new(18);
/// A B-tree's block 0: where its root is.
pub const BTREE_META: PageKind = PageKind::new(24);
/// A node of a B-tree.
pub const BTREE_NODE: PageKind = PageKind::new(25);
/// A node of a generalized search tree.
pub const GIST_NODE: PageKind = PageKind::new(26);
/// State of a sequence.
pub const SEQUENCE: PageKind = PageKind::new(32);
/// How much tables have changed.
pub const TABLE_COUNTERS: PageKind = PageKind::new(33);
/// The sequences that are logged ahead.
pub const LOGGED_AHEAD: PageKind = PageKind::new(34);
/// A summary, texts or events of the console's history, or where those are.
pub const HISTORY: PageKind = PageKind::new(35);
