//! The publications and slots on the source, and the subscription on the target.

use super::connection::{Connection, number, state_of};
use super::journal::NAME_PREFIX;
use super::tables::{Following, HAS_IDENTITY, Table};
use super::{Import, Options};
use crate::error::{Context, Result};
use crate::progress;
use redoubt_error::code;
use redoubt_functions::quote_literal;
use redoubt_version::Behavior;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

pub(super) const POLL: Duration = Duration::from_millis(50);
/// The subscription counts as stuck after so many errors without progress, or after so long without a connection.
const MAX_APPLY_ERRORS: u64 = 4;
const MAX_ABSENCE: Duration = Duration::from_secs(120);

/// A snapshot of the source whose position in the stream is known. A temporary slot exports it.
pub(super) struct Snapshot {
    holder: parking_lot::Mutex<Connection>,
    slot: String,
    name: String,
    pub lsn: String,
}

/// What tells the source database from all others, under whatever address.
pub(super) fn identify(options: &Options, source: &mut Connection) -> Result<String> {
    let [system, _timeline, _lsn, _name] = Connection::replication(options)?.row("IDENTIFY_SYSTEM")?;
    let [database] = source.row("SELECT oid FROM pg_database WHERE datname = current_database()")?;
    Ok(format!("{system} {database}"))
}

/// The statement connects to the source and changes nothing there.
pub(super) fn create_subscription(options: &Options, target: &Connection, slot: &str) -> String {
    // The tables' owners get their privileges later, and may be under row-level security.
    let role = if target.has(Behavior::UnprivilegedSubscriptions) { ", run_as_owner = true" } else { "" };
    format!(
        "CREATE SUBSCRIPTION {slot} CONNECTION {} PUBLICATION {slot}, {slot}_inserts WITH (create_slot = false, enabled = false{role})",
        quote_literal(&options.subscription)
    )
}

impl Snapshot {
    pub(super) fn export(options: &Options) -> Result<Snapshot> {
        tracing::info!("taking a snapshot, which waits for the source's open transactions");
        let (mut holder, slot) =
            (Connection::replication(options)?, format!("{NAME_PREFIX}copy_{:x}", getrandom::u64()?));
        let [_slot, lsn, name, _plugin] = holder
            .row(&format!("CREATE_REPLICATION_SLOT {slot} TEMPORARY LOGICAL pgoutput EXPORT_SNAPSHOT"))?;
        Ok(Snapshot { holder: holder.into(), slot, name, lsn })
    }

    pub(super) fn begin(&self, source: &mut Connection) -> Result<()> {
        let name = quote_literal(&self.name);
        source
            .run(&format!("BEGIN READ ONLY ISOLATION LEVEL REPEATABLE READ; SET TRANSACTION SNAPSHOT {name}"))
    }

    /// Closing the connection would drop the slot too, but a little later.
    pub(super) fn release(self) -> Result<()> {
        self.holder.lock().run(&format!("DROP_REPLICATION_SLOT {}", self.slot))
    }
}

