//! Prepares a page for a read response. Most pages are sent in their stored form, with the few later log records, and
//! the reader assembles them. The node then does not have to decompress them.

use std::rc::Rc;

use redoubt_io::Storage;
use redoubt_page::{Lsn, PAGE_BYTES, Page, PageId, PgId, RecordRef};
use redoubt_protocol::ReadPage;

use super::Shard;
use super::materialise::MaterialiseError;
use crate::page_work::PageJobPool;
use crate::pages::blob::Encoding;

impl<S: Storage> Shard<S> {
    /// Returns a page for a read response, in the format that [`redoubt_protocol::decode_served_page`] decodes.
    pub(super) async fn page_to_serve(
        &self,
        work: &PageJobPool,
        slot: usize,
        read: ReadPage,
    ) -> Result<Vec<u8>, MaterialiseError> {
        let (pg, page, upto) = (read.to.pg, read.page, read.read_point);
        if let Some(parts) = self.encode_stored_page_and_records(slot, pg, page, upto).await {
            self.update_counters(|counters| counters.pages_served_in_stored_form += 1);
            return Ok(parts);
        }
        Ok(checksummed_page_bytes(page, self.materialise_page(work, slot, pg, page, upto).await?))
    }

    /// Returns a page's stored image and later log records, so that the requester can build the page itself. Returns
    /// `None` if this node should build it instead. Any error also gives `None`; the caller meets and handles it again
    /// when it builds the page.
    async fn encode_stored_page_and_records(
        &self,
        slot: usize,
        pg: PgId,
        page: PageId,
        upto: Lsn,
    ) -> Option<Vec<u8>> {
        let (contained, store) = (self.applied_lsn(slot, pg), Rc::clone(&self.nodes[slot].store.borrow()));
        if self.reads.usable_cached_page(page, contained, upto).is_some() {
            return None;
        }
        let _reading = store.read_guard();
        let entry = store.entry(page).await.ok()??;
        entry.image.filter(|image| image.encoding == Encoding::Zstd)?;
        let mut lsn = entry.lsn().filter(|lsn| *lsn <= upto)?;
        let found = self.find_records(pg, page, lsn, upto).await.ok()?;
        if !found.is_empty() && self.should_materialise_for_read(page, found.len()) {
            return None;
        }
        let (mut later, mut is_linked) = (Vec::new(), true);
        let gather = |record: &RecordRef<'_>| {
            is_linked &= std::mem::replace(&mut lsn, record.header().lsn) == record.header().prev_page_lsn;
            later.extend_from_slice(record.bytes());
            Ok(())
        };
        let records = self.for_each_record(slot, pg, &found, gather).await.ok()?;
        drop(found);
        let stored_bytes: usize = entry.blobs().map(|blob| usize::from(blob.len)).sum();
        if !is_linked || stored_bytes + later.len() >= PAGE_BYTES {
            return None;
        }
        let parts = store.read_image_and_records(page, entry, &later, lsn).await?;
        // Check that no records were recycled during the read (README, rule 21).
        let is_complete = !self.nodes[slot].needs_rebuild.get()
            && !self.is_log_only(pg)
            && self.applied_lsn(slot, pg) == contained;
        is_complete.then(|| {
            self.on_records_served(page, records);
            parts
        })
    }
}

pub(super) fn checksummed_page_bytes(page: PageId, mut image: Page) -> Vec<u8> {
    image.set_checksum(page);
    (image.into_box() as Box<[u8]>).into_vec()
}
