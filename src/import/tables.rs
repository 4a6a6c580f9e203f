//! The source's tables: how each can be replicated, and how it is copied and checksummed.

use super::Import;
use super::connection::{Connection, parse_number};
use super::jobs::{self, Worker};
use super::journal::{self, ImportPhase, JournalRowKind};
use super::padding::TypesWithCharPadding;
use super::replication::Snapshot;
use super::schema::Schema;
use super::settings::ServerAcceptedSettings;
use crate::error::{Context, Result};
use redoubt_commands::remote::RemoteConnection;
use redoubt_functions::quote_literal;
use std::collections::BTreeSet;

/// Rows are sent to the target in chunks of this size.
const CHUNK_BYTES: usize = 64 << 10;
/// How many chunks of COPY data are sent between checks for an error from the target. Checks are rare because each
/// takes a tenth of a second.
const CHUNKS_PER_ERROR_CHECK: u64 = 16 << 10;

/// A SQL condition for whether updates of the table `c` can be published. From PostgreSQL 18 on, updates of a published
/// table fail if its replica identity includes a generated column.
pub(super) const HAS_REPLICA_IDENTITY_SQL: &str = "
    (c.relreplident = 'f' AND NOT EXISTS (SELECT FROM pg_attribute WHERE attrelid = c.oid AND attgenerated <> '')
         AND EXISTS (SELECT FROM pg_attribute WHERE attrelid = c.oid AND attnum > 0 AND NOT attisdropped)
     OR EXISTS (SELECT FROM pg_index WHERE indrelid = c.oid AND indisvalid AND indimmediate
         AND CASE c.relreplident WHEN 'd' THEN indisprimary WHEN 'i' THEN indisreplident END
         AND NOT EXISTS (SELECT FROM pg_attribute WHERE attrelid = c.oid AND attnum = ANY (indkey) AND attgenerated <> '')))";

/// A SQL condition for whether a row of `pg_attribute` is a data column of the relation `c`.
pub(super) const IS_DATA_COLUMN_SQL: &str =
    "attrelid = c.oid AND attnum > 0 AND NOT attisdropped AND (relkind <> 'S' OR attname <> 'log_cnt')";
/// A query that generates two sets of statements for copying the table `$table`. The first disables or drops the
/// triggers, rules and constraints that would act on copied rows or reject them. The second restores them.
const DISABLE_AND_RESTORE_TRIGGERS_SQL: &str = "
    SELECT format('ALTER TABLE ONLY %s DISABLE TRIGGER %I;', tgrelid::regclass, tgname),
        format('ALTER TABLE ONLY %s ENABLE %s TRIGGER %I;', tgrelid::regclass, CASE tgenabled WHEN 'A' THEN 'ALWAYS' ELSE 'REPLICA' END, tgname)
    FROM pg_trigger WHERE tgrelid = $table::regclass AND tgenabled IN ('A', 'R');
    SELECT format('ALTER TABLE %s DISABLE RULE %I;', ev_class::regclass, rulename),
        format('ALTER TABLE %s ENABLE %s RULE %I;', ev_class::regclass, CASE ev_enabled WHEN 'A' THEN 'ALWAYS' ELSE 'REPLICA' END, rulename)
    FROM pg_rewrite WHERE ev_class = $table::regclass AND ev_enabled IN ('A', 'R');
    SELECT format('ALTER TABLE %s DROP CONSTRAINT %I;', conrelid::regclass, conname),
        format('ALTER TABLE %s ADD CONSTRAINT %I %s; COMMENT ON CONSTRAINT %2$I ON %1$s IS %4$L;',
            conrelid::regclass, conname, pg_get_constraintdef(oid), obj_description(oid, 'pg_constraint'))
    FROM pg_constraint WHERE conrelid = $table::regclass AND contype IN ('c', 'n') AND NOT convalidated AND coninhcount = 0";

/// Which kinds of change to a table are replicated. If only some are, the cutover compares the table on both servers,
/// and copies it again if it differs.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum ReplicatedChanges {
    All,
    /// Only inserts and truncations are replicated. The table has no usable replica identity, so publishing updates and
    /// deletes would make the source reject them.
    Inserts,
    /// No changes are replicated, for the given reason.
    Nothing(&'static str),
}

impl ReplicatedChanges {
    /// Describes which changes are not replicated, as text that follows the table's name in a message. Returns `None`
    /// if all changes are replicated.
    pub(super) fn describe_limitation(self) -> Option<String> {
        match self {
            ReplicatedChanges::All => None,
            ReplicatedChanges::Inserts => {
                Some("has no usable replica identity, so only its inserts are replicated".into())
            }
            ReplicatedChanges::Nothing(reason) => Some(format!("is not replicated because {reason}")),
        }
    }
}

