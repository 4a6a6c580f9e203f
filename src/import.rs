//! Moving a live PostgreSQL database in, as a client of both servers (`src/import/README.md`).

mod check;
pub(crate) mod connection;
mod cutover;
mod database;
mod dump;
mod jobs;
mod journal;
mod large_objects;
mod replication;
mod roles;
mod schema;
mod tables;

pub(crate) use check::{Finding, check};

use crate::error::{Error, Result};
use connection::Connection;
use journal::{Journal, Phase, Record};
use redoubt_commands::remote::ConnectionInfo;
use schema::{Entry, Schema, Stage};
use std::path::PathBuf;
use tables::Table;

/// What the command line says.
pub(crate) struct Options {
    pub source: ConnectionInfo,
    pub target: ConnectionInfo,
    /// The connection string by which the target reaches the source.
    pub subscription: String,
    pub jobs: usize,
    pub exclude: Vec<String>,
    pub assume: Vec<String>,
    pub pg_dump: Option<PathBuf>,
}

/// One run of the command. No other run works on the same target database meanwhile.
struct Import<'a> {
    options: &'a Options,
    source: Connection,
    target: Connection,
    journal: Journal,
}

/// Begins or resumes an import, and returns when the target has caught up with the source.
pub(crate) fn follow(options: &Options) -> Result<()> {
    let (mut import, schema) = Import::open(options)?;
    if import.journal.phase() == Phase::Verified {
        return Err("a cutover was interrupted; finish it with --cutover".into());
    }
    import.follow(&schema).map(drop)
}

/// Finishes an import.
pub(crate) fn cut_over(options: &Options, recopies: bool) -> Result<cutover::Verified> {
    let (mut import, schema) = Import::open(options)?;
    let verified = if import.journal.phase() == Phase::Verified {
        import.verify_again(&schema)?
    } else {
        let tables = import.follow(&schema)?;
        import.cut_over(&schema, &tables, recopies)?
    };
    import.clean_up(&schema.pending(&import.journal, Stage::EventTrigger..))?;
    Ok(verified)
}

/// Removes what an import has set up for itself on both servers.
pub(crate) fn abort(options: &Options) -> Result<()> {
    let (mut source, mut target) = (Connection::source(options)?, Connection::target(options)?);
    jobs::lock_out_other_runs(&mut target)?;
    let journal = Journal::read(&mut target)?;
    if journal.phase() == Phase::New {
        return Err("no import into this database is under way".into());
    }
    journal.check_source(&replication::identify(options, &mut source)?)?;
    Import { options, source, target, journal }.clean_up(&[])
}

impl<'a> Import<'a> {
    /// Changes nothing until both servers have passed the checks.
    fn open(options: &'a Options) -> Result<(Self, Schema)> {
        let mut source = Connection::source(options)?;
        let (mut target, exists) = database::connect(options)?;
        jobs::lock_out_other_runs(&mut target)?;
        let mut journal = Journal::read(&mut target)?;
        refuse_problems(check::prerequisites(options, &mut source, &mut target, &journal, exists)?)?;
        let identity = replication::identify(options, &mut source)?;
        journal.check_source(&identity)?;
        let schema = Schema::read(options, &mut source, &mut target, &journal)?;
        if journal.phase() == Phase::New {
            refuse_problems(check::contents(&mut source, &schema)?)?;
            if !exists {
                database::create(options, &mut source, &mut target)?;
                target = Connection::target(options)?;
                jobs::lock_out_other_runs(&mut target)?;
            }
            journal = Journal::create(&mut target, &identity)?;
        }
        let mut import = Import { options, source, target, journal };
        import.target.run(&schema.record_choices(options))?;
        import.reread_journal()?;
        Ok((import, schema))
    }

    fn reread_journal(&mut self) -> Result<()> {
        Journal::read(&mut self.target).map(|journal| self.journal = journal)
    }

