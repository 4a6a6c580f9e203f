//! A page store's two superblocks. Writing one atomically commits a set of new pages, together with the LSN up to which
//! each segment's records are applied to them.
//!
//! A commit writes one, flushes, and then writes the other, so a crash leaves at least one intact. The valid one with
//! the higher sequence number is current. Before version 3, a commit wrote only the older of the two.

use redoubt_io::PageDevice;
use redoubt_page::PAGE_BYTES;

use super::blob::{BLOB_REF_BYTES, BlobRef};
use super::file::BlobFile;
use super::index::{MAX_HEIGHT, Tree};
use super::usage_table::{USAGE_ROOT_BYTES, UsageRoot};
use crate::log::bytes::{u32_at, u64_at};

const MAGIC: &[u8; 4] = b"RdSb";
const VERSION: u32 = 3;
const BLOB_REFS_OFFSET: usize = 64;
const USAGE_ROOT_OFFSET: usize = PAGE_BYTES - USAGE_ROOT_BYTES;
/// The maximum number of blobs that a page store's superblock can refer to, for its journal and its tables
/// together.
pub(super) const MAX_BLOB_REFS: usize = (USAGE_ROOT_OFFSET - BLOB_REFS_OFFSET) / BLOB_REF_BYTES;

/// The root record of a page store. It locates the store's index and other metadata as of one atomic update of the
/// store.
#[derive(Clone, Debug, Default)]
pub(super) struct Superblock {
    /// The sequence number of the page store commit that wrote this superblock. Zero for a new store.
    pub sequence: u64,
    pub tree: Tree,
    /// The locations in the page file of the table that gives, for each segment, the LSN up to which its records are
    /// applied to the stored pages.
    pub applied_lsn_table: Vec<BlobRef>,
    /// The blobs of the page store's journal, oldest first. Their index entries take precedence over those in the index
    /// tree.
    pub journal: Vec<BlobRef>,
    /// The blobs of the table of unknown pages. Each row is a range, with its end in the place of an LSN.
    pub unknown_page_table: Vec<BlobRef>,
    /// The root of the usage table, if the commit has one.
    pub usage: Option<UsageRoot>,
    /// Whether the superblock is of an earlier version, whose commits did not write it twice.
    pub is_written_once: bool,
}

impl Superblock {
    /// Encodes the superblock in its on-disk format.
    ///
    /// # Panics
    /// When it has more than `MAX_BLOB_REFS` references.
    pub fn encode(&self, store_id: u64) -> Vec<u8> {
        assert!(
            self.table_and_journal_blobs().count() <= MAX_BLOB_REFS,
            "a superblock has room for its references"
        );
        let mut out = vec![0; 4];
        out.extend(MAGIC);
        out.extend([VERSION, self.tree.height].map(u32::to_le_bytes).as_flattened());
        out.extend([store_id, self.sequence].map(u64::to_le_bytes).as_flattened());
        out.extend(self.tree.root.map_or([0; BLOB_REF_BYTES], BlobRef::encode));
        out.extend(
            [&self.applied_lsn_table, &self.journal, &self.unknown_page_table]
                .map(|refs| (refs.len() as u32).to_le_bytes())
                .as_flattened(),
        );
        out.resize(BLOB_REFS_OFFSET, 0);
        out.extend(self.table_and_journal_blobs().flat_map(BlobRef::encode));
        out.resize(USAGE_ROOT_OFFSET, 0);
        out.extend(self.usage.iter().flat_map(UsageRoot::encode));
        out.resize(PAGE_BYTES, 0);
        let checksum = crc32c::crc32c(&out[4..]);
        out[..4].copy_from_slice(&checksum.to_le_bytes());
        out
    }

    /// Decodes a superblock. Returns `None` if it is damaged or does not belong to this store.
    pub fn decode<D: PageDevice>(bytes: &[u8], file: &BlobFile<D>) -> Option<Self> {
        if !is_valid_slot(bytes, MAGIC) || u64_at(bytes, 16) != file.store_id {
            return None;
        }
        let count = |at: usize| u32_at(bytes, at) as usize;
        let version = u32_at(bytes, 8);
        let mut unknown_page_table = Vec::new();
        let (root, applied_lsn_table, journal) = match version {
            1 => {
                let refs =
                    bytes[BLOB_REFS_OFFSET..].chunks(8).map(|bytes| file.decode_version_1_blob_ref(bytes));
                (
                    file.decode_version_1_blob_ref(&bytes[32..]),
                    refs.take(count(44)).collect::<Option<_>>()?,
                    Vec::new(),
                )
            }
            2 | VERSION => {
                let mut refs = bytes[BLOB_REFS_OFFSET..].chunks(BLOB_REF_BYTES).map(BlobRef::decode);
                let table = refs.by_ref().take(count(48)).collect::<Option<_>>()?;
                let journal = refs.by_ref().take(count(52)).collect::<Option<_>>()?;
                unknown_page_table = refs.take(count(56)).collect::<Option<_>>()?;
                (BlobRef::decode(&bytes[32..]), table, journal)
            }
            _ => return None,
        };
        let tree = Tree { root, height: u32_at(bytes, 12) };
        let is_sound = tree.height <= MAX_HEIGHT && root.is_some() == (tree.height > 0);
        let has_usage = version == VERSION && count(48) + count(52) + count(56) <= MAX_BLOB_REFS;
        is_sound.then_some(Self {
            sequence: u64_at(bytes, 24),
            tree,
            applied_lsn_table,
            journal,
            unknown_page_table,
            usage: UsageRoot::decode(&bytes[USAGE_ROOT_OFFSET..]).filter(|_| has_usage),
            is_written_once: version < VERSION,
        })
    }

    /// Returns the locations in the page file of the two tables, and of the journal of recent index entries.
    pub fn table_and_journal_blobs(&self) -> impl Iterator<Item = BlobRef> {
        self.applied_lsn_table.iter().chain(&self.journal).chain(&self.unknown_page_table).copied()
    }
}

/// Whether `bytes` is a complete 8 KiB superblock slot of a page store, with this magic number and a valid checksum.
pub(super) fn is_valid_slot(bytes: &[u8], magic: &[u8; 4]) -> bool {
    bytes.len() == PAGE_BYTES && bytes[4..8] == *magic && crc32c::crc32c(&bytes[4..]) == u32_at(bytes, 0)
}