/// A table to import. It is one that stores rows itself: a plain table or a partition, but not a partitioned table.
#[derive(Clone)]
pub(super) struct Table {
    /// The table's OID on the source.
    pub oid: u32,
    /// The schema-qualified name, quoted as needed.
    pub name: String,
    /// The estimated size, at least 1.
    pub estimated_bytes: u64,
    pub replicated_changes: ReplicatedChanges,
    /// Whether this is an extension's configuration table. Its rows may start jobs, so they are copied only at the
    /// cutover.
    pub is_extension_config: bool,
    /// The WHERE clause with which an extension's configuration table distinguishes the rows that users added from the
    /// extension's own rows.
    where_clause: String,
    /// The column expressions with which the table's rows are compared between the servers.
    compared_columns_sql: String,
    /// The columns that are copied, which excludes generated columns.
    copied_column_list: String,
    /// The statement that sets the search path before each query of the table's rows. Those queries schema-qualify
    /// their functions, so that no user-defined overload is picked.
    search_path_sql: String,
}

/// A table's checksum. It is equal on both servers if the rows have the same text form, in any order.
#[derive(PartialEq)]
pub(super) struct Checksum {
    pub rows: u64,
    sum: String,
}

impl std::fmt::Display for Checksum {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} rows, checksum {}", self.rows, if self.rows == 0 { "0" } else { &self.sum })
    }
}

/// Returns a FROM clause for the imported relations of one kind, under the alias `c`. It includes extensions'
/// configuration tables, whose row filter is in the column `condition`.
pub(super) fn imported_relations_sql(schema: &Schema, kind: &str, relkind: char) -> String {
    format!(
        "(SELECT unnest({}), NULL UNION ALL SELECT unnest(extconfig), unnest(extcondition) FROM pg_extension WHERE oid = ANY ({}))
         AS wanted (relid, condition) JOIN pg_class c ON c.oid = relid AND relkind = '{relkind}'",
        schema.oid_array_sql(kind),
        schema.oid_array_sql("EXTENSION")
    )
}

/// Lists the tables to import, largest first, so that no parallel worker finishes long after the others.
pub(super) fn list_tables_to_import(source: &mut Connection, schema: &Schema) -> Result<Vec<Table>> {
    read_tables(source, schema, &imported_relations_sql(schema, "TABLE", 'r'))
}

/// Describes the tables selected by `relations`. That is a FROM clause which must provide a `pg_class` row named `c`
/// and a column named `condition`.
pub(super) fn read_tables(source: &mut Connection, schema: &Schema, relations: &str) -> Result<Vec<Table>> {
    let padded = schema.ignores_char_padding.then(|| TypesWithCharPadding::read(source)).transpose()?;
    let columns = format!(
        "SELECT string_agg(quote_ident(attname), ', ' ORDER BY attnum) FROM pg_attribute WHERE {IS_DATA_COLUMN_SQL}"
    );
    let rows = source.query_rows(&format!(
        "SELECT c.oid, c.oid::regclass, greatest(pg_table_size(c.oid), 1), condition, ({columns}), ({columns} AND attgenerated = ''),
            CASE WHEN condition IS NOT NULL THEN 'configuration' WHEN relpersistence <> 'p' THEN 'unlogged'
                 WHEN NOT pg_has_role(relowner, 'USAGE') THEN 'not owned' WHEN {HAS_REPLICA_IDENTITY_SQL} THEN 'identity'
                 WHEN EXISTS (SELECT FROM pg_index WHERE indrelid = c.oid AND (indisunique OR indisexclusion)) THEN 'unique' END
         FROM {relations} ORDER BY 3 DESC, 1"
    ))?;
    let table = |[oid, name, bytes, where_clause, columns, copied_columns, class]: [String; 7]| {
        let replicated_changes = match class.as_str() {
            "identity" => ReplicatedChanges::All,
            "configuration" => ReplicatedChanges::Nothing("it belongs to an extension"),
            "unlogged" => ReplicatedChanges::Nothing("it is unlogged"),
            "not owned" => ReplicatedChanges::Nothing("only its owner may publish it"),
            // A key that is deleted and then inserted again would stop the subscription.
            "unique" => ReplicatedChanges::Nothing("it has a unique key but no usable replica identity"),
            _ => ReplicatedChanges::Inserts,
        };
        let is_extension_config = class == "configuration";
        Ok(Table {
            oid: parse_number(&oid)?,
            name,
            estimated_bytes: parse_number(&bytes)?,
            replicated_changes,
            is_extension_config,
            where_clause,
            compared_columns_sql: padded
                .as_ref()
                .map_or(Ok(columns), |padded| padded.unpadded_column_exprs_sql(source, &oid, ""))?,
            copied_column_list: copied_columns,
            search_path_sql: schema.search_path_sql.clone(),
        })
    };
    rows.into_iter().map(table).collect()
}

