//! Transfer of pages between stores. Images and deltas are sent in their stored form, and are decompressed only so that
//! the receiver can verify them.

use futures_util::future::join;
use redoubt_io::{MAX_BULK_READ_BYTES, PageDevice};
use redoubt_page::{Lsn, PAGE_BYTES, Page, PageId};
use redoubt_protocol::{PageParts, StoredBlob, StoredPage};

use super::blob::{Blob, BlobRef, Encoding};
use super::entry::PageEntry;
use super::error::StoreError;
use super::staging::PageUpdate;
use super::store::{PageStore, assemble_page};

impl<D: PageDevice> PageStore<D> {
    /// Reads, in their stored form and in the given order, those of `pages` whose LSN is above `above`. Uses the
    /// device's bulk read path, so that commits do not wait behind the reads.
    ///
    /// # Errors
    /// As [`PageStore::read`], for the first page that fails.
    pub async fn read_stored_pages(
        &self,
        pages: &[PageId],
        above: Lsn,
    ) -> Result<Vec<StoredPage>, StoreError> {
        let _reading = self.read_guard();
        let mut entries = Vec::with_capacity(pages.len());
        for page in pages {
            let is_newer = |entry: &PageEntry| entry.lsn().is_none_or(|lsn| lsn > above);
            entries.extend(self.entry(*page).await?.filter(is_newer).map(|entry| (*page, entry)));
        }
        let mut stored = Vec::with_capacity(entries.len());
        for entries in entries.chunks(MAX_BULK_READ_BYTES / (2 * PAGE_BYTES)) {
            let blobs: Vec<BlobRef> = entries.iter().flat_map(|(_, entry)| entry.blobs()).collect();
            let mut blobs = self.file.read_many(&blobs).await?.into_iter();
            for &(page, entry) in entries {
                let mut part = |at: Option<BlobRef>| {
                    at.map(|_| blobs.next().flatten().ok_or(StoreError::Corrupt(page))).transpose()
                };
                let (image, delta) = (part(entry.image)?, part(entry.delta)?);
                stored.push(match entry.lsn() {
                    Some(lsn) => StoredPage {
                        page,
                        lsn,
                        image: image.map(to_wire_blob),
                        delta: delta.map(to_wire_blob),
                    },
                    None => to_stored_page(assemble_page(page, entry, image, delta)?),
                });
            }
        }
        stored.retain(|page| page.lsn > above);
        Ok(stored)
    }

    /// Returns a page as [`PageParts`] for the requester to assemble: its stored image, the log records stored with it,
    /// and the records in `later`, up to `lsn`. Returns `None` if stored data is damaged or the whole page would be no
    /// larger. The caller must have held a `StoreReadGuard` since before it looked up `entry`.
    pub(crate) async fn read_image_and_records(
        &self,
        page: PageId,
        entry: PageEntry,
        later: &[u8],
        lsn: Lsn,
    ) -> Option<Vec<u8>> {
        let (image, delta) = join(self.read_blob(page, entry.image), self.read_blob(page, entry.delta)).await;
        let (image, delta) = (image.ok()??, delta.ok()?);
        let delta_if = |is_compressed: bool| match &delta {
            Some(delta) if (delta.encoding == Encoding::Zstd) == is_compressed => &delta.bytes[..],
            _ => &[],
        };
        let records = &[delta_if(false), later].concat();
        PageParts { lsn, image: &image.bytes, compressed_records: delta_if(true), records }.encode()
    }
}

/// Converts a page to the compressed form in which a page store keeps it.
pub fn to_stored_page(mut page: Page) -> StoredPage {
    page.set_checksum(page.page_id());
    let PageUpdate { page, lsn, image, .. } = PageUpdate::from_full_image(&page);
    StoredPage { page, lsn, image: image.map(to_wire_blob), delta: None }
}

/// Applies a stored page's delta to its image, and returns the result sealed (checksummed for storage). Returns `None`
/// if the page is damaged.
pub fn to_checksummed_page(stored: &StoredPage) -> Option<Page> {
    let mut page = assemble_and_verify(stored)?;
    page.set_checksum(stored.page);
    Some(page)
}

