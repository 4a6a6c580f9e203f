//! Reverse replication (`--way-back`): an import with the two servers swapped, whose schema and rows are already in
//! place.
//!
//! It has no journal table. Instead, its publication on the Redoubt cluster shows that it is active, and that
//! publication's comment lists the excluded objects.

use super::connection::Connection;
use super::cutover::VerificationSummary;
use super::journal::{ImportJournal, NAME_PREFIX};
use super::schema::Schema;
use super::tables::{self, ReplicatedChanges, Table};
use super::{Import, Options, dump, error_with_list, replication};
use crate::error::{Context, Result};
use redoubt_functions::quote_literal;
use sha2::{Digest, Sha256};
use std::collections::BTreeSet;

const CLUSTER_PROBLEMS_SQL: &str = "
    SELECT 'the target needs wal_level = logical' WHERE current_setting('wal_level') <> 'logical';
    SELECT 'the target needs a free replication slot' WHERE current_setting('max_replication_slots')::int
        <= (SELECT count(*) FROM pg_replication_slots WHERE slot_name !~ '^redoubt_import_')";
const POSTGRES_PROBLEMS_SQL: &str = "
    SELECT 'the source has no free worker; raise max_logical_replication_workers'
    WHERE current_setting('max_logical_replication_workers')::int <= (SELECT count(*) FROM pg_subscription WHERE subenabled)";
const ENCODING_WARNING_SQL: &str = "
    SELECT format('In reverse replication, the source stops following at the first %s',
        CASE e WHEN 'SQL_ASCII' THEN 'text with more bytes than its column allows' ELSE 'character that ' || e || ' lacks' END)
    FROM current_setting('server_encoding') e WHERE e <> 'UTF8'";
/// A SQL condition that is true if applying a replicated change to the table aliased `c` would run unsafe user code.
/// Such code might repeat a trigger's work, or call a function that needs a search path, which PostgreSQL's apply
/// workers lack.
const RUNS_USER_CODE_SQL: &str = "
    EXISTS (SELECT FROM pg_trigger WHERE tgrelid = c.oid AND tgenabled IN ('A', 'R'))
    OR EXISTS (SELECT FROM (
            SELECT tableoid, oid FROM pg_constraint WHERE conrelid = c.oid
                OR contypid IN (SELECT atttypid FROM pg_attribute WHERE attrelid = c.oid AND NOT attisdropped)
            UNION ALL SELECT c.tableoid, indexrelid FROM pg_index WHERE indrelid = c.oid
            UNION ALL SELECT d.tableoid, d.oid FROM pg_attrdef d, pg_attribute
                WHERE adrelid = c.oid AND attrelid = c.oid AND attnum = adnum AND attgenerated <> ''
            UNION ALL SELECT c.tableoid, c.oid
        ) part (class, oid), pg_depend, pg_proc p
        WHERE classid = class AND objid = part.oid AND refclassid = p.tableoid AND refobjid = p.oid
          AND prolang > 13 AND prosrc <> '' AND coalesce(proconfig::text, '') !~ 'search_path=')";

/// Switches back to the original source after a cutover: brings it up to date with the Redoubt cluster, and removes the
/// reverse replication.
pub(crate) fn switch_back(options: &Options) -> Result<VerificationSummary> {
    let reversed = options.reversed();
    let mut back = Import::for_reverse_direction(&reversed)?;
    super::jobs::acquire_import_run_lock(&mut back.source)?;
    let mut excluded = back
        .recorded_exclusions()?
        .ok_or("there is no reverse replication from this target to this source")?;
    excluded.extend(options.exclude.iter().cloned());
    let schema = back.read_cluster_schema(&excluded)?;
    let missing = back.missing_relations(&schema)?;
    if !missing.is_empty() {
        return Err(error_with_list(
            "the source lacks these; create them there, or name them with --exclude",
            missing,
        ));
    }
    let mut tables = tables::list_tables_to_import(&mut back.source, &schema)?;
    back.read_replicated_changes(&mut tables)?;
    back.wait_for_writers()?;
    if back.is_subscribed()? {
        back.set_subscription_enabled(true)?;
        match back.wait_for_subscription()? {
            Some(stuck) if !options.recopy => {
                return Err(format!("{stuck}; --recopy copies what differs").into());
            }
            Some(_) => back.unsubscribe()?,
            None => {}
        }
    }
    let compared = back.verify(&schema, &Vec::from_iter(&tables))?;
    let verified = compared.summary(back.compare_servers(&schema)?);
    back.remove_replication().map(|()| verified)
}