impl Import<'_> {
    /// Copies the tables that have not been copied yet for a new import or a new subscription, and makes the
    /// subscription skip excluded tables.
    pub(super) fn copy_pending_tables(&mut self, tables: &[Table]) -> Result<()> {
        const UNREACHABLE_LSN: &str = "FFFFFFFF/FFFFFFFF";
        let names: Vec<_> = tables.iter().map(|table| quote_literal(&table.name)).collect();
        let subscribed = format!(
            "FROM pg_subscription s JOIN pg_subscription_rel ON srsubid = s.oid
             LEFT JOIN unnest(ARRAY[{}]::text[]) name ON to_regclass(name)::oid = srrelid WHERE subname = '{}'",
            names.join(", "),
            self.journal.slot_name()
        );
        let waiting = BTreeSet::from_iter(
            self.target.query_column(&format!("SELECT name {subscribed} AND srsubstate = 'i'"))?,
        );
        let is_first = self.journal.phase() == ImportPhase::Copying;
        let is_due = |table: &&Table| {
            waiting.contains(&table.name)
                || is_first
                    && !table.is_extension_config
                    && !self.journal.contains(JournalRowKind::Copied, &table.name)
        };
        let due: Vec<&Table> = tables.iter().filter(is_due).collect();
        let excluded =
            format!("{subscribed} AND name IS NULL AND srsublsn IS DISTINCT FROM '{UNREACHABLE_LSN}'");
        if is_first || self.target.is_true(&format!("count(*) > 0 {excluded}"))? {
            self.set_subscription_enabled(false)?;
            self.target.run(&format!(
                "SELECT redoubt_mark_table_copied(subname, srrelid, '{UNREACHABLE_LSN}') {excluded}"
            ))?;
        }
        self.copy_tables(&due)
    }

    /// Replaces the tables' rows with those of a new snapshot, and leaves the subscription disabled.
    pub(super) fn copy_tables(&mut self, tables: &[&Table]) -> Result<()> {
        if tables.is_empty() {
            return Ok(());
        }
        if self.options.is_reverse_replication {
            // PostgreSQL has no way to skip the changes that a copy already includes.
            self.unsubscribe().and_then(|()| self.drop_slot())?;
        } else {
            // The subscription must not advance past the snapshot.
            self.set_subscription_enabled(false)?;
        }
        let (snapshot, environment) = (Snapshot::export(self.options)?, &self.target_settings);
        let slot = (!self.options.is_reverse_replication).then(|| self.journal.slot_name());
        let label = format!("copying {} tables", tables.len());
        jobs::run_parallel(
            self.options,
            &label,
            tables,
            |table| table.estimated_bytes,
            |job, table| {
                table
                    .copy(job, &snapshot, slot.as_deref(), environment)
                    .context(format!("could not copy {}", table.name))
            },
        )?;
        snapshot.drop_temporary_slot()
    }
}

impl Table {
    pub(super) fn compute_checksum(&self, server: &mut Connection) -> Result<Checksum> {
        let Table { name, compared_columns_sql: compared_columns, where_clause, search_path_sql, .. } = self;
        let digest =
            format!("pg_catalog.sha256(pg_catalog.convert_to(ROW({compared_columns})::text, 'UTF8'))");
        let number_of_row = format!(
            "pg_catalog.textcat('x', pg_catalog.encode(pg_catalog.substr({digest}, 1, 8), 'hex'))::bit(64)::int8"
        );
        let answer = server.query_row(&format!(
            "{search_path_sql}; SELECT pg_catalog.count(*), pg_catalog.sum({number_of_row}) FROM ONLY {name} {where_clause};
             SET LOCAL search_path = ''"
        ));
        let [rows, sum] = answer.context(format!("could not compare {name}"))?;
        Ok(Checksum { rows: parse_number(&rows)?, sum })
    }

    /// Runs ANALYZE on the table. It needs the database's settings, because ANALYZE evaluates index expressions.
    pub(super) fn analyze(
        &self,
        target: &mut Connection,
        environment: &ServerAcceptedSettings,
    ) -> Result<()> {
        target.with_transaction(|target| {
            environment.run_with_user_settings(target, &format!("ANALYZE {}", self.name))
        })
    }

