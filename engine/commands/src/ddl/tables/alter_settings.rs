//! ALTER TABLE subcommands for storage parameters, statistics targets and persistence, as well as VALIDATE CONSTRAINT
//! and DROP EXPRESSION.

use super::alter_table::load_relation;
use super::row_check::{check_no_nulls, check_rows_satisfy, schema_name};
use super::storage_options::{column_options, index_options, remove_options, table_options};
use crate::ddl::columns::alter_column::column_number;
use crate::ddl::columns::generated::{not_generated_error, remove_expression, unsupported_for_virtual_error};
use crate::ddl::constraints::alter_constraint::validate_foreign_key;
use crate::ddl::objects::move_object::lock_owned_sequences;
use crate::ddl::views::view::view_options;
use redoubt_catalog::ddl::Ddl;
use redoubt_catalog::{RelKind, RelPersistence, Relation};
use redoubt_error::{PgError, PgResult, Severity, code};
use redoubt_functions::Oid;
use redoubt_sql::tree::{DefElem, Ident};
use redoubt_statement::scope::StatementScope;
use redoubt_statement::transaction::Transaction;

/// The largest statistics target (PostgreSQL's `MAX_STATISTICS_TARGET`).
const MAX_STATISTICS_TARGET: i32 = 10_000;

/// Implements VALIDATE CONSTRAINT, which checks the existing rows.
pub(crate) fn validate_constraint(tx: Transaction<'_>, table: Oid, name: &Ident) -> PgResult<()> {
    let relation = load_relation(tx, table)?;
    let found = relation.constraints.iter().find(|row| *row.conname == *name.name);
    let Some(constraint) = found else {
        let message =
            format!("constraint \"{}\" of relation \"{}\" does not exist", name.name, relation.name);
        return Err(PgError::new(code::UNDEFINED_OBJECT, message));
    };
    if !matches!(constraint.contype, 'c' | 'f' | 'n') {
        if redoubt_version::Behavior::CannotValidateMessage.is_enabled() {
            let message =
                format!("cannot validate constraint \"{}\" of relation \"{}\"", name.name, relation.name);
            return Err(PgError::new(code::WRONG_OBJECT_TYPE, message)
                .detail("This operation is not supported for this type of constraint."));
        }
        let message = format!(
            "constraint \"{}\" of relation \"{}\" is not a foreign key or check constraint",
            name.name, relation.name
        );
        return Err(PgError::new(code::WRONG_OBJECT_TYPE, message));
    }
    if !constraint.conenforced {
        return Err(PgError::new(
            code::OBJECT_NOT_IN_PREREQUISITE_STATE,
            "cannot validate NOT ENFORCED constraint",
        ));
    }
    if constraint.convalidated {
        return Ok(());
    }
    match (&constraint.conbin, relation.not_null_column(constraint)) {
        (Some(_), _) => check_rows_satisfy(tx, &relation, name.as_str())?,
        (_, Some(column)) => check_no_nulls(tx, &relation, &column.attname)?,
        _ => return validate_foreign_key(tx, constraint),
    }
    let scope = StatementScope::current(tx)?;
    let ddl = Ddl::new(scope.store(), &scope.search_path);
    ddl.change_constraint(constraint.oid, |row| row.convalidated = true)
}

/// Implements DROP EXPRESSION: a generated column keeps its values and becomes an ordinary column.
pub(crate) fn drop_expression(
    tx: Transaction<'_>,
    table: Oid,
    name: &Ident,
    if_exists: bool,
) -> PgResult<()> {
    let relation = load_relation(tx, table)?;
    let attnum = column_number(&relation, name)?;
    match relation.attributes[attnum as usize - 1].attgenerated {
        's' => {}
        'v' => return Err(unsupported_for_virtual_error("DROP", "", &relation, name)),
        _ if if_exists => {
            tx.send_notice(
                code::SUCCESSFUL_COMPLETION,
                format!("{}, skipping", not_generated_error(&relation, name).message()),
            );
            return Ok(());
        }
        _ => return Err(not_generated_error(&relation, name)),
    }
    let scope = StatementScope::current(tx)?;
    let ddl = Ddl::new(scope.store(), &scope.search_path);
    remove_expression(&ddl, &relation, attnum)?;
    ddl.change_column(table, attnum, |row| row.attgenerated = '\0')
}

