//! The cutover at the end of an import: copies what logical replication leaves out, and verifies that both databases
//! have the same contents.

use super::connection::{Connection, sqlstate_of};
use super::journal::{self, ImportPhase};
use super::large_objects::{self, LargeObjects};
use super::replication::POLL_INTERVAL;
use super::report::ComparisonReport;
use super::schema::{ImportStage, Schema, SchemaEntry};
use super::tables::{self, Checksum, ReplicatedChanges, Table};
use super::{Import, check, error_with_list, jobs};
use crate::error::{Context, Error, Result};
use redoubt_error::code;
use redoubt_functions::quote_literal;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// A query for the source database's open and prepared transactions that have written something. It uses only columns
/// that any role can read. It skips autovacuum workers, which it recognises by their having no user.
const OPEN_WRITE_TRANSACTIONS_SQL: &str = "
    SELECT backend_xid::text, 'process ' || pid FROM pg_stat_activity
    WHERE datname = current_database() AND backend_xid IS NOT NULL AND usesysid IS NOT NULL
    UNION ALL SELECT transaction::text, 'prepared transaction ' || gid FROM pg_prepared_xacts WHERE database = current_database()";
const CURRENT_SNAPSHOT_SQL: &str = "SELECT pg_current_snapshot()";
/// The maximum number of times that the source is read again because a transaction committed during the previous read.
const MAX_SOURCE_REREADS: usize = 2;
const SEQUENCES_PER_QUERY: usize = 256;
/// A query that generates the statements to drop and re-create the foreign keys between partitioned tables.
const PARTITIONED_FOREIGN_KEYS_SQL: &str = "
    SELECT format('ALTER TABLE %s DROP CONSTRAINT %I;', conrelid::regclass, conname),
        format('ALTER TABLE %s ADD CONSTRAINT %I %s; COMMENT ON CONSTRAINT %2$I ON %1$s IS %4$L;',
            conrelid::regclass, conname, pg_get_constraintdef(oid), obj_description(oid, 'pg_constraint'))
    FROM pg_constraint WHERE contype = 'f' AND conparentid = 0
      AND ARRAY[conrelid, confrelid] <@ ARRAY(SELECT partrelid FROM pg_partitioned_table)";

/// A summary of the data that was read from both servers and found to be identical.
pub(crate) struct VerificationSummary {
    table_count: usize,
    rows: u64,
    sequences: usize,
    large_objects: usize,
    report: ComparisonReport,
}

/// The target's contents as they were verified. The source must still match them.
pub(super) struct VerifiedContents {
    /// The source's snapshot from before the comparison. If the source still reports the same snapshot, no transaction
    /// has committed since.
    source_snapshot: Option<[String; 1]>,
    checksums: Vec<Checksum>,
    large_objects: LargeObjects,
    /// Each sequence's name, `last_value` and `is_called`.
    sequences: Vec<[String; 3]>,
}

impl VerifiedContents {
    pub(super) fn summary(&self, report: ComparisonReport) -> VerificationSummary {
        VerificationSummary {
            table_count: self.checksums.len(),
            rows: self.checksums.iter().map(|checksum| checksum.rows).sum(),
            sequences: self.sequences.len(),
            large_objects: self.large_objects.len(),
            report,
        }
    }
}

impl std::fmt::Display for VerificationSummary {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let VerificationSummary { table_count: tables, rows, sequences, large_objects, report } = self;
        write!(
            f,
            "Compared and equal: {tables} tables with {rows} rows, {sequences} sequences, {large_objects} large objects."
        )?;
        let others: Vec<_> =
            report.equal_counts_by_kind.iter().map(|(kind, count)| format!("{count} {kind}")).collect();
        if !others.is_empty() {
            write!(f, "\nAlso equal: {}.", others.join(", "))?;
        }
        report.lines.iter().try_for_each(|line| write!(f, "\n{line}"))
    }
}

