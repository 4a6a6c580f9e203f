//! Subscriptions of a cluster that was restored, cloned or backtracked. The cluster's history now has two branches, but
//! the publishers have not been rewound. A publisher's slot sends each change only once, so each branch would silently
//! miss the changes sent to the other.

use super::worker::{SubscriptionDefinition, update_subscription_row};
use crate::instance::Instance;
use crate::session::Session;
use redoubt_catalog::rows::PgSubscription;
use redoubt_commands::remote::{RemoteConnection, protocol_violation_error};
use redoubt_error::{PgError, PgResult, code};
use redoubt_sql::replication::{format_lsn, parse_lsn};

impl Instance {
    /// Suspends all subscriptions until an operator resumes them. No worker may be running.
    ///
    /// # Errors
    /// Fails if a page cannot be read or written.
    pub fn suspend_subscriptions(&self) -> PgResult<()> {
        let rows = crate::login::read_shared_catalogs(self, |catalog| catalog.scan::<PgSubscription>())?;
        rows.iter().try_for_each(|row| self.shared.engine.txns().mark_origin_possibly_diverged(row.oid))
    }

    /// Returns the names of the subscriptions of all databases.
    ///
    /// # Errors
    /// Fails if a page cannot be read.
    pub fn subscription_names(&self) -> PgResult<Vec<String>> {
        let rows = crate::login::read_shared_catalogs(self, |catalog| catalog.scan::<PgSubscription>())?;
        Ok(rows.iter().map(|row| row.subname.to_string()).collect())
    }
}

/// Returns the end LSN of the publisher's log.
pub(super) fn publisher_lsn(remote: &mut RemoteConnection) -> PgResult<u64> {
    let rows = remote.query("IDENTIFY_SYSTEM")?.into_text_rows::<4>()?;
    rows.first().and_then(|[_, _, lsn, _]| parse_lsn(lsn)).ok_or_else(protocol_violation_error)
}

/// Suspends a subscription whose position is beyond the end of its publisher's log. Otherwise a PostgreSQL publisher
/// would silently skip all new commits up to that position.
pub(super) fn suspend_if_ahead_of_publisher(
    session: &Session,
    row: &PgSubscription,
    publisher_lsn: u64,
) -> PgResult<()> {
    let applied_lsn = session.txns().origin_progress(row.oid)?;
    if applied_lsn <= publisher_lsn {
        return Ok(());
    }
    session.txns().mark_origin_possibly_diverged(row.oid)?;
    let [applied, end] = [applied_lsn, publisher_lsn].map(format_lsn);
    let message =
        format!("the publisher of subscription \"{}\" is on another branch of its history", row.subname);
    Err(PgError::new(code::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
        .detail(format!("The subscription is at {applied}, and the publisher's log ends at {end}."))
        .hint("Drop the subscription, and copy the tables again."))
}

/// Resumes a suspended subscription from its slot's position on the publisher, if the user has confirmed that position
/// with ALTER SUBSCRIPTION ... SKIP.
pub(super) fn resume_subscription(
    session: &mut Session,
    remote: &mut RemoteConnection,
    row: &PgSubscription,
) -> PgResult<()> {
    const SLOT_POSITIONS_SQL: &str = "SELECT slot_name, confirmed_flush_lsn FROM pg_catalog.pg_replication_slots WHERE confirmed_flush_lsn IS NOT NULL";
    let (slots, name) = (
        remote.query(SLOT_POSITIONS_SQL)?.into_text_rows::<2>()?,
        row.subslotname.as_deref().unwrap_or_default(),
    );
    let confirmed_lsn = slots.iter().find(|[slot, _]| slot == name).and_then(|[_, lsn]| parse_lsn(lsn));
    let confirmed_lsn = confirmed_lsn.ok_or_else(|| {
        PgError::new(code::UNDEFINED_OBJECT, format!("replication slot \"{name}\" does not exist"))
    })?;
    let applied_lsn = session.txns().origin_progress(row.oid)?;
    let next_lsn = confirmed_lsn.max(applied_lsn);
    if row.subskiplsn != next_lsn {
        let [applied, confirmed, next] = [applied_lsn, confirmed_lsn, next_lsn].map(format_lsn);
        let message = format!(
            "subscription \"{}\" and its slot may be on different branches of a history",
            row.subname
        );
        return Err(PgError::new(code::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
            .detail(format!("It has the publisher's changes up to {applied}, and its slot is at {confirmed}."))
            .hint(format!("Create a new subscription with another slot. If no other cluster uses this one, and no changes in between are needed, run ALTER SUBSCRIPTION ... SKIP (lsn = '{next}').")));
    }
    session.reset_for_next_request();
    if SubscriptionDefinition::read(session, row.oid)?.is_some_and(|now| now.row == *row) {
        update_subscription_row(session, row.oid, |row| row.subskiplsn = 0)?;
        // Commit the cleared skip LSN first. If a crash left it set, it would skip a transaction that begins exactly
        // there.
        session.commit()?;
        session.tx().ensure_transaction()?;
        session.tx().txn().advance_replication_origin(row.oid, next_lsn)?;
    }
    session.commit().map(drop)
}
