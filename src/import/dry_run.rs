//! `--check`: runs the steps of an import and its cutover in transactions that are rolled back.
//!
//! Before an import, the dry run loads a sample of each table into the target. During an import, it uses the rows
//! already copied.

use super::check::Finding;
use super::connection::{Connection, sqlstate_of};
use super::database::{self, Locale};
use super::journal::{ImportPhase, JournalRowKind};
use super::schema::{self, ImportStage, Schema, SchemaEntry};
use super::tables::{self, ReplicatedChanges, Table};
use super::{Import, cutover, dump, stub_functions};
use crate::error::{Error, Result};
use redoubt_error::code;
use redoubt_functions::quote_literal;
use std::collections::BTreeSet;

const SAMPLE_ROWS: u64 = 1000;
const BUILT_IN_NAMES_SQL: &str = "
    SELECT proname FROM pg_proc WHERE oid < 16384 AND pronamespace = 11
    UNION SELECT relname FROM pg_class WHERE oid < 16384 AND relnamespace = 11";

struct DryRun<'r, 'a> {
    import: &'r mut Import<'a>,
    schema: &'r Schema,
    findings: Vec<Finding>,
    /// The IDs of the schema entries that could not be created.
    failed_entry_ids: BTreeSet<i64>,
    skipped_entry_count: usize,
    /// Whether the rows that the target has during the dry run differ from those that it will have at the cutover.
    has_rows_differing_from_cutover: bool,
    /// Whether the dry run lacks the linguistic collation that the imported database will have. That happens when the
    /// target database does not exist yet, so the dry run runs in another database.
    lacks_linguistic_collation: bool,
}

/// Performs the dry run and returns its findings. `exists` is whether the target database exists, so that the target
/// connection is to that database and not to another one.
pub(super) fn run(import: &mut Import<'_>, schema: &Schema, exists: bool) -> Result<Vec<Finding>> {
    let (findings, failed_entry_ids) = (Vec::new(), BTreeSet::new());
    let mut rehearsal = DryRun {
        import,
        schema,
        findings,
        failed_entry_ids,
        skipped_entry_count: 0,
        has_rows_differing_from_cutover: false,
        lacks_linguistic_collation: false,
    };
    rehearsal.run(exists).map(|()| rehearsal.findings)
}

impl DryRun<'_, '_> {
    fn run(&mut self, exists: bool) -> Result<()> {
        let (schema, options) = (self.schema, self.import.options);
        let mut tables = tables::list_tables_to_import(&mut self.import.source, schema)?;
        let mut report = self.import.new_report(schema);
        // The content checks have already listed the excluded objects.
        report.lines.clear();
        let mut assuming = self.import.journal.clone();
        options
            .assumed_objects
            .iter()
            .for_each(|name| assuming.remove_in_memory(JournalRowKind::Created, name));
        let outcomes = [
            self.import.check_can_publish(),
            if options.with_reverse_replication { self.import.check_reverse_replication() } else { Ok(()) },
            schema.check_unchanged(&assuming),
            cutover::sequence_names(&mut self.import.source, schema)
                .and_then(|names| cutover::read_sequences(&mut self.import.source, &names).map(drop)),
        ];
        outcomes.into_iter().filter_map(Result::err).for_each(|error| self.add_problem(error));
        if self.import.journal.phase() == ImportPhase::Following {
            self.import.read_replicated_changes(&mut tables)?;
            self.compare_copied_tables(&tables).unwrap_or_else(|error| self.add_problem(error));
            self.import.compare_definitions(schema, &mut report);
            self.import.compare_properties(schema, &mut report)?;
        } else if let Err(error) = dump::find_program(options, self.import.target.major_version()) {
            report.lines.push(format!("the cutover will not compare the schemas: {error}"));
        }
        self.import.compare_server_settings(&mut report)?;
        self.import.target.run("BEGIN")?;
        if self.import.is_subscribed()? {
            // The subscription's worker waits for the rollback, and so cannot deadlock with this session.
            self.import.set_subscription_enabled(false)?;
        }
        let locale = Locale::read(&mut self.import.source)?.closest_supported_by(&self.import.target);
        if !exists && let Some(error) = self.import.target.try_run(&locale.locale_probe_sql())? {
            self.add_problem(format!("{error}; create the target database yourself"));
        }
        self.lacks_linguistic_collation = !exists && locale.is_linguistic();
        self.load_schema_and_samples(&tables)?;
        self.import.compare_objects_not_in_dump(schema, &mut report)?;
        self.check_routines()?;
        self.findings.extend(report.lines.into_iter().map(Finding::Note));
        self.import.target.run("ROLLBACK")
    }

