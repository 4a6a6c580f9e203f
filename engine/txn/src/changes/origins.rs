//! Replication origins, which record how far each subscription has applied its publisher's commits.

use redoubt_buffer::{BlockNo, Lsn};
use redoubt_error::PgResult;
use serde::{Deserialize, Serialize};

use super::state_store::StateRecord;
use crate::{Txn, TxnManager, Xid, XidState};

/// A subscription's replication progress, written before transaction `xid` commits. The progress is `after_lsn` if
/// `xid` has committed and `before_lsn` otherwise, so it changes atomically with the applied rows.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) struct OriginProgress {
    pub(super) subscription: u32,
    block: BlockNo,
    xid: Xid,
    before_lsn: u64,
    after_lsn: u64,
    /// Whether the subscription may have continued in another branch of this volume, such as the history that a restore
    /// discarded. If so, it may have advanced the publisher's replication slot there.
    #[serde(default)]
    is_branched: bool,
}

impl OriginProgress {
    pub(super) fn depends_on_commit(&self) -> bool {
        self.xid.is_valid()
    }
}

impl TxnManager {
    /// Returns the publisher's LSN up to which a subscription has applied changes, or 0 before its first commit.
    ///
    /// # Errors
    /// Returns any error from the volume.
    pub fn origin_progress(&self, subscription: u32) -> PgResult<u64> {
        let Some(origin) = self.inner.change_log.state.lock().origins.get(&subscription).copied() else {
            return Ok(0);
        };
        let has_committed =
            origin.xid.is_valid() && matches!(self.xid_state_blocking(origin.xid)?, XidState::Committed(_));
        Ok(if has_committed { origin.after_lsn } else { origin.before_lsn })
    }

    /// Records that a subscription may have continued in another branch of this volume, as after a restore or
    /// backtrack. The flag is cleared when the subscription's progress next advances.
    ///
    /// # Errors
    /// Returns any error from the volume.
    pub fn mark_origin_possibly_diverged(&self, subscription: u32) -> PgResult<()> {
        self.store_progress_durably(subscription, self.origin_progress(subscription)?, true)
    }

    /// Sets an origin's progress, whatever becomes of the current transaction. No transaction may be advancing it.
    ///
    /// # Errors
    /// Returns any error from the volume.
    pub fn set_origin_progress(&self, origin: u32, lsn: u64) -> PgResult<()> {
        self.store_progress_durably(origin, lsn, false)
    }

    fn store_progress_durably(&self, subscription: u32, lsn: u64, is_branched: bool) -> PgResult<()> {
        let written = self.store_origin(subscription, |block| OriginProgress {
            subscription,
            block,
            xid: Xid::INVALID,
            before_lsn: lsn,
            after_lsn: lsn,
            is_branched,
        })?;
        self.space().pool().wait_durable(written)
    }

    /// Whether a subscription may have gone on applying changes in another branch of this volume's history, such as the
    /// cluster it was restored from. Set by [`TxnManager::mark_origin_possibly_diverged`].
    pub fn is_origin_possibly_diverged(&self, subscription: u32) -> bool {
        self.inner.change_log.state.lock().origins.get(&subscription).is_some_and(|origin| origin.is_branched)
    }

    fn store_origin(
        &self,
        subscription: u32,
        origin: impl FnOnce(BlockNo) -> OriginProgress,
    ) -> PgResult<Lsn> {
        let mut state = self.inner.change_log.state.lock();
        let known = state.origins.get(&subscription).map(|origin| origin.block);
        let origin = origin(known.map_or_else(|| state.state_store.allocate_block(self.space()), Ok)?);
        let written = StateRecord::Origin(origin).write(self.space(), origin.block)?;
        state.origins.insert(subscription, origin);
        Ok(written)
    }

    /// Removes the replication progress of subscriptions that no longer exist.
    ///
    /// # Errors
    /// Returns any error from the volume.
    pub fn remove_stale_origins(&self, exists: impl Fn(u32) -> bool) -> PgResult<()> {
        let mut state = self.inner.change_log.state.lock();
        while let Some(origin) = state.origins.values().find(|origin| !exists(origin.subscription)).copied() {
            state.state_store.erase(self.space(), origin.block)?;
            state.origins.remove(&origin.subscription);
        }
        Ok(())
    }
}

impl Txn {
    /// Advances a subscription's replication progress to `after_lsn`, provided that this transaction commits. Only one
    /// transaction at a time may do this.
    ///
    /// # Errors
    /// Returns any error from the volume.
    pub fn advance_replication_origin(&self, subscription: u32, after_lsn: u64) -> PgResult<()> {
        let (txns, xid) = (self.manager(), self.xid()?);
        let before_lsn = txns.origin_progress(subscription)?;
        let origin =
            |block| OriginProgress { subscription, block, xid, before_lsn, after_lsn, is_branched: false };
        txns.store_origin(subscription, origin).map(drop)
    }
}
