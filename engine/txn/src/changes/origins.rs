//! How far each subscription has applied its publisher's commits.

use redoubt_buffer::{BlockNo, Lsn};
use redoubt_error::PgResult;
use serde::{Deserialize, Serialize};

use super::register::Record;
use crate::{Txn, TxnManager, Xid, XidState};

/// Written before `xid` commits. Its commit bits choose between the two positions, so rows and position change as one.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) struct Origin {
    pub(super) subscription: u32,
    block: BlockNo,
    xid: Xid,
    before_lsn: u64,
    after_lsn: u64,
    /// The publisher's slot may have served another branch of this volume since.
    #[serde(default)]
    is_branched: bool,
}

impl Origin {
    pub(super) fn awaits_commit(&self) -> bool {
        self.xid.is_valid()
    }
}

impl TxnManager {
    /// The publisher's position up to which a subscription has applied; 0 before its first commit.
    ///
    /// # Errors
    /// What the volume says.
    pub fn origin_progress(&self, subscription: u32) -> PgResult<u64> {
        let Some(origin) = self.inner.changes.state.lock().origins.get(&subscription).copied() else {
            return Ok(0);
        };
        let has_committed =
            origin.xid.is_valid() && matches!(self.state_blocking(origin.xid)?, XidState::Committed(_));
        Ok(if has_committed { origin.after_lsn } else { origin.before_lsn })
    }

    /// Notes that a subscription may have gone on in another branch, until its position is next moved.
    ///
    /// # Errors
    /// What the volume says.
    pub fn branch_origin(&self, subscription: u32) -> PgResult<()> {
        let lsn = self.origin_progress(subscription)?;
        let written = self.store_origin(subscription, |block| Origin {
            subscription,
            block,
            xid: Xid::INVALID,
            before_lsn: lsn,
            after_lsn: lsn,
            is_branched: true,
        })?;
        self.space().pool().wait_durable(written)
    }

    /// See [`TxnManager::branch_origin`].
    pub fn is_origin_branched(&self, subscription: u32) -> bool {
        self.inner.changes.state.lock().origins.get(&subscription).is_some_and(|origin| origin.is_branched)
    }

    fn store_origin(&self, subscription: u32, origin: impl FnOnce(BlockNo) -> Origin) -> PgResult<Lsn> {
        let mut state = self.inner.changes.state.lock();
        let known = state.origins.get(&subscription).map(|origin| origin.block);
        let origin = origin(known.map_or_else(|| state.register.allocate(self.space()), Ok)?);
        let written = Record::Origin(origin).write(self.space(), origin.block)?;
        state.origins.insert(subscription, origin);
        Ok(written)
    }

    /// Forgets the subscriptions that do not exist any more.
    ///
    /// # Errors
    /// What the volume says.
    pub fn retain_origins(&self, exists: impl Fn(u32) -> bool) -> PgResult<()> {
        let mut state = self.inner.changes.state.lock();
        while let Some(origin) = state.origins.values().find(|origin| !exists(origin.subscription)).copied() {
            state.register.erase(self.space(), origin.block)?;
            state.origins.remove(&origin.subscription);
        }
        Ok(())
    }
}

impl Txn {
    /// Moves a subscription's position if this transaction commits. One transaction at a time does that.
    ///
    /// # Errors
    /// What the volume says.
    pub fn advance_origin(&self, subscription: u32, after_lsn: u64) -> PgResult<()> {
        let (txns, xid) = (self.manager(), self.xid()?);
        let before_lsn = txns.origin_progress(subscription)?;
        let origin = |block| Origin { subscription, block, xid, before_lsn, after_lsn, is_branched: false };
        txns.store_origin(subscription, origin).map(drop)
    }
}