/// Removes the reverse replication. Returns whether there was any.
pub(super) fn remove_reverse_replication(options: &Options, target: &mut Connection) -> Result<bool> {
    if !target.is_true(&format!("EXISTS (SELECT FROM pg_publication WHERE pubname ~ '^{NAME_PREFIX}')"))? {
        return Ok(false);
    }
    let reversed = options.reversed();
    let mut back = Import::for_reverse_direction(&reversed)?;
    if back.recorded_exclusions()?.is_none() { Ok(false) } else { back.remove_replication().map(|()| true) }
}

impl<'a> Import<'a> {
    /// Fails if reverse replication could not be set up. Changes nothing.
    pub(super) fn check_reverse_replication(&mut self) -> Result<()> {
        let mut problems = [
            self.target.query_column(CLUSTER_PROBLEMS_SQL)?,
            self.source.query_column(POSTGRES_PROBLEMS_SQL)?,
        ]
        .concat();
        let mut reversed = self.options.reversed();
        // The target database may not exist yet.
        let [database] = self.target.query_row("SELECT current_database()")?;
        reversed.subscription_connection.set("dbname", &database);
        let subscribed = Connection::connect_to_target(&reversed).and_then(|mut postgres| {
            let sql =
                replication::create_subscription_sql(&reversed, &postgres, &format!("{NAME_PREFIX}check"));
            postgres.run(&format!("BEGIN; {sql}; ROLLBACK"))
        });
        let program = dump::find_program(self.options, self.target.major_version());
        problems.extend([subscribed.err(), program.err()].iter().flatten().map(ToString::to_string));
        if problems.is_empty() {
            Ok(())
        } else {
            Err(error_with_list("reverse replication cannot be started", problems))
        }
    }

    /// Sets up replication from this cluster back to the original source, and waits until the source receives changes.
    /// Both servers must have the same contents. Returns a line of text for each table that is only partly replicated.
    pub(super) fn start_reverse_replication(&self, schema: &Schema) -> Result<Vec<String>> {
        let reversed = self.options.reversed();
        let mut back = Import::for_reverse_direction(&reversed)?;
        let of_cluster = back.read_cluster_schema(&schema.excluded_object_names)?;
        let mut tables = tables::list_tables_to_import(&mut back.source, &of_cluster)?;
        tables.iter_mut().try_for_each(|table| restrict_replicated_changes(&mut back.target, table))?;
        back.unsubscribe()?;
        back.subscribe(&tables)?;
        back.set_subscription_enabled(true)?;
        if let Some(stuck) = back.wait_for_subscription()? {
            return Err(format!("could not start reverse replication: {stuck}").into());
        }
        let line = |table: &Table| {
            Some(format!(
                "In reverse replication, {} {}",
                table.name,
                table.replicated_changes.describe_limitation()?
            ))
        };
        Ok(tables.iter().filter_map(line).chain(back.target.query_column(ENCODING_WARNING_SQL)?).collect())
    }

