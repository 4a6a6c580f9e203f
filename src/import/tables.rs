//! The source's tables: how each can be followed, its copy and its checksum.

use super::Import;
use super::connection::{Connection, number};
use super::jobs::{self, Job};
use super::journal::{self, Record};
use super::replication::Snapshot;
use super::schema::Schema;
use crate::error::{Context, Result};
use redoubt_commands::remote::Remote;
use redoubt_functions::quote_literal;

/// Rows are sent to the target in pieces of this size.
const PIECE_BYTES: usize = 64 << 10;
/// Looking for an error of the target takes a tenth of a second, so it is done once in so many pieces.
const PIECES_PER_LOOK: u64 = 16 << 10;

/// Whether updates of the table `c` can be published. From 18 on they fail if the identity has a generated column.
pub(super) const HAS_IDENTITY: &str = "
    (c.relreplident = 'f' AND NOT EXISTS (SELECT FROM pg_attribute WHERE attrelid = c.oid AND attgenerated <> '')
         AND EXISTS (SELECT FROM pg_attribute WHERE attrelid = c.oid AND attnum > 0 AND NOT attisdropped)
     OR EXISTS (SELECT FROM pg_index WHERE indrelid = c.oid AND indisvalid AND indimmediate
         AND CASE c.relreplident WHEN 'd' THEN indisprimary WHEN 'i' THEN indisreplident END
         AND NOT EXISTS (SELECT FROM pg_attribute WHERE attrelid = c.oid AND attnum = ANY (indkey) AND attgenerated <> '')))";

/// What is replicated of a table. Unless that is all changes, the cutover copies the table again if it differs.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Following {
    Changes,
    /// And truncations. Publishing more would make the source refuse updates and deletions.
    Inserts,
    /// With the reason.
    Nothing(&'static str),
}

/// A table that holds rows itself, such as a partition.
pub(super) struct Table {
    /// On the source.
    pub oid: u32,
    /// With its schema, quoted as needed.
    pub name: String,
    /// An estimate, at least 1.
    pub bytes: u64,
    pub following: Following,
    /// It is an extension's. Such rows may start jobs, so they wait for the cutover.
    pub is_configuration: bool,
    /// The WHERE clause by which an extension tells users' rows from its own.
    filter: String,
    columns: String,
    /// Without the generated ones.
    copied_columns: String,
}

/// The same on both servers if a table's rows have the same text, in whatever order.
#[derive(PartialEq)]
pub(super) struct Checksum {
    pub rows: u64,
    sum: String,
}

/// The relations `c` of a kind that are imported, among them extensions' configuration with its `condition`.
pub(super) fn imported(schema: &Schema, kind: &str, relkind: char) -> String {
    format!(
        "(SELECT unnest({}), NULL UNION ALL SELECT unnest(extconfig), unnest(extcondition) FROM pg_extension WHERE oid = ANY ({}))
         AS wanted (relid, condition) JOIN pg_class c ON c.oid = relid AND relkind = '{relkind}'",
        schema.oids(kind),
        schema.oids("EXTENSION")
    )
}

/// The largest come first, so that no job ends long after the others.
pub(super) fn list(source: &mut Connection, schema: &Schema) -> Result<Vec<Table>> {
    let columns = "SELECT string_agg(quote_ident(attname), ', ' ORDER BY attnum) FROM pg_attribute
                   WHERE attrelid = c.oid AND attnum > 0 AND NOT attisdropped";
    let rows = source.rows(&format!(
        "SELECT c.oid, c.oid::regclass, greatest(pg_table_size(c.oid), 1), condition, ({columns}), ({columns} AND attgenerated = ''),
            CASE WHEN condition IS NOT NULL THEN 'configuration' WHEN relpersistence <> 'p' THEN 'unlogged'
                 WHEN NOT pg_has_role(relowner, 'USAGE') THEN 'not owned' WHEN {HAS_IDENTITY} THEN 'identity'
                 WHEN EXISTS (SELECT FROM pg_index WHERE indrelid = c.oid AND (indisunique OR indisexclusion)) THEN 'unique' END
         FROM {} ORDER BY 3 DESC, 1",
        imported(schema, "TABLE", 'r')
    ))?;
    let table = |[oid, name, bytes, filter, columns, copied_columns, class]: [String; 7]| {
        let following = match class.as_str() {
            "identity" => Following::Changes,
            "configuration" => Following::Nothing("it belongs to an extension"),
            "unlogged" => Following::Nothing("it is unlogged"),
            "not owned" => Following::Nothing("only its owner may publish it"),
            // A key that is deleted and inserted again would stop the subscription.
            "unique" => Following::Nothing("it has a unique key but no usable replica identity"),
            _ => Following::Inserts,
        };
        let is_configuration = class == "configuration";
        Ok(Table {
            oid: number(&oid)?,
            name,
            bytes: number(&bytes)?,
            following,
            is_configuration,
            filter,
            columns,
            copied_columns,
        })
    };
    rows.into_iter().map(table).collect()
}