impl PageUpdate {
    /// Creates an update that replaces a page with a peer's copy. Returns `None` if that copy is damaged.
    pub(crate) fn from_peer(stored: &StoredPage) -> Option<Self> {
        if stored.is_unknown() {
            return Some(Self::unknown(stored.page));
        }
        assemble_and_verify(stored)?;
        let [image, delta] = from_wire_blobs(stored);
        Some(Self { image, delta, ..Self::discard(stored.page, stored.lsn) })
    }
}

fn assemble_and_verify(stored: &StoredPage) -> Option<Page> {
    match from_wire_blobs(stored) {
        [None, Some(_)] => None,
        [image, delta] => assemble_page(stored.page, PageEntry::from_lsn(stored.lsn), image, delta).ok(),
    }
}

fn to_wire_blob(blob: Blob) -> StoredBlob {
    StoredBlob { bytes: blob.bytes.into(), is_compressed: blob.encoding == Encoding::Zstd }
}

fn from_wire_blobs(stored: &StoredPage) -> [Option<Blob>; 2] {
    [&stored.image, &stored.delta].map(|blob| {
        let StoredBlob { bytes, is_compressed } = blob.as_ref()?;
        Some(Blob {
            bytes: bytes.to_vec(),
            encoding: if *is_compressed { Encoding::Zstd } else { Encoding::Plain },
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use redoubt_page::compression::decompress_page;
    use redoubt_page::{
        Op, OpsBuf, PageKind, PgId, RecordFlags, RecordHeader, apply_op, encode_record, set_lsn_after_record,
    };
    use redoubt_protocol::decode_served_page;

    /// Checks the `PageParts` encoding of a page that has an uncompressed delta.
    fn check_parts(stored: &StoredPage) {
        let [image, records] =
            [&stored.image, &stored.delta].map(|blob| &blob.as_ref().expect("stored").bytes[..]);
        let parts = PageParts { lsn: stored.lsn, image, compressed_records: &[], records };
        let read = |bytes: &[u8]| decode_served_page(Some(stored.page), bytes, decompress_page);
        let good = parts.encode().expect("short");
        assert!(read(&good).is_some_and(|page| Some(page) == assemble_and_verify(stored)));
        assert!(decode_served_page(Some(PageId::MAX), &good, decompress_page).is_none());
        for at in 0..good.len() {
            let mut flipped = good.clone();
            flipped[at] ^= 1;
            assert!(read(&flipped).is_none() && read(&good[..at]).is_none(), "byte {at}");
        }
        let too_long = &zstd::bulk::compress(&[0; PAGE_BYTES + 1], 1).expect("compressed");
        for bad in [
            PageParts { records: &[], ..parts },
            PageParts { records: image, ..parts },
            PageParts { image: too_long, ..parts },
            PageParts { compressed_records: too_long, ..parts },
        ] {
            assert!(read(&bad.encode().expect("short")).is_none(), "{bad:?}");
        }
        let filling = vec![0; PAGE_BYTES - good.len() + records.len()];
        assert!(
            PageParts { records: &filling, ..parts }.encode().is_none(),
            "it would pass for a sealed page"
        );
    }

    #[test]
    fn a_delta_is_applied_in_every_page_representation() {
        let (id, before, lsn) = (PageId::new(4), Lsn::new(8), Lsn::new(9));
        let mut page = Page::never_written(id);
        apply_op(&mut page, &Op::Initialise { kind: PageKind::new(7), special: &[] }).expect("a new page");
        set_lsn_after_record(&mut page, before);
        let (mut ops, mut record) = (OpsBuf::new(), Vec::new());
        ops.push(&Op::InsertItem { slot: 0, bytes: b"row", shifts_slots: true });
        let header = RecordHeader {
            lsn,
            page_id: id,
            pg: PgId::new(0),
            prev_pg_lsn: before,
            prev_page_lsn: before,
            prev_volume_lsn: before,
            flags: RecordFlags::CPL,
        };
        encode_record(&header, ops.as_bytes(), &mut record);
        let stored =
            StoredPage { lsn, delta: Some(to_wire_blob(Blob::plain(record))), ..to_stored_page(page) };
        check_parts(&stored);
        let update = PageUpdate::from_peer(&stored).expect("sound");
        let taken = assemble_page(id, PageEntry::from_lsn(update.lsn), update.image, update.delta)
            .expect("it reads back");
        for page in [taken, to_checksummed_page(&stored).expect("sound")] {
            assert_eq!((page.lsn(), page.item(0)), (lsn, Some(&b"row"[..])));
        }
    }
}