    /// Copies the table's first `rows` rows in the target's open transaction, and returns their checksums on both
    /// servers.
    pub(super) fn copy_sample(
        &self,
        rows: u64,
        source: &mut Connection,
        target: &mut Connection,
        environment: &ServerAcceptedSettings,
    ) -> Result<[Checksum; 2]> {
        let Table { name, where_clause, search_path_sql, .. } = self;
        source.run("BEGIN READ ONLY ISOLATION LEVEL REPEATABLE READ")?;
        let [first] = source.query_row(&format!(
            "{search_path_sql}; SELECT ARRAY(SELECT ctid FROM ONLY {name} {where_clause} LIMIT {rows})"
        ))?;
        let sample =
            Table { where_clause: format!("WHERE ctid = ANY ({})", quote_literal(&first)), ..self.clone() };
        environment.with_loading_settings(target, |target| {
            target.run(&format!("DELETE FROM ONLY {name} {where_clause}"))?;
            sample.transfer_rows(source, target, &mut |_| {})
        })?;
        let checksums = [sample.compute_checksum(source)?, self.compute_checksum(target)?];
        source.run("COMMIT").map(|()| checksums)
    }

    /// Copies the table. The rows, the source LSN as of which they were copied, and the journal row are committed
    /// together.
    fn copy(
        &self,
        job: &mut Worker<'_>,
        snapshot: &Snapshot,
        subscription: Option<&str>,
        environment: &ServerAcceptedSettings,
    ) -> Result<()> {
        let (Table { name, where_clause, .. }, Worker { source, target, progress }) = (self, job);
        let literal = quote_literal(name);
        let is_referenced =
            format!("EXISTS (SELECT FROM pg_constraint WHERE confrelid = {literal}::regclass)");
        let emptying = if where_clause.is_empty() && !target.is_true(&is_referenced)? {
            "TRUNCATE"
        } else {
            "DELETE FROM"
        };
        let (before, after): (String, String) = target
            .query_rows::<2>(&DISABLE_AND_RESTORE_TRIGGERS_SQL.replace("$table", &literal))?
            .into_iter()
            .map(<(_, _)>::from)
            .unzip();
        snapshot.begin_transaction(source)?;
        target.run("BEGIN")?;
        environment.with_loading_settings(target, |target| {
            target.run(&format!("{before} {emptying} ONLY {name} {where_clause}"))?;
            self.transfer_rows(source, target, &mut |bytes| progress.advance(bytes))?;
            target.run(&after)
        })?;
        source.run("COMMIT")?;
        if let Some(subscription) = subscription {
            let (lsn, record) =
                (quote_literal(&snapshot.lsn), journal::insert_sql(JournalRowKind::Copied, name, ""));
            target.run(&format!(
                "SELECT redoubt_mark_table_copied('{subscription}', {literal}, {lsn}); {record}"
            ))?;
        }
        target.run("COMMIT")
    }

    /// Streams the rows from the source to the target with COPY. After an error the target connection is usable again,
    /// but the source connection may not be.
    fn transfer_rows(
        &self,
        source: &mut Connection,
        target: &mut Connection,
        advance: &mut dyn FnMut(u64),
    ) -> Result<()> {
        let Table { name, copied_column_list: copied_columns, where_clause, search_path_sql, .. } = self;
        let list = if copied_columns.is_empty() { String::new() } else { format!("({copied_columns})") };
        source.run(&format!(
            "{search_path_sql}; COPY (SELECT {copied_columns} FROM ONLY {name} {where_clause}) TO STDOUT"
        ))?;
        target.run(&format!("COPY {name} {list} FROM STDIN"))?;
        let relayed = relay_copy_data(source, target, advance);
        let (tag, rows) = (target.with_remote(RemoteConnection::end_copy)?.tag, relayed?);
        if tag == format!("COPY {rows}") {
            Ok(())
        } else {
            Err(format!("{rows} rows were sent, but the target reported {tag}").into())
        }
    }
}

/// Forwards the source's COPY data to the target, and returns the row count. The source sends one row per message.
fn relay_copy_data(
    source: &mut Connection,
    target: &mut Connection,
    advance: &mut dyn FnMut(u64),
) -> Result<u64> {
    let (mut piece, mut rows, mut pieces) = (Vec::new(), 0_u64, 0_u64);
    while let Some(row) = source.with_remote(RemoteConnection::next_copy_data)? {
        rows += 1;
        piece.extend_from_slice(&row);
        if piece.len() >= CHUNK_BYTES {
            advance(piece.len() as u64);
            target.with_remote(|target| target.send_copy_data(std::mem::take(&mut piece)))?;
            pieces += 1;
            if pieces.is_multiple_of(CHUNKS_PER_ERROR_CHECK)
                && target.with_remote(|target| target.has_message(true))?
            {
                return Err("the target has interrupted the copy".into());
            }
        }
    }
    target.with_remote(|target| target.send_copy_data(piece)).map(|()| rows)
}
