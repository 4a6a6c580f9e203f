//! Migrates a live PostgreSQL database into a cluster, as a client of both servers (`src/import/README.md`).

mod catch_up;
mod check;
mod collation;
pub(crate) mod connection;
mod cutover;
mod database;
mod dry_run;
mod dump;
mod equivalence;
mod jobs;
mod journal;
mod large_objects;
mod padding;
mod rds;
mod reference_systems;
mod replication;
mod report;
mod reverse_replication;
mod role_changes;
mod roles;
mod schema;
mod settings;
mod stub_functions;
mod tables;
mod unused_extensions;

pub(crate) use check::{Finding, check};
pub(crate) use reverse_replication::switch_back;

use crate::error::{Context, Error, Result};
use connection::Connection;
use journal::{ImportJournal, ImportPhase};
use redoubt_commands::remote::ConnectionInfo;
use schema::{ImportStage, Schema, SchemaEntry};
use settings::{ServerAcceptedSettings, Settings};
use std::path::PathBuf;
use tables::Table;

/// The import's command-line options.
pub(crate) struct Options {
    pub source: ConnectionInfo,
    pub target: ConnectionInfo,
    /// The connection parameters with which the target's subscription connects to the source.
    pub subscription_connection: ConnectionInfo,
    /// The connection with which the source reaches the target, for reverse replication.
    pub reverse_connection: ConnectionInfo,
    pub with_reverse_replication: bool,
    /// Whether the source and target are swapped for reverse replication, so that `source` is the Redoubt cluster.
    pub is_reverse_replication: bool,
    pub recopy: bool,
    pub jobs: usize,
    pub exclude: Vec<String>,
    pub assumed_objects: Vec<String>,
    pub pg_dump: Option<PathBuf>,
}

impl Options {
    fn reversed(&self) -> Options {
        Options {
            source: self.target.clone(),
            target: self.source.clone(),
            subscription_connection: self.reverse_connection.clone(),
            reverse_connection: self.subscription_connection.clone(),
            is_reverse_replication: !self.is_reverse_replication,
            exclude: Vec::new(),
            assumed_objects: Vec::new(),
            pg_dump: self.pg_dump.clone(),
            ..*self
        }
    }

    /// Returns the names that messages use for `source` and `target`.
    fn source_and_target_labels(&self) -> [&'static str; 2] {
        if self.is_reverse_replication { ["target", "source"] } else { ["source", "target"] }
    }
}

/// What `--abort` has aborted.
pub(crate) enum AbortedOperation {
    Import,
    ReverseReplication,
}

/// One run of the import command. No other run can work on the same target database at the same time.
struct Import<'a> {
    options: &'a Options,
    source: Connection,
    target: Connection,
    journal: ImportJournal,
    /// The source database's settings.
    settings: Settings,
    /// The source database's settings, limited to those that the target accepts.
    target_settings: ServerAcceptedSettings,
}

/// Starts or resumes an import, and returns when the target has caught up with the source.
pub(crate) fn import_and_catch_up(options: &Options) -> Result<()> {
    let (mut import, schema) = Import::open(options)?;
    if import.journal.phase() == ImportPhase::Verified {
        return Err("a cutover was interrupted; finish it with --cutover".into());
    }
    import.copy_and_catch_up(&schema).map(drop)
}

/// Finishes an import with the cutover.
pub(crate) fn cut_over(options: &Options) -> Result<cutover::VerificationSummary> {
    if options.with_reverse_replication
        && let Some(verified) = add_reverse_replication(options)?
    {
        return Ok(verified);
    }
    let (mut import, schema) = Import::open(options)?;
    let compared = if import.journal.phase() == ImportPhase::Verified {
        let compared = import.resume_cutover(&schema)?;
        import.target.run("BEGIN")?;
        import.copy_role_changes(&schema)?;
        import.target.run("COMMIT").map(|()| compared)?
    } else {
        let tables = import.copy_and_catch_up(&schema)?;
        import.cut_over(&schema, &tables)?
    };
    let mut report = import.compare_servers(&schema)?;
    if options.with_reverse_replication {
        report.lines.extend(import.start_reverse_replication(&schema)?);
    }
    // An event trigger that logs the cleanup would change rows that have already been compared.
    import.source.disable_event_triggers()?;
    import.clean_up(&schema.pending_entries(&import.journal, ImportStage::EventTrigger..))?;
    Ok(compared.summary(report))
}

