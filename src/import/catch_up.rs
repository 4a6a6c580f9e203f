//! Waits for the subscription to catch up, and recovers it when it is stuck.

use super::Import;
use super::connection::parse_number;
use super::replication::POLL_INTERVAL;
use super::schema::Schema;
use super::tables::{self, Table};
use crate::error::{Context, Result};
use crate::progress;
use redoubt_functions::quote_literal;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

/// The number of apply errors without progress after which the subscription counts as stuck. It also counts as stuck
/// after [`MAX_DISCONNECTED_TIME`] without a connection.
const MAX_APPLY_ERRORS: u64 = 4;
const MAX_DISCONNECTED_TIME: Duration = Duration::from_secs(120);

/// Why the subscription is making no progress.
#[derive(Debug, thiserror::Error)]
pub(super) enum StuckReason {
    /// Changes to one table cannot be applied. `oid` is the table's OID on the publisher.
    #[error("the subscription is stuck at table {name}: {error}")]
    Table { oid: u32, name: String, error: String },
    #[error("the subscription is stuck: {0}")]
    Stream(String),
    #[error("the subscription is stuck without a connection: {0}")]
    Disconnected(String),
    #[error("the subscription's slot is lost")]
    SlotLost,
}

impl StuckReason {
    pub(super) fn message_with_advice(&self) -> String {
        let advice = match self {
            StuckReason::Table { .. } => "fix that on the target, or copy the table again with --recopy",
            StuckReason::Stream(_) | StuckReason::SlotLost => "--recopy copies all tables again",
            StuckReason::Disconnected(_) => "see --subscription-connection",
        };
        format!("{self}; {advice}")
    }
}

impl Import<'_> {
    /// Enables the subscription, and waits until it has applied everything that the source has committed so far. With
    /// `--recopy`, a table on which it is stuck is copied again. If that does not help, all tables are copied again
    /// with a new slot.
    pub(super) fn catch_up(&mut self, schema: &Schema, tables: &[Table]) -> Result<()> {
        let (mut copied, mut may_copy) = (BTreeSet::new(), self.options.recopy);
        loop {
            self.set_subscription_enabled(true)?;
            let Some(stuck) = self.wait_for_subscription()? else { return Ok(()) };
            if !may_copy || matches!(stuck, StuckReason::Disconnected(_)) {
                return Err(stuck.message_with_advice().into());
            }
            tracing::warn!("{stuck}");
            let table = tables
                .iter()
                .find(|table| matches!(stuck, StuckReason::Table { oid, .. } if oid == table.oid));
            if let Some(table) = table.filter(|table| copied.insert(table.oid)) {
                self.copy_tables(&[table])?;
            } else {
                self.unsubscribe()?;
                let tables = tables::list_tables_to_import(&mut self.source, schema)?;
                self.subscribe(&tables)?;
                self.copy_pending_tables(&tables)?;
                may_copy = false;
            }
        }
    }

    /// Waits until the subscription has applied everything that the source has committed so far. Returns the reason if
    /// it gets stuck instead.
    pub(super) fn wait_for_subscription(&mut self) -> Result<Option<StuckReason>> {
        tracing::info!("catching up");
        // The commit of this message also flushes earlier asynchronous commits.
        let [goal] = self.source.query_row("SELECT pg_logical_emit_message(true, 'redoubt_import', '')")?;
        progress::with_progress("catching up", |report| self.wait_for_lsn(&goal, report))
            .context("could not catch up")
    }

    fn wait_for_lsn(&mut self, goal: &str, report: &mut dyn FnMut(u64, u64)) -> Result<Option<StuckReason>> {
        let (slot, goal) = (self.journal.slot_name(), quote_literal(goal));
        let position = format!(
            "SELECT greatest({goal}::pg_lsn - confirmed_flush_lsn, 0), active_pid FROM pg_replication_slots
             WHERE slot_name = '{slot}' AND wal_status <> 'lost' AND confirmed_flush_lsn IS NOT NULL"
        );
        let failures = format!(
            "SELECT coalesce(max(apply_error_count), 0) FROM pg_stat_subscription_stats WHERE subname = '{slot}'"
        );
        let (mut total, mut least, mut errors_before, mut seen) = (0, u64::MAX, 0, Instant::now());
        let mut senders = BTreeSet::new();
        loop {
            let Some([left, sender]) = self.source.query_rows(&position)?.pop() else {
                return Ok(Some(StuckReason::SlotLost));
            };
            let left: u64 = parse_number(&left)?;
            if left == 0 {
                return Ok(None);
            }
            if !sender.is_empty() {
                seen = Instant::now();
                senders.insert(sender);
            }
            // PostgreSQL counts apply errors only from version 15 on. Each error also shows up as a new connection.
            let errors = match self.target.major_version() {
                ..15 => senders.len() as u64,
                _ => parse_number(&self.target.query_row::<1>(&failures)?[0])?,
            };
            if left < least {
                (total, least, errors_before) = (left.max(total), left, errors);
            }
            let keeps_failing = errors.saturating_sub(errors_before) >= MAX_APPLY_ERRORS;
            if keeps_failing || seen.elapsed() > MAX_DISCONNECTED_TIME {
                let [oid, name, error] = self.last_apply_error()?;
                return Ok(Some(match oid.parse() {
                    Ok(oid) => StuckReason::Table { oid, name, error },
                    Err(_) if keeps_failing => StuckReason::Stream(error),
                    Err(_) => StuckReason::Disconnected(error),
                }));
            }
            report(total - least, total);
            std::thread::park_timeout(POLL_INTERVAL);
        }
    }

    fn last_apply_error(&mut self) -> Result<[String; 3]> {
        let query = format!(
            "SELECT remote_relid, remote_relname, concat(message, ' (' || detail || ')')
             FROM redoubt_subscription_errors(), pg_subscription s WHERE subid = s.oid AND subname = '{}'",
            self.journal.slot_name()
        );
        let known = if self.target.has_subscription_error_reporting()? {
            self.target.query_rows(&query)?.pop()
        } else {
            None
        };
        Ok(known.unwrap_or_else(|| ["", "", "the subscriber's log has the reason"].map(String::from)))
    }
}
