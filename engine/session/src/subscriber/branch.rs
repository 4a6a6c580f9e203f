//! Subscriptions of a cluster that was restored, cloned or taken back. Their publishers have not gone back: a slot silently
//! leaves out what it has sent to the other branch, which in turn would miss what it sends to this one.

use super::worker::{Definition, change_row};
use crate::instance::Instance;
use crate::session::Session;
use redoubt_catalog::rows::PgSubscription;
use redoubt_commands::remote::Remote;
use redoubt_error::{PgError, PgResult, code};
use redoubt_sql::replication::{format_lsn, parse_lsn};

impl Instance {
    /// Holds all subscriptions until an operator lets them go on. Returns their names. No session may run.
    ///
    /// # Errors
    /// Those of reading and writing pages.
    pub fn branch_subscriptions(&self) -> PgResult<Vec<String>> {
        let rows = crate::login::read_shared(self, |catalog| catalog.scan::<PgSubscription>())?;
        let txns = self.shared.engine.txns();
        rows.iter().map(|row| txns.branch_origin(row.oid).map(|()| row.subname.to_string())).collect()
    }
}

/// Moves a held subscription to its slot's position, if ALTER SUBSCRIPTION ... SKIP has named that.
pub(super) fn resume(session: &mut Session, remote: &mut Remote, row: &PgSubscription) -> PgResult<()> {
    const SLOTS: &str = "SELECT slot_name, confirmed_flush_lsn FROM pg_catalog.pg_replication_slots WHERE confirmed_flush_lsn IS NOT NULL";
    let (slots, name) = (remote.query(SLOTS)?.texts::<2>()?, row.subslotname.as_deref().unwrap_or_default());
    let confirmed_lsn = slots.iter().find(|[slot, _]| slot == name).and_then(|[_, lsn]| parse_lsn(lsn));
    let confirmed_lsn = confirmed_lsn.ok_or_else(|| {
        PgError::new(code::UNDEFINED_OBJECT, format!("replication slot \"{name}\" does not exist"))
    })?;
    let applied_lsn = session.txns().origin_progress(row.oid)?;
    let next_lsn = confirmed_lsn.max(applied_lsn);
    if row.subskiplsn != next_lsn {
        let [applied, next] = [applied_lsn, next_lsn].map(format_lsn);
        let message =
            format!("subscription \"{}\" comes from another branch of the cluster's history", row.subname);
        return Err(PgError::new(code::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
            .detail(format!("It has the publisher's changes up to {applied}, and its slot goes on from {next}."))
            .hint(format!("Subscribe anew with another slot. If no other cluster uses this one, and no changes in between are needed, run ALTER SUBSCRIPTION ... SKIP (lsn = '{next}').")));
    }
    session.begin_work();
    if Definition::read(session, row.oid)?.is_some_and(|now| now.row == *row) {
        change_row(session, row.oid, |row| row.subskiplsn = 0)?;
        session.tx().txn().advance_origin(row.oid, next_lsn)?;
    }
    session.commit().map(drop)
}