    /// Creates the import for the reverse direction. Its slot name is derived from the two databases' identities, so it
    /// need not be stored.
    fn for_reverse_direction(reversed: &'a Options) -> Result<Self> {
        let (mut cluster, mut postgres) =
            (Connection::connect_to_source(reversed)?, Connection::connect_to_target(reversed)?);
        cluster.disable_event_triggers()?;
        let identities = [
            replication::source_database_identity(reversed, &mut cluster)?,
            replication::source_database_identity(&reversed.reversed(), &mut postgres)?,
        ];
        let digest = Sha256::digest(identities.join(" "));
        let number = digest.iter().take(8).fold(0_u64, |number, byte| number << 8 | u64::from(*byte));
        Import::new(
            reversed,
            cluster,
            postgres,
            ImportJournal::in_memory(&format!("{number:016x}"), &BTreeSet::new()),
        )
    }

    fn read_cluster_schema(&mut self, excluded: &BTreeSet<String>) -> Result<Schema> {
        self.journal = ImportJournal::in_memory(&self.journal.slot_name()[NAME_PREFIX.len()..], excluded);
        Schema::read(self.options, &mut self.source, &mut self.target, &self.journal)
    }

    /// Returns the excluded objects recorded in the publication's comment, or `None` if there is no reverse
    /// replication.
    fn recorded_exclusions(&mut self) -> Result<Option<BTreeSet<String>>> {
        let slot = self.journal.slot_name();
        let query = format!(
            "SELECT obj_description(oid, 'pg_publication') FROM pg_publication WHERE pubname = '{slot}'"
        );
        let comment = self.source.query_column(&query)?.pop();
        comment
            .map(|text| serde_json::from_str(&text))
            .transpose()
            .context(format!("the comment on publication {slot}"))
    }

    fn missing_relations(&mut self, schema: &Schema) -> Result<Vec<String>> {
        let present = BTreeSet::from_iter(self.target.query_column(
            "SELECT concat_ws(' ', nspname, relname) FROM pg_class JOIN pg_namespace n ON n.oid = relnamespace",
        )?);
        let is_missing = |name: &str, kind: &str| !present.contains(&name[kind.len() + 1..]);
        let relations = schema
            .entries
            .iter()
            .filter(|entry| matches!(&*entry.kind, "TABLE" | "SEQUENCE" | "MATERIALIZED VIEW"));
        Ok(relations
            .filter(|entry| is_missing(&entry.name, &entry.kind))
            .map(|entry| entry.name.clone())
            .collect())
    }

    fn remove_replication(&mut self) -> Result<()> {
        self.unsubscribe().and_then(|()| self.drop_replication_objects())
    }
}

/// Limits which kinds of change to a table are replicated back to the original PostgreSQL server, if that server could
/// not apply all of them.
fn restrict_replicated_changes(postgres: &mut Connection, table: &mut Table) -> Result<()> {
    let facts = postgres.query_rows(&format!(
        "SELECT {RUNS_USER_CODE_SQL}, relreplident = 'f' AND NOT EXISTS (SELECT FROM pg_index WHERE indrelid = c.oid AND indisprimary AND indimmediate),
            row_security_active(oid) OR NOT (SELECT bool_and(has_table_privilege(c.oid, p)) FROM unnest('{{INSERT,UPDATE,DELETE,TRUNCATE}}'::text[]) p)
         FROM pg_class c WHERE oid = to_regclass({})",
        quote_literal(&table.name)
    ))?;
    let reason = match facts.first().map(|facts| facts.each_ref().map(|fact| fact == "t")) {
        None => "the source lacks it",
        Some([_, _, true]) => "the source's role may not write it, which --go-back needs too",
        Some([true, _, _]) => "its changes would run a trigger, or a function without a search path",
        Some([_, true, _])
            if postgres.run(&format!("SELECT DISTINCT * FROM {} LIMIT 0", table.name)).is_err() =>
        {
            "it has no key, and has a column with no equality operator"
        }
        Some(_) => return Ok(()),
    };
    table.replicated_changes = ReplicatedChanges::Nothing(reason);
    Ok(())
}