/// Sets up reverse replication after a cutover that was done without it. Returns `None` if the cutover has not happened
/// yet.
fn add_reverse_replication(options: &Options) -> Result<Option<cutover::VerificationSummary>> {
    let (mut target, exists) = database::connect(options)?;
    jobs::acquire_import_run_lock(&mut target)?;
    let journal = ImportJournal::read(&mut target)?;
    let is_done = exists
        && journal.phase() == ImportPhase::New
        && !target.query_column(check::TARGET_NOT_EMPTY_SQL)?.is_empty();
    let mut import = Import::new(options, Connection::connect_to_source(options)?, target, journal)?;
    import.check_reverse_replication()?;
    if !is_done {
        return import.target.run("SELECT pg_advisory_unlock_all()").map(|()| None);
    }
    let schema = Schema::read(options, &mut import.source, &mut import.target, &import.journal)?;
    import
        .verify_after_cutover(&schema)
        .context("the target database is neither empty nor the source's copy")?;
    let mut report = import.new_report(&schema);
    report.lines.extend(import.start_reverse_replication(&schema)?);
    // The cluster may be in use, and the slot lacks the changes made before it was created.
    let compared = import
        .verify_after_cutover(&schema)
        .context("reverse replication is running, but the source may lack rows until --go-back --recopy; --abort stops it")?;
    Ok(Some(compared.summary(report)))
}

/// Removes everything that an import or its reverse replication has set up on both servers.
pub(crate) fn abort(options: &Options) -> Result<AbortedOperation> {
    let (mut source, mut target) =
        (Connection::connect_to_source(options)?, Connection::connect_to_target(options)?);
    jobs::acquire_import_run_lock(&mut target)?;
    let (journal, had_way_back) = (
        ImportJournal::read(&mut target)?,
        reverse_replication::remove_reverse_replication(options, &mut target)?,
    );
    if journal.phase() == ImportPhase::New {
        return if had_way_back {
            Ok(AbortedOperation::ReverseReplication)
        } else {
            Err("no import into this database is in progress".into())
        };
    }
    journal.check_source(&replication::source_database_identity(options, &mut source)?)?;
    Import::new(options, source, target, journal)?.clean_up(&[]).map(|()| AbortedOperation::Import)
}

impl<'a> Import<'a> {
    fn new(
        options: &'a Options,
        source: Connection,
        mut target: Connection,
        journal: ImportJournal,
    ) -> Result<Self> {
        let settings = Settings::read(options.source_and_target_labels()[0], &options.source)?;
        let target_settings = target.with_transaction(|target| settings.accepted_by(target))?;
        Ok(Import { options, source, target, journal, settings, target_settings })
    }

    /// Connects to both servers and opens or creates the journal. Changes nothing until both have passed the checks.
    fn open(options: &'a Options) -> Result<(Self, Schema)> {
        let mut source = Connection::connect_to_source(options)?;
        let (mut target, exists) = database::connect(options)?;
        jobs::acquire_import_run_lock(&mut target)?;
        let mut journal = ImportJournal::read(&mut target)?;
        fail_on_problems(check::check_prerequisites(options, &mut source, &mut target, &journal, exists)?)?;
        let identity = replication::source_database_identity(options, &mut source)?;
        journal.check_source(&identity)?;
        let schema = Schema::read(options, &mut source, &mut target, &journal)?;
        if journal.phase() == ImportPhase::New {
            fail_on_problems(check::check_contents(&mut source, &mut target, &schema, &journal)?)?;
            if !exists {
                database::create(options, &mut source, &mut target)?;
                target = Connection::connect_to_target(options)?;
                jobs::acquire_import_run_lock(&mut target)?;
            }
            journal = ImportJournal::create(&mut target, &identity)?;
        }
        let mut import = Import::new(options, source, target, journal)?;
        import.target.run(&schema.journal_options_sql(options))?;
        import.reread_journal()?;
        Ok((import, schema))
    }

    fn reread_journal(&mut self) -> Result<()> {
        ImportJournal::read(&mut self.target).map(|journal| self.journal = journal)
    }

