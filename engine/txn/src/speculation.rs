//! Rows that are inserted and perhaps taken back (INSERT ... ON CONFLICT). Whoever meets one waits until that is decided,
//! not for the whole transaction (PostgreSQL's `SpeculativeInsertionWait` in lmgr.c).

use redoubt_error::PgResult;

use crate::locks::{LockMode, LockOutcome, LockTag, LockWait};
use crate::transaction::Txn;
use crate::xid::Xid;

/// An insertion that is not decided; it is when this is dropped.
pub struct Speculation<'a> {
    txn: &'a Txn,
    tag: LockTag,
    /// One inside another has the outer one's lock.
    is_acquired: bool,
}

impl Drop for Speculation<'_> {
    fn drop(&mut self) {
        if self.is_acquired {
            self.txn.manager().locks().release_early(self.txn.backend(), self.tag, LockMode::Exclusive);
        }
    }
}

impl Txn {
    /// Tells others that this transaction inserts a row that it may take back; to be released when that is decided.
    ///
    /// # Errors
    /// As [`Txn::lock`].
    pub fn speculate(&self) -> PgResult<Speculation<'_>> {
        let tag = LockTag::Speculation(self.xid_for_temporary_work()?);
        let outcome = self.lock(tag, LockMode::Exclusive, LockWait::Block)?;
        Ok(Speculation { txn: self, tag, is_acquired: outcome == LockOutcome::Acquired })
    }

    /// Waits until it is decided whether a row stays that `xid` has inserted: until the row is taken back or, once it is
    /// in for good, until the transaction has ended.
    ///
    /// # Errors
    /// As [`Txn::wait_for`].
    pub fn wait_for_insertion(&self, xid: Xid) -> PgResult<()> {
        let tag = LockTag::Speculation(xid);
        let free = self.lock(tag, LockMode::Share, LockWait::NoWait)? != LockOutcome::NotAvailable;
        if !free {
            self.lock(tag, LockMode::Share, LockWait::Block)?;
        }
        self.manager().locks().release_early(self.backend(), tag, LockMode::Share);
        if free { self.wait_for(xid) } else { Ok(()) }
    }
}