impl Import<'_> {
    pub(super) fn is_subscribed(&mut self) -> Result<bool> {
        let slot = self.journal.slot();
        self.target.holds(&format!("EXISTS (SELECT FROM pg_subscription WHERE subname = '{slot}')"))
    }

    /// The publications list their tables: FOR ALL TABLES would take in new tables that have no replica identity.
    pub(super) fn subscribe(&mut self, tables: &[Table]) -> Result<()> {
        self.unpublish()?;
        let slot = self.journal.slot();
        let list = |following| {
            let members = tables.iter().filter(|table| table.following == following);
            let names: Vec<_> = members.map(|table| format!("ONLY {}", table.name)).collect();
            if names.is_empty() { String::new() } else { format!("FOR TABLE {}", names.join(", ")) }
        };
        tracing::info!("creating slot {slot}, which keeps the source's WAL until --cutover or --abort");
        self.source.run(&format!(
            "CREATE PUBLICATION {slot} {}; CREATE PUBLICATION {slot}_inserts {} WITH (publish = 'insert, truncate')",
            list(Following::Changes),
            list(Following::Inserts)
        ))?;
        self.guard_identities()?;
        // A table may have lost its identity since the list was made.
        let [statement] = self.source.row(&unpublishing(&slot))?;
        self.source.run(&statement)?;
        self.source.run(&format!("SELECT pg_create_logical_replication_slot('{slot}', 'pgoutput')"))?;
        self.target.run(&create_subscription(self.options, &self.target, &slot))
    }

    /// Has DDL that takes a table's replica identity away also unpublish the table, if the role may create event triggers.
    fn guard_identities(&mut self) -> Result<()> {
        let slot = self.journal.slot();
        let created = self.source.run(&format!(
            "CREATE SCHEMA {slot};
             CREATE FUNCTION {slot}.unpublish() RETURNS event_trigger LANGUAGE plpgsql
             SECURITY DEFINER SET search_path = pg_catalog, pg_temp
             AS $$ BEGIN IF tg_tag ~ '^(ALTER|DROP)' THEN EXECUTE ({}); END IF; END $$;
             CREATE EVENT TRIGGER {slot} ON ddl_command_end EXECUTE FUNCTION {slot}.unpublish();
             ALTER EVENT TRIGGER {slot} ENABLE ALWAYS",
            unpublishing(&slot)
        ));
        match created {
            Err(error) if state_of(&error) == Some(code::INSUFFICIENT_PRIVILEGE) => {
                tracing::warn!(
                    "the role may not create event triggers, so drop no primary key or replica identity until the cutover"
                );
                Ok(())
            }
            other => other,
        }
    }

    /// Drops the slot, the publications and the event trigger, if they exist.
    pub(super) fn unpublish(&mut self) -> Result<()> {
        let slot = self.journal.slot();
        match Connection::replication(self.options)?.run(&format!("DROP_REPLICATION_SLOT {slot} WAIT")) {
            Err(error) if state_of(&error) != Some(code::UNDEFINED_OBJECT) => Err(error),
            _ => self.source.run(&format!(
                "DROP SCHEMA IF EXISTS {slot} CASCADE; DROP PUBLICATION IF EXISTS {slot}, {slot}_inserts"
            )),
        }
    }

    /// Finds out how the tables are followed in fact. Those that have lost their replica identity are unpublished.
    pub(super) fn read_publications(&mut self, tables: &mut [Table]) -> Result<()> {
        let (slot, mut published) = (self.journal.slot(), BTreeMap::<u32, Following>::new());
        let [statement] = self.source.row(&unpublishing(&slot))?;
        self.source.run(&statement)?;
        for [oid, publication] in self.source.rows(&format!(
            "SELECT prrelid, pubname FROM pg_publication p, pg_publication_rel
             WHERE pubname IN ('{slot}', '{slot}_inserts') AND prpubid = p.oid"
        ))? {
            published.insert(
                number(&oid)?,
                if publication == slot { Following::Changes } else { Following::Inserts },
            );
        }
        for table in tables {
            table.following =
                published.remove(&table.oid).unwrap_or(Following::Nothing("it is not published"));
        }
        // A password or an address may have changed.
        let connection = quote_literal(&self.options.subscription);
        if !self
            .target
            .holds(&format!("subconninfo = {connection} FROM pg_subscription WHERE subname = '{slot}'"))?
        {
            self.target.run(&format!("ALTER SUBSCRIPTION {slot} CONNECTION {connection}"))?;
        }
        Ok(())
    }

    /// The subscription would otherwise copy the tables that were excluded after it was made.
    pub(super) fn ignore_uncopied_tables(&mut self) -> Result<()> {
        self.target.run(&format!(
            "SELECT redoubt_mark_table_copied(subname, srrelid, 'FFFFFFFF/FFFFFFFF') FROM pg_subscription s, pg_subscription_rel
             WHERE subname = '{}' AND srsubid = s.oid AND srsubstate = 'i'",
            self.journal.slot()
        ))
    }

    /// Once it is disabled, the target is between two of the source's transactions and stays there.
    pub(super) fn set_enabled(&mut self, is_enabled: bool) -> Result<()> {
        let action = if is_enabled { "ENABLE" } else { "DISABLE" };
        self.target.run(&format!("ALTER SUBSCRIPTION {} {action}", self.journal.slot()))
    }

    /// Enables the subscription, and waits until it has applied all that the source has committed so far.
    pub(super) fn catch_up(&mut self) -> Result<()> {
        tracing::info!("catching up");
        self.set_enabled(true)?;
        // The commit of this message also flushes earlier asynchronous commits.
        let [goal] = self.source.row("SELECT pg_logical_emit_message(true, 'redoubt_import', '')")?;
        progress::show("catching up", |report| self.wait_for(&goal, report)).context("could not catch up")
    }

    fn wait_for(&mut self, goal: &str, report: &mut dyn FnMut(u64, u64)) -> Result<()> {
        let (slot, goal) = (self.journal.slot(), quote_literal(goal));
        let position = format!(
            "SELECT greatest({goal}::pg_lsn - confirmed_flush_lsn, 0), active FROM pg_replication_slots
             WHERE slot_name = '{slot}' AND wal_status <> 'lost' AND confirmed_flush_lsn IS NOT NULL"
        );
        let failures = format!(
            "SELECT coalesce(max(apply_error_count), 0) FROM pg_stat_subscription_stats WHERE subname = '{slot}'"
        );
        let (mut total, mut least, mut errors_before, mut seen) = (0, u64::MAX, 0, Instant::now());
        loop {
            let Some([left, active]) = self.source.rows(&position)?.pop() else {
                return Err(
                    "the source has lost the slot; use --abort, drop the target database and begin again"
                        .into(),
                );
            };
            let [errors] = self.target.row(&failures)?;
            let (left, errors): (u64, u64) = (number(&left)?, number(&errors)?);
            if left == 0 {
                return Ok(());
            }
            if left < least {
                (total, least, errors_before) = (left.max(total), left, errors);
            }
            if active == "t" {
                seen = Instant::now();
            }
            if errors.saturating_sub(errors_before) >= MAX_APPLY_ERRORS || seen.elapsed() > MAX_ABSENCE {
                return Err(format!("subscription {slot} is stuck; the target's log has the reason").into());
            }
            report(total - least, total);
            std::thread::park_timeout(POLL);
        }
    }
}

/// A query for the statement that unpublishes the tables without a replica identity. That is empty if there are none.
fn unpublishing(publication: &str) -> String {
    format!(
        "SELECT coalesce('ALTER PUBLICATION {publication} DROP TABLE ' || string_agg('ONLY ' || c.oid::regclass, ', '), '')
         FROM pg_publication p, pg_publication_rel, pg_class c
         WHERE pubname = '{publication}' AND prpubid = p.oid AND prrelid = c.oid AND NOT {HAS_IDENTITY}"
    )
}
