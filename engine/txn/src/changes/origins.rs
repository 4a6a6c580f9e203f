//! How far each subscription has applied its publisher's commits.

use redoubt_buffer::BlockNo;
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
        let has_committed = matches!(self.state_blocking(origin.xid)?, XidState::Committed(_));
        Ok(if has_committed { origin.after_lsn } else { origin.before_lsn })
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
        let mut state = txns.inner.changes.state.lock();
        let known = state.origins.get(&subscription).map(|origin| origin.block);
        let block = known.map_or_else(|| state.register.allocate(txns.space()), Ok)?;
        let origin = Origin { subscription, block, xid, before_lsn, after_lsn };
        Record::Origin(origin).write(txns.space(), block)?;
        state.origins.insert(subscription, origin);
        Ok(())
    }
}
