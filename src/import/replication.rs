//! The publications and slots on the source, and the subscription on the target.

use super::connection::{Connection, parse_number, sqlstate_of};
use super::journal::{JournalRowKind, NAME_PREFIX};
use super::tables::{HAS_REPLICA_IDENTITY_SQL, ReplicatedChanges, Table};
use super::{Import, Options};
use crate::error::{Context, Result};
use redoubt_commands::remote::quote_remote_name;
use redoubt_error::code;
use redoubt_functions::quote_literal;
use redoubt_version::Behavior;
use std::collections::BTreeMap;
use std::time::Duration;

pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// A snapshot of the source at a known LSN in the replication stream, exported by a temporary slot.
pub(super) struct Snapshot {
    exporting_connection: parking_lot::Mutex<Connection>,
    slot: String,
    name: String,
    pub lsn: String,
}

/// Returns a string that uniquely identifies the source database, whatever address it is reached at.
pub(super) fn source_database_identity(options: &Options, source: &mut Connection) -> Result<String> {
    let [system, _timeline, _lsn, _name] =
        Connection::connect_to_source_for_replication(options)?.query_row("IDENTIFY_SYSTEM")?;
    let [database] = source.query_row("SELECT oid FROM pg_database WHERE datname = current_database()")?;
    Ok(format!("{system} {database}"))
}

/// Returns the CREATE SUBSCRIPTION statement. When it runs, it connects to the source but changes nothing there.
pub(super) fn create_subscription_sql(options: &Options, target: &Connection, slot: &str) -> String {
    // The tables' owners get their privileges only later, and may be subject to row-level security.
    let role =
        if target.has_behavior(Behavior::UnprivilegedSubscriptions) { ", run_as_owner = true" } else { "" };
    let back =
        if options.is_reverse_replication { ", copy_data = false, synchronous_commit = local" } else { "" };
    format!(
        "CREATE SUBSCRIPTION {slot} CONNECTION {} PUBLICATION {slot}, {slot}_inserts WITH (create_slot = false, enabled = false{role}{back})",
        quote_literal(&options.subscription_connection.to_text())
    )
}

impl Snapshot {
    pub(super) fn export(options: &Options) -> Result<Snapshot> {
        tracing::info!("taking a snapshot, which waits for the source's open transactions");
        let (mut holder, slot) = (
            Connection::connect_to_source_for_replication(options)?,
            format!("{NAME_PREFIX}copy_{:x}", getrandom::u64()?),
        );
        let [_slot, lsn, name, _plugin] = holder.query_row(&format!(
            "CREATE_REPLICATION_SLOT {slot} TEMPORARY LOGICAL pgoutput EXPORT_SNAPSHOT"
        ))?;
        Ok(Snapshot { exporting_connection: holder.into(), slot, name, lsn })
    }

    pub(super) fn begin_transaction(&self, source: &mut Connection) -> Result<()> {
        let name = quote_literal(&self.name);
        source
            .run(&format!("BEGIN READ ONLY ISOLATION LEVEL REPEATABLE READ; SET TRANSACTION SNAPSHOT {name}"))
    }

    /// Drops the temporary slot. Closing the connection would drop it too, but slightly later.
    pub(super) fn drop_temporary_slot(self) -> Result<()> {
        self.exporting_connection.lock().run(&format!("DROP_REPLICATION_SLOT {}", self.slot))
    }
}