    fn add_problem(&mut self, text: impl ToString) {
        self.findings.push(Finding::Problem(text.to_string()));
    }

    /// Records a failed step as a problem. If the dry run has only some of the rows, a data error is recorded as a note
    /// instead, because the missing rows may have caused it.
    fn add_failure(&mut self, what: &str, error: &Error) {
        if self.note_if_collation_error(what, error) {
            return;
        }
        let is_about_rows = sqlstate_of(error).is_some_and(|state| {
            ["21", "22", "23", "P0"].iter().any(|class| state.as_str().starts_with(class))
        });
        self.findings.push(match self.has_rows_differing_from_cutover && is_about_rows {
            true => {
                Finding::Note(format!("{what}: {error}; that may be because the dry run lacks some rows"))
            }
            false => Finding::Problem(format!("{what}: {error}")),
        });
    }

    /// If the error may be caused by the dry run's lack of the database's collation, records it as a note and returns
    /// true. Check constraints and partition bounds may hold only under the right sort order.
    fn note_if_collation_error(&mut self, what: &str, error: &Error) -> bool {
        let states = [code::CHECK_VIOLATION, code::INVALID_OBJECT_DEFINITION];
        let may_be = self.lacks_linguistic_collation
            && sqlstate_of(error).is_some_and(|state| states.contains(&state));
        self.findings.extend(may_be.then(|| {
            Finding::Note(format!(
                "{what}: {error}; that may be because the dry run lacks the source's locale; create the target database to try it"
            ))
        }));
        may_be
    }

    /// Compares the tables copied so far. A table that did not change on the source during the catch-up must be
    /// identical on the target.
    fn compare_copied_tables(&mut self, tables: &[Table]) -> Result<()> {
        let import = &mut *self.import;
        let copied: Vec<_> = tables
            .iter()
            .filter(|table| import.journal.contains(JournalRowKind::Copied, &table.name))
            .collect();
        self.has_rows_differing_from_cutover = true;
        let slot = import.journal.slot_name();
        if !import
            .target
            .is_true(&format!("bool_or(subenabled) FROM pg_subscription WHERE subname = '{slot}'"))?
        {
            return Err("the target is not following the source; run the command without --check".into());
        }
        let before = import.source_checksums("reading the source", &copied)?;
        if let Some(stuck) = import.wait_for_subscription()? {
            return Err(stuck.message_with_advice().into());
        }
        let (pairs, after) = (
            import.checksum_on_both_servers(&copied)?,
            import.source_checksums("reading the source again", &copied)?,
        );
        self.has_rows_differing_from_cutover = pairs.iter().any(|[source, target]| source != target);
        for (at, [source, target]) in
            pairs.iter().enumerate().filter(|(_, [source, target])| source != target)
        {
            let name = &copied[at].name;
            self.findings.push(if copied[at].replicated_changes != ReplicatedChanges::All {
                Finding::Note(format!("{name} ({} kB) will be copied by the cutover", copied[at].estimated_bytes >> 10))
            } else if before[at] != *source || after[at] != *source {
                Finding::Note(format!("{name} is being written, and was not compared"))
            } else {
                Finding::Problem(format!(
                    "{name} differs ({} rows on the source, {} on the target); --cutover --recopy fixes that, unless the target computes values differently",
                    source.rows, target.rows
                ))
            });
        }
        Ok(())
    }

    /// Creates the objects that the target lacks, loads sample rows, and refreshes the materialized views.
    fn load_schema_and_samples(&mut self, tables: &[Table]) -> Result<()> {
        let schema = self.schema;
        self.create_entries(schema.pending_entries(&self.import.journal, ..=ImportStage::Definition))?;
        self.import.target_settings = self.import.settings.accepted_by(&mut self.import.target)?;
        let mut entries = schema
            .pending_entries(&self.import.journal, ImportStage::AttachPartitions..=ImportStage::Privilege);
        if self.import.journal.phase() == ImportPhase::Following {
            cutover::sort_indexes_first(&mut entries);
        }
        self.create_entries(entries)?;
        for table in tables {
            let is_due = !self.import.journal.contains(JournalRowKind::Copied, &table.name);
            if is_due && self.relation_exists(&table.name)? {
                self.copy_sample(table)?;
            }
        }
        self.create_entries(
            schema.pending_entries(&self.import.journal, ImportStage::Cutover..ImportStage::EventTrigger),
        )?;
        for (view, error) in self.import.refresh_views(schema)? {
            if self.relation_exists(&view)? {
                self.add_failure(&format!("could not refresh {view}"), &error);
            }
        }
        self.create_entries(schema.pending_entries(&self.import.journal, ImportStage::EventTrigger..))?;
        if self.skipped_entry_count > 0 {
            self.findings.push(Finding::Note(format!(
                "{} objects that depend on failed ones were not tried",
                self.skipped_entry_count
            )));
        }
        Ok(())
    }

