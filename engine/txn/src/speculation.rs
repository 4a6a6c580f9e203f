//! Speculative insertions (INSERT ... ON CONFLICT), which may be aborted individually. A transaction that encounters
//! such a row waits only for that decision, not for the whole transaction (PostgreSQL's `SpeculativeInsertionWait` in
//! lmgr.c).

use redoubt_error::PgResult;

use crate::locks::{LockMode, LockOutcome, LockTag, LockWait};
use crate::transaction::Txn;
use crate::xid::Xid;

/// A guard for an in-progress speculative insertion. Drop it once the insertion is confirmed or aborted.
pub struct SpeculativeInsertion<'a> {
    txn: &'a Txn,
    tag: LockTag,
    /// Whether this guard acquired the lock. A nested insertion shares the outer one's lock.
    owns_lock: bool,
}

impl Drop for SpeculativeInsertion<'_> {
    fn drop(&mut self) {
        if self.owns_lock {
            self.txn.manager().locks().release_before_txn_end(
                self.txn.backend(),
                self.tag,
                LockMode::Exclusive,
            );
        }
    }
}

impl Txn {
    /// Starts a speculative insertion, which other transactions can wait for. Drop the guard once the insertion is
    /// confirmed or aborted.
    ///
    /// # Errors
    /// Same as [`Txn::lock`].
    pub fn begin_speculative_insertion(&self) -> PgResult<SpeculativeInsertion<'_>> {
        let tag = LockTag::Speculation(self.xid_for_temporary_work()?);
        let outcome = self.lock(tag, LockMode::Exclusive, LockWait::Block)?;
        Ok(SpeculativeInsertion { txn: self, tag, owns_lock: outcome == LockOutcome::Acquired })
    }

    /// Waits for the outcome of a row that `xid` has inserted: for the end of its speculative insertion if one is in
    /// progress, otherwise for the end of the transaction.
    ///
    /// # Errors
    /// Same as [`Txn::wait_for_xid`].
    pub fn wait_for_insertion(&self, xid: Xid) -> PgResult<()> {
        let tag = LockTag::Speculation(xid);
        let free = self.lock(tag, LockMode::Share, LockWait::NoWait)? != LockOutcome::NotAvailable;
        if !free {
            self.lock(tag, LockMode::Share, LockWait::Block)?;
        }
        self.manager().locks().release_before_txn_end(self.backend(), tag, LockMode::Share);
        if free { self.wait_for_xid(xid) } else { Ok(()) }
    }
}