impl Import<'_> {
    pub(super) fn is_subscribed(&mut self) -> Result<bool> {
        let slot = self.journal.slot_name();
        self.target.is_true(&format!("EXISTS (SELECT FROM pg_subscription WHERE subname = '{slot}')"))
    }

    /// Creates the publications, the slot and a disabled subscription. The publications list their tables, because FOR
    /// ALL TABLES would include new tables that have no replica identity.
    pub(super) fn subscribe(&mut self, tables: &[Table]) -> Result<()> {
        self.drop_replication_objects()?;
        let slot = self.journal.slot_name();
        tracing::info!(
            "creating slot {slot}, which retains the {}'s WAL until the import is finished or aborted",
            self.options.source_and_target_labels()[0]
        );
        let excluded = serde_json::to_string(&Vec::from_iter(self.journal.names(JournalRowKind::Excluded)))?;
        let is_guarded = self.run_ddl_on_source("COMMIT", |source, path| {
            create_publications(source, &slot, tables, &excluded, path)
        })?;
        if !is_guarded {
            tracing::warn!(
                "the role may not create event triggers, so do not drop a primary key or replica identity before the cutover"
            );
        }
        // A table may have lost its replica identity since the list was made.
        self.unpublish_tables_lacking_identity()?;
        self.source.run(&format!("SELECT pg_create_logical_replication_slot('{slot}', 'pgoutput')"))?;
        self.target.run(&create_subscription_sql(self.options, &self.target, &slot))
    }

    /// Fails if event triggers on the source server would reject the DDL that the import and its cutover run there to
    /// create and drop publications.
    pub(super) fn check_can_publish(&mut self) -> Result<()> {
        let name = format!("{NAME_PREFIX}{:016x}", getrandom::u64()?);
        self.run_ddl_on_source("ROLLBACK", |source, path| {
            create_publications(source, &name, &[], "", path)
                .and_then(|_| source.run(&drop_publications_sql(&name)))
        })
        .context("could not create and drop a publication")
    }

    /// Runs DDL on the source with the database's own settings, which its event triggers expect. `work` receives the
    /// search path.
    fn run_ddl_on_source<T>(
        &mut self,
        end: &str,
        work: impl FnOnce(&mut Connection, &str) -> Result<T>,
    ) -> Result<T> {
        self.source.run("BEGIN")?;
        let result = self.settings.accepted_by(&mut self.source).and_then(|environment| {
            environment.with_loading_settings(&mut self.source, |source| {
                let value = work(source, &environment.search_path())?;
                source.run("SET CONSTRAINTS ALL IMMEDIATE").map(|()| value)
            })
        });
        let ended = self.source.run(if result.is_ok() { end } else { "ROLLBACK" });
        result.and_then(|value| ended.map(|()| value))
    }

    /// Drops the slot, the publications and the event trigger, if they exist.
    pub(super) fn drop_replication_objects(&mut self) -> Result<()> {
        self.drop_slot()?;
        let slot = self.journal.slot_name();
        let exists = format!(
            "EXISTS (SELECT FROM pg_publication WHERE pubname ~ '^{slot}') OR to_regnamespace('{slot}') IS NOT NULL"
        );
        if self.source.is_true(&exists)? {
            self.run_ddl_on_source("COMMIT", |source, _| source.run(&drop_publications_sql(&slot)))
        } else {
            Ok(())
        }
    }

    pub(super) fn drop_slot(&mut self) -> Result<()> {
        let slot = self.journal.slot_name();
        match Connection::connect_to_source_for_replication(self.options)?
            .run(&format!("DROP_REPLICATION_SLOT {slot} WAIT"))
        {
            Err(error) if sqlstate_of(&error) == Some(code::UNDEFINED_OBJECT) => Ok(()),
            other => other,
        }
    }

    /// Drops the subscription, if it exists, but not its slot.
    pub(super) fn unsubscribe(&mut self) -> Result<()> {
        if !self.is_subscribed()? {
            return Ok(());
        }
        let slot = self.journal.slot_name();
        self.target.run(&format!(
            "ALTER SUBSCRIPTION {slot} DISABLE; ALTER SUBSCRIPTION {slot} SET (slot_name = NONE); DROP SUBSCRIPTION {slot}"
        ))
    }

    /// Makes the subscription's next apply worker use the source database's settings, or clears them if `is_wanted` is
    /// false. Other subscriptions' settings are kept.
    pub(super) fn set_apply_worker_settings(&mut self, is_wanted: bool) -> Result<()> {
        const SUBSCRIPTION_SETTINGS_GUC: &str = "redoubt.subscription_settings";
        if !self.target.has_subscription_error_reporting()? {
            return Ok(());
        }
        let [database, present] = self.target.query_row(&format!(
            "SELECT current_database(), current_setting('{SUBSCRIPTION_SETTINGS_GUC}')"
        ))?;
        let mut all: BTreeMap<String, BTreeMap<String, String>> = if present.is_empty() {
            BTreeMap::new()
        } else {
            serde_json::from_str(&present).context(SUBSCRIPTION_SETTINGS_GUC)?
        };
        all.remove(&self.journal.slot_name());
        let mut settings = self.target_settings.values_for_loading();
        // The source formats money in the C locale, whatever the target database's setting is.
        settings.insert("lc_monetary".into(), "C".into());
        all.extend(is_wanted.then(|| (self.journal.slot_name(), settings)));
        let value =
            if all.is_empty() { "DEFAULT".into() } else { quote_literal(&serde_json::to_string(&all)?) };
        self.target.run(&format!(
            "ALTER DATABASE {} SET {SUBSCRIPTION_SETTINGS_GUC} TO {value}",
            quote_remote_name(&database)
        ))
    }

    fn unpublish_tables_lacking_identity(&mut self) -> Result<()> {
        let [statement] =
            self.source.query_row(&unpublish_keyless_tables_query(&self.journal.slot_name()))?;
        if statement.is_empty() {
            Ok(())
        } else {
            self.run_ddl_on_source("COMMIT", |source, _| source.run(&statement))
        }
    }

    /// Reads the source's publications to find out which changes of each table are actually replicated.
    pub(super) fn read_replicated_changes(&mut self, tables: &mut [Table]) -> Result<()> {
        let (slot, mut published) = (self.journal.slot_name(), BTreeMap::<u32, ReplicatedChanges>::new());
        for [oid, publication] in self.source.query_rows(&format!(
            "SELECT prrelid, pubname FROM pg_publication p, pg_publication_rel
             WHERE pubname IN ('{slot}', '{slot}_inserts') AND prpubid = p.oid"
        ))? {
            published.insert(
                parse_number(&oid)?,
                if publication == slot { ReplicatedChanges::All } else { ReplicatedChanges::Inserts },
            );
        }
        for table in tables {
            table.replicated_changes =
                published.remove(&table.oid).unwrap_or(ReplicatedChanges::Nothing("it is not published"));
        }
        Ok(())
    }

    /// Updates the publication and the subscription. Since the last run, a table may have lost its replica identity,
    /// and a password or an address may have changed.
    pub(super) fn update_publication_and_subscription(&mut self) -> Result<()> {
        self.unpublish_tables_lacking_identity()?;
        let slot = self.journal.slot_name();
        let connection = quote_literal(&self.options.subscription_connection.to_text());
        if !self
            .target
            .is_true(&format!("subconninfo = {connection} FROM pg_subscription WHERE subname = '{slot}'"))?
        {
            self.target.run(&format!("ALTER SUBSCRIPTION {slot} CONNECTION {connection}"))?;
        }
        Ok(())
    }

    /// Enables or disables the subscription. Once it is disabled, the target stays at a boundary between two source
    /// transactions.
    pub(super) fn set_subscription_enabled(&mut self, is_enabled: bool) -> Result<()> {
        let action = if is_enabled { "ENABLE" } else { "DISABLE" };
        self.target.run(&format!("ALTER SUBSCRIPTION {} {action}", self.journal.slot_name()))
    }
}