    fn relation_exists(&mut self, relation: &str) -> Result<bool> {
        self.import.target.is_true(&format!("to_regclass({}) IS NOT NULL", quote_literal(relation)))
    }

    fn create_entries(&mut self, entries: Vec<&SchemaEntry>) -> Result<()> {
        let options = self.import.options;
        let [here] = self.import.target.query_row("SELECT current_database()")?;
        let [planned, here] =
            [database::target_database_name(options), &here].map(schema::database_reference_sql);
        for entry in entries.into_iter().filter(|entry| !options.assumed_objects.contains(&entry.name)) {
            let (Import { target, target_settings, .. }, sql) =
                (&mut *self.import, entry.statements().replace(&planned, &here));
            if entry.depends_on(&self.failed_entry_ids) {
                self.failed_entry_ids.insert(entry.id);
                self.skipped_entry_count += 1;
            } else if let Err(error) =
                target.with_savepoint(|target| entry.run_sql(&sql, target, target_settings))?
            {
                self.failed_entry_ids.insert(entry.id);
                self.add_failure(&entry.name, &error);
            }
        }
        Ok(())
    }

    fn copy_sample(&mut self, table: &Table) -> Result<()> {
        let Import { options, source, target, target_settings, .. } = &mut *self.import;
        match target
            .with_savepoint(|target| table.copy_sample(SAMPLE_ROWS, source, target, target_settings))?
        {
            Ok([old, new]) => {
                self.has_rows_differing_from_cutover |= old.rows == SAMPLE_ROWS;
                if old != new {
                    self.add_problem(format!(
                        "{}: the target computes or prints its values differently",
                        table.name
                    ));
                }
            }
            Err(error) => {
                // Reconnect, because the source may be in the middle of a COPY.
                *source = Connection::connect_to_source(options)?;
                self.has_rows_differing_from_cutover = true;
                let what = format!("could not copy {}", table.name);
                if !self.note_if_collation_error(&what, &error) {
                    self.add_problem(format!("{what}: {error}"));
                }
            }
        }
        Ok(())
    }

    /// Compiles the functions and procedures, which a real import does not do. Compiling PL/pgSQL does not resolve
    /// names, so their text is also searched for functions and views that only the source has.
    fn check_routines(&mut self) -> Result<()> {
        let mut missing = &BTreeSet::from_iter(self.import.source.query_column(BUILT_IN_NAMES_SQL)?)
            - &BTreeSet::from_iter(self.import.target.query_column(BUILT_IN_NAMES_SQL)?);
        let unbuilt = stub_functions::stub_function_names(&mut self.import.target)?;
        self.findings.extend(stub_functions::stub_function_findings(&mut self.import.target, &unbuilt)?);
        missing.extend(unbuilt);
        self.import.target.run("SET LOCAL check_function_bodies = on")?;
        for entry in
            self.schema.entries.iter().filter(|entry| matches!(&*entry.kind, "FUNCTION" | "PROCEDURE"))
        {
            if !self.failed_entry_ids.contains(&entry.id)
                && let Err(error) = self.import.try_run_with_source_settings(&entry.sql.replacen(
                    "CREATE",
                    "CREATE OR REPLACE",
                    1,
                ))?
            {
                self.findings.push(Finding::Note(format!("{} does not compile: {error}", entry.name)));
            }
            let words =
                entry.sql.split(|c: char| !c.is_alphanumeric() && c != '_').map(str::to_lowercase).collect();
            let notes = missing
                .intersection(&words)
                .map(|name| format!("{} mentions {name}, which the target lacks", entry.name));
            self.findings.extend(notes.map(Finding::Note));
        }
        Ok(())
    }
}
