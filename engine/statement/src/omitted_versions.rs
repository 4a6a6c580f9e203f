//! Keeps old snapshots from reading a table whose online rewrite has left out row versions that they see.
//!
//! ALTER TABLE CONCURRENTLY cannot copy a deleted or updated version that does not convert. It then puts into
//! `pg_class.relrewrite` the low half of the ID of the last transaction that ended such a version. A snapshot that sees
//! that commit sees all earlier ones, and so misses nothing.

use crate::scope::StatementScope;
use redoubt_catalog::ddl::Ddl;
use redoubt_catalog::rows::PgClass;
use redoubt_catalog::{Relation, index_oids};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::Oid;
use redoubt_txn::{Xid, XidState, XidVisibility};

impl StatementScope<'_> {
    /// Records that a table's new storage lacks a row version that the committed transaction `xid` has ended.
    ///
    /// # Errors
    /// Fails if the catalogs cannot be changed.
    pub fn record_omitted_version(&self, table: Oid, xid: Xid) -> PgResult<()> {
        let earlier = self.last_omitted_xid(&*self.relation(table)?);
        let xid = self.later_commit(earlier, xid)?;
        // Zero means no transaction. This one commits later than any other.
        let xid = if xid.low_32_bits() == 0 { self.tx.txn().xid()? } else { xid };
        Ddl::new(self.store(), &self.search_path)
            .change_relation(table, |row| row.relrewrite = xid.low_32_bits())
    }

    /// Returns whichever of two transactions has committed later.
    ///
    /// # Errors
    /// Fails if a status page cannot be read.
    pub fn later_commit(&self, known: Option<Xid>, committed: Xid) -> PgResult<Xid> {
        let Some(known) = known else { return Ok(committed) };
        let txns = self.engine().txns();
        Ok(match (txns.xid_state_blocking(known)?, txns.xid_state_blocking(committed)?) {
            (XidState::Committed(first), XidState::Committed(second)) if first > second => known,
            _ => committed,
        })
    }

    /// Checks that the table's storage has every row version that the scope's snapshot sees.
    ///
    /// # Errors
    /// `40001` if it may not.
    #[inline]
    pub(crate) fn check_no_omitted_versions(&self, table: &Relation) -> PgResult<()> {
        match self.last_omitted_xid(table) {
            Some(xid) if xid >= self.snapshot.xmin() => self.check_sees_commit(table, xid),
            _ => Ok(()),
        }
    }

    #[cold]
    fn check_sees_commit(&self, table: &Relation, xid: Xid) -> PgResult<()> {
        let is_seen = loop {
            match self.snapshot.xid_visibility(xid) {
                Ok(visibility) => break visibility == XidVisibility::Committed,
                Err(missing) => self.engine().txns().load_status_page(missing)?,
            }
        };
        // Four billion transactions later, the mark seems to name a recent one. But then every snapshot sees the mark.
        let then: Vec<PgClass> = self.look_up_with_row_snapshot(index_oids::CLASS_OID, table.oid)?;
        if is_seen || then.iter().any(|row| row.relrewrite == table.class.relrewrite) {
            return Ok(());
        }
        let message = format!("could not serialize access due to a concurrent rewrite of \"{}\"", table.name);
        Err(PgError::new(code::T_R_SERIALIZATION_FAILURE, message)
            .detail("This transaction's snapshot sees a row that could not be converted to the table's new definition.")
            .hint("The transaction might succeed if retried."))
    }

    fn last_omitted_xid(&self, table: &Relation) -> Option<Xid> {
        let low_half = Some(table.class.relrewrite).filter(|low_half| *low_half != 0)?;
        let next = self.engine().txns().next_xid();
        next.get().checked_sub(next.low_32_bits().wrapping_sub(low_half).into()).map(Xid::new)
    }
}