/// Creates the publications. If the role may create event triggers, also installs one that unpublishes a table when DDL
/// removes its replica identity. Returns whether that trigger was installed.
fn create_publications(
    source: &mut Connection,
    name: &str,
    tables: &[Table],
    comment: &str,
    search_path: &str,
) -> Result<bool> {
    let list = |following| {
        let members = tables.iter().filter(|table| table.replicated_changes == following);
        let names: Vec<_> = members.map(|table| format!("ONLY {}", table.name)).collect();
        if names.is_empty() { String::new() } else { format!("FOR TABLE {}", names.join(", ")) }
    };
    source.run(&format!(
        "CREATE PUBLICATION {name} {}; CREATE PUBLICATION {name}_inserts {} WITH (publish = 'insert, truncate');
         COMMENT ON PUBLICATION {name} IS {}",
        list(ReplicatedChanges::All),
        list(ReplicatedChanges::Inserts),
        quote_literal(comment)
    ))?;
    // The statement fires the database's own event triggers, which need the database's search path.
    let body = format!(
        "DECLARE command text; BEGIN IF tg_tag ~ '^(ALTER|DROP)' THEN
            command := ({}); PERFORM set_config('search_path', {}, true); EXECUTE command;
         END IF; END",
        unpublish_keyless_tables_query(name),
        quote_literal(&format!("{search_path}, pg_temp"))
    );
    let failure = source.try_run(&format!(
        "CREATE SCHEMA {name};
         CREATE FUNCTION {name}.unpublish() RETURNS event_trigger LANGUAGE plpgsql
         SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS {};
         CREATE EVENT TRIGGER {name} ON ddl_command_end EXECUTE FUNCTION {name}.unpublish();
         ALTER EVENT TRIGGER {name} ENABLE ALWAYS",
        quote_literal(&body)
    ))?;
    match failure {
        Some(error) if sqlstate_of(&error) != Some(code::INSUFFICIENT_PRIVILEGE) => Err(error),
        failure => Ok(failure.is_none()),
    }
}

fn drop_publications_sql(name: &str) -> String {
    format!("DROP SCHEMA IF EXISTS {name} CASCADE; DROP PUBLICATION IF EXISTS {name}, {name}_inserts")
}

/// Returns a query that builds the statement to unpublish the tables without a replica identity. Its result is empty if
/// there are none.
fn unpublish_keyless_tables_query(publication: &str) -> String {
    format!(
        "SELECT coalesce('ALTER PUBLICATION {publication} DROP TABLE ' || string_agg('ONLY ' || c.oid::regclass, ', '), '')
         FROM pg_publication p, pg_publication_rel, pg_class c
         WHERE pubname = '{publication}' AND prpubid = p.oid AND prrelid = c.oid AND NOT {HAS_REPLICA_IDENTITY_SQL}"
    )
}
