//! COPY to and from the client or a server file, in text, CSV or binary format (PostgreSQL documentation, "COPY").

mod binary;
mod defaults;
mod fields;
mod file_fdw;
mod files;
mod from;
mod input;
mod insert_plan;
mod lines;
mod on_error;
mod options;
mod read_ahead;
mod to;
mod tuple_builder;

pub use file_fdw::{read_foreign_table, validate_file_options};
pub use files::{create_export_file, file_error};

use from::copy_from;
use options::CopyOptions;
use redoubt_catalog::{RelKind, Relation};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::Attribute;
use redoubt_sql::tree::{Copy, CopySource, Ident, ObjectName, RelationName};
use redoubt_statement::client::Client;
use redoubt_statement::scope::StatementScope;
use redoubt_statement::transaction::Transaction;
use redoubt_txn::LockMode;
use redoubt_txn::progress::{Command, ProgressGuard, ProgressParam};
use redoubt_version::Behavior;
use std::sync::Arc;
use to::copy_to;

/// Runs COPY and returns its command tag.
///
/// # Errors
/// The same as in PostgreSQL, and `0A000` for PROGRAM and for encodings other than UTF8.
pub fn copy(tx: Transaction<'_>, copy: &Copy, client: &mut dyn Client) -> PgResult<String> {
    tx.ensure_transaction()?;
    // COPY may run for a long time and waits for the client.
    let rows = redoubt_buffer::run_blocking(|| {
        let options = CopyOptions::read(&copy.options, copy.is_from)?;
        match &copy.source {
            CopySource::Relation { name, columns } if copy.is_from => {
                copy_from(tx, copy, options, name, columns, client)
            }
            _ => copy_to(tx, copy, options, client),
        }
    })?;
    Ok(format!("COPY {rows}"))
}

/// Validates the statement's options, with the same errors as [`copy`].
pub(crate) fn check_options(copy: &Copy) -> PgResult<()> {
    CopyOptions::read(&copy.options, copy.is_from).map(drop)
}

/// The table being copied.
struct CopyTarget {
    relation: Arc<Relation>,
    schema: Arc<str>,
    /// The positions in the table of the columns being copied.
    column_positions: Vec<usize>,
}

impl CopyTarget {
    /// Looks up and locks a table and resolves its column list. An empty list means all columns that are not generated.
    fn find(
        scope: &StatementScope<'_>,
        name: &ObjectName,
        columns: &[Ident],
        mode: LockMode,
    ) -> PgResult<CopyTarget> {
        scope.lock_relations_until_list_stable(mode, || Ok(vec![find_relation(scope, name)?.oid]))?;
        let relation = find_relation(scope, name)?;
        let schema = scope.catalog().namespace_by_oid(relation.namespace)?;
        let schema = schema.map_or_else(|| "".into(), |row| row.nspname.clone());
        let mut target = CopyTarget { relation, schema, column_positions: Vec::new() };
        if columns.is_empty() {
            let all = target.relation.desc.attrs.iter().enumerate();
            target.column_positions = all
                .filter(|(_, attribute)| !attribute.dropped && attribute.generated == 0)
                .map(|(at, _)| at)
                .collect();
        }
        for column in columns {
            let at = target.column_position(column.as_str())?;
            if target.attribute(at).generated != 0 {
                let column = column.as_str();
                let message = format!("column \"{column}\" is a generated column");
                return Err(PgError::new(code::INVALID_COLUMN_REFERENCE, message)
                    .detail("Generated columns cannot be used in COPY."));
            }
            if target.column_positions.contains(&at) {
                let column = column.as_str();
                let message = format!("column \"{column}\" specified more than once");
                return Err(PgError::new(code::DUPLICATE_COLUMN, message));
            }
            target.column_positions.push(at);
        }
        Ok(target)
    }

    fn attribute(&self, at: usize) -> &Attribute {
        &self.relation.desc.attrs[at]
    }

    fn column_position(&self, name: &str) -> PgResult<usize> {
        let attributes = self.relation.desc.attrs.iter();
        let mut found = attributes.enumerate().filter(|(_, column)| !column.dropped && *column.name == *name);
        match found.next() {
            Some((at, _)) => Ok(at),
            None => {
                let message =
                    format!("column \"{name}\" of relation \"{}\" does not exist", self.relation.name);
                Err(PgError::new(code::UNDEFINED_COLUMN, message))
            }
        }
    }