    fn copy_and_catch_up(&mut self, schema: &Schema) -> Result<Vec<Table>> {
        let mut tables = tables::list_tables_to_import(&mut self.source, schema)?;
        let is_subscribed = self.is_subscribed()?;
        if is_subscribed {
            self.update_publication_and_subscription()?;
            self.read_replicated_changes(&mut tables)?;
        }
        schema.check_unchanged(&self.journal)?;
        let is_following = self.journal.phase() == ImportPhase::Following;
        if !is_following {
            tracing::info!("creating roles and the schema");
        }
        // Of the objects added since the import began, those that depend on rows are deferred until the cutover.
        let last_stage = if is_following { ImportStage::Definition } else { ImportStage::AttachPartitions };
        self.create_schema_entries(&schema.pending_entries(&self.journal, ..=last_stage))?;
        // A setting may name an object, such as a text search configuration.
        self.target_settings = self.target.with_transaction(|target| self.settings.accepted_by(target))?;
        self.set_apply_worker_settings(true)?;
        if !is_subscribed {
            self.subscribe(&tables)?;
        }
        self.copy_pending_tables(&tables)?;
        if is_following {
            return self.catch_up(schema, &tables).map(|()| tables);
        }
        large_objects::copy_before_cutover(self.options, &mut self.source)?;
        self.create_indexes(schema, &tables)?;
        // Tables copied under different snapshots are consistent with each other only after this catch-up.
        self.catch_up(schema, &tables)?;
        let constraints = schema.constraints_before_cutover(&mut self.source, &self.journal, &tables)?;
        if !constraints.is_empty() {
            tracing::info!("creating foreign keys and privileges");
            self.set_subscription_enabled(false)?;
            let created = self.create_schema_entries(&constraints);
            created.and(self.catch_up(schema, &tables))?;
        }
        self.target.run(&journal::insert_phase_row_sql(ImportPhase::Following))?;
        self.reread_journal().map(|()| tables)
    }

    fn create_schema_entries(&mut self, entries: &[&SchemaEntry]) -> Result<()> {
        entries.iter().try_for_each(|entry| {
            self.target.with_transaction(|target| entry.create(target, &self.target_settings))
        })?;
        self.reread_journal()
    }

    /// Runs statements under a savepoint, with the source database's settings.
    fn try_run_with_source_settings(&mut self, sql: &str) -> Result<Result<()>> {
        self.target.with_savepoint(|target| {
            self.target_settings.with_loading_settings(target, |target| target.run(sql))
        })
    }

    /// Creates the indexes in parallel. One job creates all indexes of a table, because adding a constraint locks the
    /// table exclusively.
    fn create_indexes(&mut self, schema: &Schema, tables: &[Table]) -> Result<()> {
        let (mut indexes, environment) = (schema.pending_indexes(&self.journal), &self.target_settings);
        let work: Vec<_> =
            tables.iter().map(|table| (table, indexes.remove(&table.oid).unwrap_or_default())).collect();
        jobs::run_parallel(
            self.options,
            "indexing",
            &work,
            |(table, _)| table.estimated_bytes,
            |job, (table, entries)| {
                entries.iter().try_for_each(|entry| {
                    job.target.with_transaction(|target| entry.create(target, environment))
                })?;
                table.analyze(&mut job.target, environment)
            },
        )?;
        // The indexes of partitioned tables and materialized views have no rows to read.
        self.create_schema_entries(&indexes.into_values().flatten().collect::<Vec<_>>())
    }

    /// Removes the replication objects and the journal. The journal is dropped last, so that an interrupted run can be
    /// repeated.
    fn clean_up(&mut self, event_triggers: &[&SchemaEntry]) -> Result<()> {
        if self.is_subscribed()? {
            self.set_subscription_enabled(false)?;
        }
        self.drop_replication_objects()?;
        self.target.run("BEGIN")?;
        self.unsubscribe()?;
        self.set_apply_worker_settings(false)?;
        self.target.run(journal::DROP_JOURNAL_SQL)?;
        event_triggers
            .iter()
            .try_for_each(|entry| entry.run_statements(&mut self.target, &self.target_settings))?;
        self.target.run("COMMIT")
    }
}

/// Fails if any finding is a problem. Otherwise logs the findings.
fn fail_on_problems(findings: Vec<Finding>) -> Result<()> {
    let (problems, notes): (Vec<_>, Vec<_>) = findings.into_iter().partition(Finding::is_problem);
    if !problems.is_empty() {
        return Err(error_with_list("the import cannot run", problems));
    }
    notes.iter().for_each(|note| tracing::warn!("{note}"));
    Ok(())
}

/// Returns an error with a reason, followed by a list of items.
fn error_with_list(reason: &str, items: impl IntoIterator<Item = impl std::fmt::Display>) -> Error {
    Error::Rejected(items.into_iter().fold(format!("{reason}:"), |text, item| format!("{text}\n  {item}")))
}
