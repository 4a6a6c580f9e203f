//! During a bulk load, writes images of newly filled pages while their records are still in memory. Coalescing then
//! need not read those records back from the log. Any pages that this misses are coalesced normally.

use std::collections::BTreeMap;

use redoubt_io::Storage;

use super::Shard;
use super::pacing::PageImageWritePriority;
use super::page_updates::PageImageLsnTarget;
use crate::error::ShardError;
use crate::log::tail_cache::BulkLoadedPage;

impl<S: Storage> Shard<S> {
    /// Whether a bulk load has filled pages whose images can be written now. An image can be written once coalescing of
    /// its records is allowed.
    pub(super) fn has_bulk_loaded_pages_to_store(&self) -> bool {
        let Some(last) = self.log.last_bulk_loaded_page().filter(|_| !self.disk_space.is_low()) else {
            return false;
        };
        let is_ready = self.current_max_image_lsn(last.pg).is_none_or(|limit| last.lsn <= limit);
        // Request a position update, because a protection group that the load has moved past gets no further batch that
        // would carry one.
        if !is_ready && self.coalesce_state.vdl_requested_at_lsn.replace(last.lsn) != last.lsn {
            self.handle.request_vdl_and_read_floor(last.lsn);
        }
        is_ready
    }

    pub(super) async fn store_bulk_loaded_pages(&self) -> Result<(), ShardError> {
        if !self.has_bulk_loaded_pages_to_store() || self.is_closed.get() {
            return Ok(());
        }
        let mut limits = BTreeMap::new();
        let with_limit = |BulkLoadedPage { pg, page, lsn }| {
            let max_lsn = (*limits.entry(pg).or_insert_with(|| self.current_max_image_lsn(pg)))?;
            (lsn <= max_lsn).then_some((page, PageImageLsnTarget { pg, min_lsn: lsn, max_lsn }))
        };
        let pages = self.log.take_bulk_loaded_pages().into_iter().filter_map(with_limit).collect();
        self.update_pages(pages, BTreeMap::new(), usize::MAX, PageImageWritePriority::Low).await?;
        self.background_loop_wakeup.set();
        Ok(())
    }
}