/// Implements SET STATISTICS. The column is given by name or, for an index, by number.
pub(crate) fn set_statistics_target(
    tx: Transaction<'_>,
    table: Oid,
    name: Option<&Ident>,
    number: Option<i32>,
    target: i32,
) -> PgResult<()> {
    let relation = load_relation(tx, table)?;
    let is_index = relation.kind.is_index();
    if !is_index && name.is_none() {
        let message = "cannot refer to non-index column by number";
        return Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message));
    }
    let target = validate_statistics_target(tx, target)?;
    let attnum = match (name, number) {
        (Some(name), _) => column_number(&relation, name)?,
        (None, number) => number.unwrap_or(0) as i16,
    };
    if attnum as usize > relation.attributes.len() {
        let message = format!("column number {attnum} of relation \"{}\" does not exist", relation.name);
        return Err(PgError::new(code::UNDEFINED_COLUMN, message));
    }
    let scope = StatementScope::current(tx)?;
    if is_index {
        let index = scope.catalog().index_by_oid(table)?;
        let column = index.as_ref().map(|index| &index.columns[attnum as usize - 1]);
        let is_key = index.as_ref().is_some_and(|index| attnum as usize <= index.key_column_count);
        let shown = &relation.attributes[attnum as usize - 1].attname;
        let refuse = |what: &str, index: &str| {
            let message = format!("cannot alter statistics on {what}column \"{shown}\" of index \"{index}\"");
            PgError::new(code::FEATURE_NOT_SUPPORTED, message)
        };
        if !is_key {
            return Err(refuse("included ", &relation.name));
        }
        if column.is_some_and(|column| column.attnum != 0) {
            return Err(
                refuse("non-expression ", &relation.name).hint("Alter statistics on table column instead.")
            );
        }
    }
    let ddl = Ddl::new(scope.store(), &scope.search_path);
    ddl.change_column(table, attnum, |row| row.attstattarget = target)
}

/// Validates a statistics target, lowering it to the maximum if necessary.
pub(crate) fn validate_statistics_target(tx: Transaction<'_>, target: i32) -> PgResult<i32> {
    if target < -1 {
        return Err(PgError::new(
            code::INVALID_PARAMETER_VALUE,
            format!("statistics target {target} is too low"),
        ));
    }
    if target > MAX_STATISTICS_TARGET {
        let message = format!("lowering statistics target to {MAX_STATISTICS_TARGET}");
        tx.notice(PgError::report(Severity::Warning, code::INVALID_PARAMETER_VALUE, message));
    }
    Ok(target.min(MAX_STATISTICS_TARGET))
}

/// Implements `ALTER COLUMN ... SET (...)` and `RESET (...)`.
pub(crate) fn set_column_options(
    tx: Transaction<'_>,
    table: Oid,
    name: &Ident,
    options: &[DefElem],
    reset: bool,
) -> PgResult<()> {
    let scope = StatementScope::current(tx)?;
    let relation = scope.relation(table)?;
    let attnum = column_number(&relation, name)?;
    let before = relation.attributes[attnum as usize - 1].attoptions.as_deref();
    let after = if reset { remove_options(before, options) } else { column_options(before, options)? };
    Ddl::new(scope.store(), &scope.search_path).change_column(table, attnum, |row| row.attoptions = after)
}