    /// Returns the table's schema-qualified name, for use in a statement under any search path.
    fn qualified_name(&self) -> RelationName {
        let parts = vec![synthetic_ident(&self.schema), synthetic_ident(&self.relation.name)];
        RelationName { name: ObjectName { parts }, inherit: false, alias: None }
    }

    fn check_relkind_for_copy_from(&self) -> PgResult<()> {
        let name = &self.relation.name;
        let what = match self.relation.kind {
            RelKind::Table | RelKind::PartitionedTable => return Ok(()),
            RelKind::View
                if self.relation.triggers.iter().any(|trigger| {
                    trigger.is_row_level() && trigger.fires_on(redoubt_catalog::TriggerEvent::Insert)
                }) =>
            {
                return Ok(());
            }
            RelKind::View => {
                return Err(wrong_object_type_error(format!("cannot copy to view \"{name}\""))
                    .hint("To enable copying to a view, provide an INSTEAD OF INSERT trigger."));
            }
            RelKind::MatView => "materialized view",
            RelKind::Sequence => "sequence",
            _ => {
                return Err(wrong_object_type_error(format!("cannot copy to non-table relation \"{name}\"")));
            }
        };
        Err(wrong_object_type_error(format!("cannot copy to {what} \"{name}\"")))
    }

    fn check_relkind_for_copy_to(&self) -> PgResult<()> {
        let name = &self.relation.name;
        let what = match self.relation.kind {
            RelKind::Table => return Ok(()),
            RelKind::View => "view",
            RelKind::MatView
                if Behavior::CopyMaterializedViews.is_enabled() && self.relation.class.relispopulated =>
            {
                return Ok(());
            }
            RelKind::MatView if Behavior::CopyMaterializedViews.is_enabled() => {
                let message = format!("cannot copy from unpopulated materialized view \"{name}\"");
                return Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message)
                    .hint("Use the REFRESH MATERIALIZED VIEW command."));
            }
            RelKind::MatView => "materialized view",
            RelKind::ForeignTable => "foreign table",
            RelKind::Sequence => {
                return Err(wrong_object_type_error(format!("cannot copy from sequence \"{name}\"")));
            }
            RelKind::PartitionedTable => "partitioned table",
            _ => {
                return Err(wrong_object_type_error(format!(
                    "cannot copy from non-table relation \"{name}\""
                )));
            }
        };
        Err(wrong_object_type_error(format!("cannot copy from {what} \"{name}\""))
            .hint("Try the COPY (SELECT ...) TO variant."))
    }
}

fn find_relation(scope: &StatementScope<'_>, name: &ObjectName) -> PgResult<Arc<Relation>> {
    let relation = scope.require_relation_by_name(name)?;
    match relation.kind {
        RelKind::Index | RelKind::PartitionedIndex => {
            Err(wrong_object_type_error(format!("\"{}\" is an index", relation.name)))
        }
        RelKind::CompositeType => {
            Err(wrong_object_type_error(format!("\"{}\" is a composite type", relation.name)))
        }
        _ => Ok(relation),
    }
}

fn wrong_object_type_error(message: String) -> PgError {
    PgError::new(code::WRONG_OBJECT_TYPE, message)
}

/// Makes an identifier that has no position in the statement's text.
fn synthetic_ident(name: &Arc<str>) -> Ident {
    Ident { name: name.clone(), pos: 0 }
}

/// Returns the operating system's error message, as C's `strerror` would.
fn os_error_message(error: &std::io::Error) -> String {
    let text = error.to_string();
    match text.split_once(" (os error") {
        Some((words, _)) => words.to_string(),
        None => text,
    }
}

/// Starts progress reporting for a COPY. The numeric codes are those of `pg_stat_progress_copy`.
fn start_copy_progress(tx: Transaction<'_>, relation: u32, is_from: bool, is_file: bool) -> ProgressGuard {
    let first = [
        (ProgressParam::COPY_COMMAND, if is_from { 1 } else { 2 }),
        (ProgressParam::COPY_TYPE, if is_file { 1 } else { 3 }),
    ];
    tx.session_info.backend.start_progress(Command::Copy, relation, &first)
}