impl Import<'_> {
    /// Replaces the tables' rows by those of a new snapshot, and leaves the subscription disabled.
    pub(super) fn copy(&mut self, tables: &[&Table]) -> Result<()> {
        // The subscription must not get past the snapshot.
        self.set_enabled(false)?;
        if tables.is_empty() {
            return Ok(());
        }
        let (snapshot, slot) = (Snapshot::export(self.options)?, self.journal.slot());
        let label = format!("copying {} tables", tables.len());
        jobs::run(
            self.options,
            &label,
            tables,
            |table| table.bytes,
            |job, table| table.copy(job, &snapshot, &slot).context(format!("could not copy {}", table.name)),
        )?;
        snapshot.release()
    }
}

impl Table {
    pub(super) fn checksum(&self, server: &mut Connection) -> Result<Checksum> {
        let Table { name, columns, filter, .. } = self;
        let answer = server.row(&format!(
            "SELECT count(*), sum(('x' || encode(substr(sha256(convert_to(ROW({columns})::text, 'UTF8')), 1, 8), 'hex'))::bit(64)::int8)
             FROM ONLY {name} {filter}"
        ));
        let [rows, sum] = answer.context(format!("could not compare {name}"))?;
        Ok(Checksum { rows: number(&rows)?, sum })
    }

    /// The rows, their position in the stream and the journal's record are committed together.
    fn copy(&self, job: &mut Job<'_>, snapshot: &Snapshot, subscription: &str) -> Result<()> {
        let Table { name, copied_columns, filter, .. } = self;
        let literal = quote_literal(name);
        let is_referenced =
            format!("EXISTS (SELECT FROM pg_constraint WHERE confrelid = {literal}::regclass)");
        let emptying =
            if filter.is_empty() && !job.target.holds(&is_referenced)? { "TRUNCATE" } else { "DELETE FROM" };
        let list = if copied_columns.is_empty() { String::new() } else { format!("({copied_columns})") };
        snapshot.begin(&mut job.source)?;
        job.source.run(&format!("COPY (SELECT {copied_columns} FROM ONLY {name} {filter}) TO STDOUT"))?;
        job.target.run(&format!("BEGIN; {emptying} ONLY {name} {filter}"))?;
        job.target.run(&format!("COPY {name} {list} FROM STDIN"))?;
        relay(job)?;
        job.source.run("COMMIT")?;
        let (lsn, record) = (quote_literal(&snapshot.lsn), journal::insert(Record::Copied, name, ""));
        job.target.run(&format!(
            "SELECT redoubt_mark_table_copied('{subscription}', {literal}, {lsn}); {record} COMMIT"
        ))
    }
}

/// Passes the source's COPY on to the target's. The source sends one row in each message.
fn relay(job: &mut Job<'_>) -> Result<()> {
    let (mut piece, mut rows, mut pieces) = (Vec::new(), 0_u64, 0_u64);
    while let Some(row) = job.source.with(Remote::copy_data)? {
        rows += 1;
        piece.extend_from_slice(&row);
        if piece.len() >= PIECE_BYTES {
            job.advance(piece.len() as u64);
            job.target.with(|target| target.send_copy_data(std::mem::take(&mut piece)))?;
            pieces += 1;
            if pieces.is_multiple_of(PIECES_PER_LOOK) && job.target.with(|target| target.has_message(true))? {
                job.target.with(Remote::end_copy)?;
                return Err("the target has interrupted the copy".into());
            }
        }
    }
    let tag = job.target.with(|target| target.send_copy_data(piece).and_then(|()| target.end_copy()))?.tag;
    if tag == format!("COPY {rows}") {
        Ok(())
    } else {
        Err(format!("{rows} rows were sent, and the target says {tag}").into())
    }
}