/// Implements `SET (...)` and `RESET (...)` for a relation's storage parameters.
pub(crate) fn set_relation_options(
    tx: Transaction<'_>,
    relation: Oid,
    options: &[DefElem],
    reset: bool,
) -> PgResult<()> {
    let relation = load_relation(tx, relation)?;
    let scope = StatementScope::current(tx)?;
    let before = relation.class.reloptions.as_deref();
    let after = match (reset, relation.kind) {
        (true, _) => {
            if options.iter().any(|option| option.value.is_some()) {
                let message = "RESET must not include values for parameters";
                return Err(PgError::new(code::SYNTAX_ERROR, message));
            }
            remove_options(before, options)
        }
        (false, RelKind::Index | RelKind::PartitionedIndex) => {
            index_options(relation.class.relam, before, options)?
        }
        (false, RelKind::View) => {
            let checked = has_check_option(options);
            if checked {
                check_updatable(&scope, &relation)?;
            }
            let mut all = remove_options(before, options).unwrap_or_default();
            all.extend(view_options(options, None)?);
            Some(all)
        }
        (false, RelKind::PartitionedTable) => {
            super::storage_options::check_partitioned_table_options(options)
                .and(table_options(before, options))?
        }
        (false, _) => table_options(before, options)?,
    };
    if matches!(relation.kind, RelKind::Table | RelKind::MatView) {
        // Touch the table's change counters so that autovacuum reconsiders it, since its thresholds may have changed.
        tx.count_changes(relation.oid, redoubt_exec::ChangeCounts::default());
    }
    let ddl = Ddl::new(scope.store(), &scope.search_path);
    ddl.change_relation(relation.oid, |row| row.reloptions = after)
}

/// Checks that a view is automatically updatable, as WITH CHECK OPTION requires.
fn check_updatable(scope: &StatementScope<'_>, view: &Relation) -> PgResult<()> {
    let query = redoubt_statement::stored_text::read_view_query(scope, view)?;
    match redoubt_analyze::not_updatable_reason(&query) {
        None => Ok(()),
        Some(reason) => {
            let message = "WITH CHECK OPTION is supported only on automatically updatable views";
            Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message).hint(reason))
        }
    }
}

/// Implements SET LOGGED and SET UNLOGGED. A table's data is logged either way, because storage builds all pages from
/// the log. Only the persistence recorded in the catalogs changes. It determines which tables may reference each other.
pub(crate) fn set_persistence(tx: Transaction<'_>, table: Oid, persistence: RelPersistence) -> PgResult<()> {
    let relation = load_relation(tx, table)?;
    let word = if persistence == RelPersistence::Permanent { "logged" } else { "unlogged" };
    if relation.persistence.is_temporary() {
        let message =
            format!("cannot change logged status of table \"{}\" because it is temporary", relation.name);
        return Err(PgError::new(code::INVALID_TABLE_DEFINITION, message));
    }
    if relation.persistence == persistence {
        return Ok(());
    }
    let scope = StatementScope::current(tx)?;
    crate::ddl::publication::check_not_published(&scope, &relation)?;
    let own = relation.foreign_keys().map(|row| (row.confrelid, "references"));
    let mut others: Vec<(Oid, &str)> = own.collect();
    let keys = Ddl::new(scope.store(), &scope.search_path).referencing_foreign_keys(table)?;
    others.extend(keys.iter().map(|key| (key.conrelid, "is referenced by")));
    for (oid, how) in others {
        let other = scope.relation(oid)?;
        // A permanent table may reference only permanent tables.
        let clash = match (persistence, how) {
            (RelPersistence::Permanent, "references") => other.persistence != RelPersistence::Permanent,
            (RelPersistence::Unlogged, "references") => false,
            (RelPersistence::Unlogged, _) => other.persistence == RelPersistence::Permanent,
            _ => false,
        };
        if clash && oid != table {
            let status = if other.persistence == RelPersistence::Permanent { "logged" } else { "unlogged" };
            let message = format!(
                "could not change table \"{}\" to {word} because it references {status} table \"{}\"",
                relation.name, other.name
            );
            return Err(PgError::new(code::INVALID_TABLE_DEFINITION, message)
                .table(schema_name(tx, &relation)?, &*relation.name));
        }
    }
    let ddl = Ddl::new(scope.store(), &scope.search_path);
    let sequences = lock_owned_sequences(&scope, &ddl, &relation)?;
    for oid in std::iter::once(&relation.oid).chain(&relation.indexes).chain(&sequences) {
        ddl.change_relation(*oid, |row| row.relpersistence = persistence)?;
    }
    Ok(())
}

/// Whether the options include `check_option`.
fn has_check_option(options: &[DefElem]) -> bool {
    options.iter().any(|option| option.name.as_str() == "check_option")
}