    fn follow(&mut self, schema: &Schema) -> Result<Vec<Table>> {
        let mut tables = tables::list(&mut self.source, schema)?;
        let is_subscribed = self.is_subscribed()?;
        if is_subscribed {
            self.read_publications(&mut tables)?;
        }
        schema.check_unchanged(&self.journal)?;
        if self.journal.phase() == Phase::Following {
            // Of what was added meanwhile, all that depends on rows waits for the cutover.
            self.create(&schema.pending(&self.journal, ..=Stage::Definition))?;
            return self.catch_up().map(|()| tables);
        }
        tracing::info!("creating roles and the schema");
        self.create(&schema.pending(&self.journal, ..=Stage::Attachment))?;
        if !is_subscribed {
            self.subscribe(&tables)?;
        }
        let is_due =
            |table: &&Table| !table.is_configuration && !self.journal.has(Record::Copied, &table.name);
        let due: Vec<&Table> = tables.iter().filter(is_due).collect();
        self.copy(&due)?;
        self.ignore_uncopied_tables()?;
        large_objects::copy_ahead(self.options, &mut self.source)?;
        self.create_indexes(schema, &tables)?;
        // Tables of different snapshots agree with each other only now.
        self.catch_up()?;
        let constraints = schema.early_constraints(&mut self.source, &self.journal, &tables)?;
        if !constraints.is_empty() {
            tracing::info!("creating foreign keys and privileges");
            self.set_enabled(false)?;
            let created = self.create(&constraints);
            created.and(self.catch_up())?;
        }
        self.target.run(&journal::reach(Phase::Following))?;
        self.reread_journal().map(|()| tables)
    }

    fn create(&mut self, entries: &[&Entry]) -> Result<()> {
        entries.iter().try_for_each(|entry| self.target.transaction(|target| entry.create(target)))?;
        self.reread_journal()
    }

    /// One job has all indexes of a table, because constraints lock it exclusively.
    fn create_indexes(&mut self, schema: &Schema, tables: &[Table]) -> Result<()> {
        let mut indexes = schema.pending_indexes(&self.journal);
        let work: Vec<_> =
            tables.iter().map(|table| (table, indexes.remove(&table.oid).unwrap_or_default())).collect();
        jobs::run(
            self.options,
            "indexing",
            &work,
            |(table, _)| table.bytes,
            |job, (table, entries)| {
                entries.iter().try_for_each(|entry| job.target.transaction(|target| entry.create(target)))?;
                job.target.run(&format!("ANALYZE {}", table.name))
            },
        )?;
        // Those of partitioned tables and materialized views have no rows to read.
        self.create(&indexes.into_values().flatten().collect::<Vec<_>>())
    }

    /// The journal goes last, so that an interrupted run can be repeated.
    fn clean_up(&mut self, event_triggers: &[&Entry]) -> Result<()> {
        let (is_subscribed, slot) = (self.is_subscribed()?, self.journal.slot());
        if is_subscribed {
            self.set_enabled(false)?;
        }
        self.unpublish()?;
        self.target.transaction(|target| {
            if is_subscribed {
                target.run(&format!(
                    "ALTER SUBSCRIPTION {slot} SET (slot_name = NONE); DROP SUBSCRIPTION {slot}"
                ))?;
            }
            target.run(journal::DROP)?;
            event_triggers.iter().try_for_each(|entry| entry.run(target))
        })
    }
}

/// Logs the notes.
fn refuse_problems(findings: Vec<Finding>) -> Result<()> {
    let (problems, notes): (Vec<_>, Vec<_>) = findings.into_iter().partition(Finding::is_problem);
    if !problems.is_empty() {
        return Err(refusal("the import cannot run", problems));
    }
    notes.iter().for_each(|note| tracing::warn!("{note}"));
    Ok(())
}

/// A reason with a list below it.
fn refusal(reason: &str, items: impl IntoIterator<Item = impl std::fmt::Display>) -> Error {
    Error::Refused(items.into_iter().fold(format!("{reason}:"), |text, item| format!("{text}\n  {item}")))
}