impl Import<'_> {
    /// Performs the cutover. If it fails, the target continues to replicate from the source.
    pub(super) fn cut_over(&mut self, schema: &Schema, tables: &[Table]) -> Result<VerifiedContents> {
        // Try the roles first, so that a failure does not cost the time of the comparison.
        self.target.run("BEGIN")?;
        self.copy_role_changes(schema)?;
        self.target.run("ROLLBACK")?;
        self.wait_for_writers()?;
        self.catch_up(schema, tables)?;
        self.set_subscription_enabled(false)?;
        self.verify(schema, &Vec::from_iter(tables)).inspect_err(|_| {
            if let Err(error) = self.target.run("ROLLBACK").and_then(|()| self.set_subscription_enabled(true))
            {
                tracing::warn!(
                    "the target will not follow the source until the command is run again: {error}"
                );
            }
        })
    }

    /// Waits for the source's currently open write transactions. Later ones are ignored, so that the wait ends on a
    /// busy source too.
    pub(super) fn wait_for_writers(&mut self) -> Result<()> {
        let open: Vec<[String; 2]> = self.source.query_rows(OPEN_WRITE_TRANSACTIONS_SQL)?;
        open.iter().for_each(|[_, who]| {
            tracing::info!("waiting for the {}'s {who}", self.options.source_and_target_labels()[0])
        });
        while self.source.query_rows(OPEN_WRITE_TRANSACTIONS_SQL)?.iter().any(|writer| open.contains(writer))
        {
            std::thread::park_timeout(POLL_INTERVAL);
        }
        Ok(())
    }

    pub(super) fn verify(&mut self, schema: &Schema, tables: &[&Table]) -> Result<VerifiedContents> {
        let compared = VerifiedContents {
            source_snapshot: Some(self.source.query_row(CURRENT_SNAPSHOT_SQL)?),
            checksums: self.synchronize_tables(tables)?,
            large_objects: self.synchronize_large_objects()?,
            sequences: self.synchronize_sequences(schema)?,
        };
        self.target.run("BEGIN")?;
        if !self.options.is_reverse_replication {
            self.create_remaining_objects(schema)?;
            self.target.run(&journal::insert_phase_row_sql(ImportPhase::Verified))?;
        }
        if let Some((view, error)) = self.refresh_views(schema)?.into_iter().next() {
            return Err(error).context(format!("could not refresh {view}"));
        }
        if let Some(change) = self.describe_source_change(&compared, schema, tables)? {
            return Err(format!(
                "the {} is still in use: {change}",
                self.options.source_and_target_labels()[0]
            )
            .into());
        }
        if !self.options.is_reverse_replication {
            self.copy_role_changes(schema)?;
        }
        self.target.run("COMMIT")?;
        if !self.options.is_reverse_replication {
            self.reread_journal()?;
        }
        Ok(compared)
    }

    fn create_remaining_objects(&mut self, schema: &Schema) -> Result<()> {
        tracing::info!("creating the remaining objects");
        let mut entries = schema.pending_entries(&self.journal, ..ImportStage::EventTrigger);
        sort_indexes_first(&mut entries);
        for stage in entries.chunk_by(|one, next| one.stage == next.stage) {
            if stage[0].stage == ImportStage::AttachPartitions {
                self.attach_partitions(stage.to_vec())?;
            } else {
                stage.iter().try_for_each(|entry| entry.create(&mut self.target, &self.target_settings))?;
            }
        }
        Ok(())
    }

    /// Attaches new partitions. If a partition's rows reference another new partition, the referenced one is attached
    /// first. If two reference each other, the foreign keys are dropped and re-created, which scans the whole tables.
    fn attach_partitions(&mut self, mut entries: Vec<&SchemaEntry>) -> Result<()> {
        loop {
            let mut postponed = Vec::new();
            for entry in &entries {
                match self.try_run_with_source_settings(&entry.sql)? {
                    Ok(()) => self.target.run(&entry.journal_insert_sql())?,
                    Err(error) if sqlstate_of(&error) == Some(code::FOREIGN_KEY_VIOLATION) => {
                        postponed.push(*entry)
                    }
                    Err(error) => return Err(entry.creation_error(error)),
                }
            }
            match postponed.len() {
                0 => return Ok(()),
                left if left == entries.len() => break,
                _ => entries = postponed,
            }
        }
        let (dropping, creating): (String, String) = self
            .target
            .query_rows::<2>(PARTITIONED_FOREIGN_KEYS_SQL)?
            .into_iter()
            .map(<(_, _)>::from)
            .unzip();
        self.target.run(&dropping)?;
        entries.iter().try_for_each(|entry| entry.create(&mut self.target, &self.target_settings))?;
        self.try_run_with_source_settings(&creating)?
    }

    /// Resumes a cutover that was interrupted during cleanup.
    pub(super) fn resume_cutover(&mut self, schema: &Schema) -> Result<VerifiedContents> {
        schema.check_unchanged(&self.journal)?;
        let compared = match schema.pending_entries(&self.journal, ..ImportStage::EventTrigger).first() {
            Some(entry) => Err(format!("{} is new", entry.name).into()),
            None => self.verify_after_cutover(schema),
        };
        compared.map_err(|error| {
            format!("a cutover was interrupted, and {error}; --abort leaves both as they are").into()
        })
    }

    /// Compares both databases again, after the cutover. Nothing is copied, because either database may have been
    /// written to since then.
    pub(super) fn verify_after_cutover(&mut self, schema: &Schema) -> Result<VerifiedContents> {
        let tables = tables::list_tables_to_import(&mut self.source, schema)?;
        let tables = Vec::from_iter(&tables);
        let checksums = jobs::run_parallel(
            self.options,
            "reading the target",
            &tables,
            |table| table.estimated_bytes,
            |job, table| table.compute_checksum(&mut job.target),
        )?;
        let compared = VerifiedContents {
            source_snapshot: None,
            checksums,
            large_objects: large_objects::read_fingerprints(&mut self.target)?,
            sequences: read_sequences(&mut self.target, &sequence_names(&mut self.source, schema)?)?,
        };
        match self.describe_source_change(&compared, schema, &tables)? {
            Some(change) => Err(format!("one side has been used since: {change}").into()),
            None => Ok(compared),
        }
    }

    /// Compares the tables, re-copying those that differ where that is allowed. Returns the checksums, which then match
    /// on both servers.
    fn synchronize_tables(&mut self, tables: &[&Table]) -> Result<Vec<Checksum>> {
        let (recopies, [from, to]) = (self.options.recopy, self.options.source_and_target_labels());
        let mut pairs = self.checksum_on_both_servers(tables)?;
        let differing: Vec<usize> = (0..tables.len()).filter(|at| pairs[*at][0] != pairs[*at][1]).collect();
        let stale: Vec<&Table> = differing.iter().map(|at| tables[*at]).collect();
        let may_copy = |table: &Table| recopies || table.replicated_changes != ReplicatedChanges::All;
        let copies = stale.iter().all(|table| may_copy(table));
        if copies {
            self.copy_tables(&stale)?;
            stale.iter().try_for_each(|table| table.analyze(&mut self.target, &self.target_settings))?;
            differing
                .into_iter()
                .zip(self.checksum_on_both_servers(&stale)?)
                .for_each(|(at, pair)| pairs[at] = pair);
        }
        if pairs.iter().all(|[source, target]| source == target) {
            return Ok(pairs.into_iter().map(|[source, _]| source).collect());
        }
        let wrong = tables
            .iter()
            .zip(&pairs)
            .filter(|(table, [source, target])| source != target && (copies || !may_copy(table)));
        let lines = wrong.map(|(table, [source, target])| {
            format!("{} ({} rows on the {from}, {} on the {to})", table.name, source.rows, target.rows)
        });
        let reason = match copies {
            true => {
                format!(
                    "checksums differ after a new copy; the {from} is still in use, or the {to} computes or prints values differently"
                )
            }
            false => {
                format!("checksums differ; stop the {from}'s writers, or use --recopy if they have stopped")
            }
        };
        Err(error_with_list(&reason, lines))
    }

    /// Returns the source's and the target's checksum of each table.
    pub(super) fn checksum_on_both_servers(&self, tables: &[&Table]) -> Result<Vec<[Checksum; 2]>> {
        jobs::run_parallel(
            self.options,
            "comparing",
            tables,
            |table| table.estimated_bytes,
            |job, table| {
                std::thread::scope(|scope| {
                    let of_source = scope.spawn(|| table.compute_checksum(&mut job.source));
                    let of_target = table.compute_checksum(&mut job.target)?;
                    Ok([of_source.join().expect("a query does not panic")?, of_target])
                })
            },
        )
    }

    pub(super) fn source_checksums(&self, label: &str, tables: &[&Table]) -> Result<Vec<Checksum>> {
        jobs::run_parallel(
            self.options,
            label,
            tables,
            |table| table.estimated_bytes,
            |job, table| table.compute_checksum(&mut job.source),
        )
    }

    fn synchronize_large_objects(&mut self) -> Result<LargeObjects> {
        let wanted = large_objects::read_fingerprints(&mut self.source)?;
        if large_objects::sync_large_objects(self.options, &wanted)?
            && large_objects::read_fingerprints(&mut self.target)? != wanted
        {
            return Err("large objects differ after a new copy; the source may still be in use".into());
        }
        Ok(wanted)
    }

    fn synchronize_sequences(&mut self, schema: &Schema) -> Result<Vec<[String; 3]>> {
        let names = sequence_names(&mut self.source, schema)?;
        let values = read_sequences(&mut self.source, &names)?;
        let setval = |row: &[String; 3]| {
            format!("SELECT setval({});", row.each_ref().map(|text| quote_literal(text)).join(", "))
        };
        for some in values.chunks(SEQUENCES_PER_QUERY) {
            self.target.run(&some.iter().map(setval).collect::<String>())?;
        }
        if read_sequences(&mut self.target, &names)? != values {
            return Err("sequences differ after they were set; the target is already in use".into());
        }
        Ok(values)
    }

    /// Refreshes the materialized views that are populated on the source, in dump order and with their owners'
    /// settings. Returns those that fail.
    pub(super) fn refresh_views(&mut self, schema: &Schema) -> Result<Vec<(String, Error)>> {
        let views = self.source.query_rows(&format!(
            "SELECT oid::regclass, relowner FROM unnest({}) WITH ORDINALITY v (oid, at) JOIN pg_class USING (oid) WHERE relispopulated ORDER BY at",
            schema.oid_array_sql("MATERIALIZED VIEW")
        ))?;
        let mut environments = BTreeMap::new();
        for owner in views.iter().map(|[_, owner]| owner).collect::<BTreeSet<_>>() {
            environments.insert(
                owner.clone(),
                self.settings.for_role(&mut self.source, owner)?.accepted_by(&mut self.target)?,
            );
        }
        self.target.run("SET LOCAL row_security = on")?;
        if self.options.is_reverse_replication {
            // Empty all views first, so that none is filled from the stale rows of another.
            for [view, _] in &views {
                self.target_settings.run_with_user_settings(
                    &mut self.target,
                    &format!("REFRESH MATERIALIZED VIEW {view} WITH NO DATA"),
                )?;
            }
        }
        let (mut queue, mut postponed, mut failed) = (VecDeque::from(views), 0, Vec::new());
        while let Some([view, owner]) = queue.pop_front() {
            let sql = format!("REFRESH MATERIALIZED VIEW {view}; ANALYZE {view}");
            match self
                .target
                .with_savepoint(|target| environments[&owner].run_with_user_settings(target, &sql))?
                .err()
            {
                None => postponed = 0,
                // The view reads another that is not populated yet, for example through a function.
                Some(error)
                    if sqlstate_of(&error) == Some(code::OBJECT_NOT_IN_PREREQUISITE_STATE)
                        && postponed < queue.len() =>
                {
                    queue.push_back([view, owner]);
                    postponed += 1;
                }
                Some(error) => failed.push((view, error)),
            }
        }
        self.target.run("SET LOCAL row_security = off").map(|()| failed)
    }

    /// Describes a change on the source since it was compared, or returns `None` if there is none.
    fn describe_source_change(
        &mut self,
        compared: &VerifiedContents,
        schema: &Schema,
        tables: &[&Table],
    ) -> Result<Option<String>> {
        let mut seen = compared.source_snapshot.clone();
        for rereads in 0..=MAX_SOURCE_REREADS {
            let current = Schema::read(self.options, &mut self.source, &mut self.target, &self.journal)?;
            // The dump omits the relations that the role cannot read.
            let unreadable = self.source.query_rows(check::UNREADABLE_RELATIONS_SQL)?;
            if current.definitions_with_oids() != schema.definitions_with_oids()
                || unreadable.iter().any(|[name, _]| !schema.excluded_object_names.contains(name))
            {
                return Ok(Some("its schema has changed".into()));
            }
            if let Some([_, who]) = self.source.query_rows(OPEN_WRITE_TRANSACTIONS_SQL)?.pop() {
                return Ok(Some(format!("{who} is writing")));
            }
            let snapshot = Some(self.source.query_row(CURRENT_SNAPSHOT_SQL)?);
            if snapshot == seen {
                break;
            }
            // The commits may have come from autovacuum, or from another database.
            if rereads == MAX_SOURCE_REREADS {
                tracing::warn!(
                    "the source's server keeps committing, perhaps in other databases; a write during the last read would be missed"
                );
                break;
            }
            seen = snapshot;
            let now = self.source_checksums("reading the source again", tables)?;
            if let Some(at) = (0..tables.len()).find(|at| now[*at] != compared.checksums[*at]) {
                return Ok(Some(format!("{} has changed", tables[at].name)));
            }
            if large_objects::read_fingerprints(&mut self.source)? != compared.large_objects {
                return Ok(Some("a large object has changed".into()));
            }
        }
        let names: Vec<String> = compared.sequences.iter().map(|[name, ..]| name.clone()).collect();
        Ok((read_sequences(&mut self.source, &names)? != compared.sequences)
            .then(|| "a sequence has changed".into()))
    }
}

/// Sorts the entries so that indexes come first. A new partition's indexes must exist before it is attached, because
/// attaching it would otherwise create them implicitly.
pub(super) fn sort_indexes_first(entries: &mut [&SchemaEntry]) {
    entries.sort_by_key(|entry| entry.stage != ImportStage::Index);
}

pub(super) fn sequence_names(source: &mut Connection, schema: &Schema) -> Result<Vec<String>> {
    source.query_column(&format!(
        "SELECT c.oid::regclass FROM {}",
        tables::imported_relations_sql(schema, "SEQUENCE", 'S')
    ))
}

pub(super) fn read_sequences(server: &mut Connection, names: &[String]) -> Result<Vec<[String; 3]>> {
    let query = |name: &String| format!("SELECT {}, last_value, is_called FROM {name};", quote_literal(name));
    let parts = names
        .chunks(SEQUENCES_PER_QUERY)
        .map(|some| server.query_rows(&some.iter().map(query).collect::<String>()));
    Ok(parts.collect::<Result<Vec<_>>>()?.concat())
}
