//! The file cache's index on disk. Numbers are little-endian. With encryption, the whole file is encrypted with the
//! master key.
//!
//! ```text
//! "RdCache2", the key that encrypts the cached pages, then as u64: the saver's token, volume epoch, LSN,
//! each page's slot, ID and LSN, optionally the lineage ID; CRC-32C
//! ```

use redoubt_buffer::{CacheSlot, CachedPage};
use redoubt_crypto::{KEY_BYTES, MasterKeys};
use redoubt_page::{Lsn, PageId};
use std::path::Path;
use std::{fs, io};

const MAGIC: &[u8] = b"RdCache2";
const INDEX_FILE: &str = "index";

pub(super) struct SavedIndex {
    pub(super) encryption_key: [u8; KEY_BYTES],
    /// A random number that identifies the process that saved the index. It is part of the cache files' names, and a
    /// writer also stores it in the cluster's metadata.
    pub(super) saving_process_token: u64,
    /// The volume epoch of the writer that saved the index, or zero for a reader.
    pub(super) epoch: u64,
    /// The ID of the log history that the cached pages belong to. See [`super::WriterCacheInfoSource::lineage_id`].
    pub(super) lineage_id: Option<u64>,
    /// The LSN as of which the cache is current: every cached page includes all its records up to this LSN.
    pub(super) lsn: Lsn,
    pub(super) pages: Vec<CachedPage>,
}

impl SavedIndex {
    pub(super) fn last_lsn(&self) -> Lsn {
        self.pages.iter().map(|page| page.lsn).fold(self.lsn, Lsn::max)
    }

    /// Reads the index. Returns `None` if it is missing, damaged, or encrypted with another key.
    pub(super) fn read(folder: &Path) -> Option<Self> {
        let mut bytes = fs::read(folder.join(INDEX_FILE)).ok()?;
        if redoubt_crypto::is_encryption_enabled() {
            bytes = MasterKeys::get().ok()?.decrypt(MAGIC, &bytes).ok()?;
        }
        let (body, _) =
            bytes.split_last_chunk().filter(|(body, sum)| crc32c::crc32c(body).to_le_bytes() == **sum)?;
        let (key, rest) = body.strip_prefix(MAGIC)?.split_first_chunk()?;
        let (triples, last) = rest.as_chunks::<8>().0.as_chunks::<3>();
        let mut triples = triples.iter().map(|triple| triple.map(u64::from_le_bytes));
        let [saver_token, epoch, lsn] = triples.next()?;
        let page = |[slot, id, lsn]: [u64; 3]| {
            Some(CachedPage {
                slot: CacheSlot::from_bits(slot)?,
                id: PageId::try_new(id)?,
                lsn: Lsn::new(lsn),
            })
        };
        Some(Self {
            encryption_key: *key,
            saving_process_token: saver_token,
            epoch,
            lineage_id: last.first().copied().map(u64::from_le_bytes),
            lsn: Lsn::new(lsn),
            pages: triples.map(page).collect::<Option<_>>()?,
        })
    }

    /// Writes the index without flushing it: an older index is equally valid, and a torn one is ignored.
    pub(super) fn write(&self, folder: &Path) -> io::Result<()> {
        let pages = self.pages.iter().flat_map(|page| [page.slot.to_bits(), page.id.get(), page.lsn.get()]);
        let mut bytes = [MAGIC, &self.encryption_key].concat();
        bytes.extend(
            [self.saving_process_token, self.epoch, self.lsn.get()]
                .into_iter()
                .chain(pages)
                .chain(self.lineage_id)
                .flat_map(u64::to_le_bytes),
        );
        bytes.extend(crc32c::crc32c(&bytes).to_le_bytes());
        if redoubt_crypto::is_encryption_enabled() {
            bytes = MasterKeys::get().map_err(io::Error::other)?.encrypt(MAGIC, &bytes);
        }
        let unfinished = folder.join(INDEX_FILE).with_extension("tmp");
        fs::write(&unfinished, bytes)?;
        fs::rename(unfinished, folder.join(INDEX_FILE))
    }
}
