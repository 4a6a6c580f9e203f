//! The parts of CREATE and ALTER that are specific to foreign tables.

use crate::ddl::foreign::{apply_server_option_changes, find_usable_server};
use redoubt_catalog::RelKind;
use redoubt_catalog::ddl::{Ddl, DependencyKind, ObjectAddress, class};
use redoubt_catalog::index_oids as index;
use redoubt_catalog::rows::PgForeignTable;
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::Oid;
use redoubt_sql::tree::{
    AlterTableCommand, ColumnConstraintKind, ColumnDef, CreateTable, ForeignOption, Ident, TableConstraint,
    TableConstraintKind, TableElement,
};
use redoubt_statement::scope::StatementScope;
use redoubt_statement::transaction::Transaction;
use redoubt_version::Behavior;

pub(crate) fn create_foreign_table(
    tx: Transaction<'_>,
    create: &CreateTable,
    server: &Ident,
    options: &[ForeignOption],
) -> PgResult<()> {
    create.elements.iter().try_for_each(|element| match element {
        TableElement::Column(column) => check_column(column),
        TableElement::Constraint(constraint) => check_constraint(constraint),
        TableElement::Like(_) if Behavior::ForeignTableLike.is_enabled() => Ok(()),
        TableElement::Like(_) => Err(PgError::new(
            code::FEATURE_NOT_SUPPORTED,
            "LIKE is not supported for creating foreign tables",
        )),
    })?;
    super::create_table::create_table_of_kind(tx, create, RelKind::ForeignTable, |table| {
        let scope = StatementScope::current(tx)?;
        let (ddl, ftserver) =
            (Ddl::new(scope.store(), &scope.search_path), find_usable_server(&scope, server)?);
        let ftoptions = apply_server_option_changes(&scope, ftserver, class::FOREIGN_TABLE, None, options)?;
        ddl.insert(&PgForeignTable { ftrelid: table, ftserver, ftoptions })?;
        let server = ObjectAddress::new(class::FOREIGN_SERVER, ftserver);
        ddl.record_dependency(ObjectAddress::relation(table), server, DependencyKind::Normal)
    })
}

/// Applies an OPTIONS clause to a foreign table or one of its columns.
pub(crate) fn set_options(
    tx: Transaction<'_>,
    table: Oid,
    column: Option<&Ident>,
    changes: &[ForeignOption],
) -> PgResult<()> {
    if changes.is_empty() {
        return Ok(());
    }
    let scope = StatementScope::current(tx)?;
    let (ddl, relation) = (Ddl::new(scope.store(), &scope.search_path), scope.relation(table)?);
    let command = AlterTableCommand::ForeignOptions { column: column.cloned(), options: Vec::new() };
    super::alter_actions::check_relkind(&command, &relation)?;
    let row = scope.catalog().foreign_table(table)?;
    let Some(column) = column else {
        let options =
            apply_server_option_changes(&scope, row.ftserver, class::FOREIGN_TABLE, row.ftoptions, changes)?;
        return ddl.update_by_oid::<PgForeignTable>(index::FOREIGN_TABLE_RELID, table, |row| {
            row.ftoptions = options
        });
    };
    let attnum = crate::ddl::columns::alter_column::column_number(&relation, column)?;
    let before = relation.attributes[attnum as usize - 1].attfdwoptions.clone();
    let options = apply_server_option_changes(&scope, row.ftserver, class::ATTRIBUTE, before, changes)?;
    ddl.change_column(table, attnum, |row| row.attfdwoptions = options)
}

/// Rejects a foreign table as a partition of a table with unique, exclusion or foreign key constraints, which cannot be
/// enforced on remote rows.
pub(crate) fn check_may_be_partition(
    tx: Transaction<'_>,
    table: Oid,
    parent: &redoubt_catalog::Relation,
    is_new: bool,
) -> PgResult<()> {
    let scope = StatementScope::current(tx)?;
    let (table, name) = (scope.relation(table)?, &parent.name);
    if table.kind != RelKind::ForeignTable {
        return Ok(());
    }
    let (message, detail) = match scope
        .catalog()
        .relation_indexes(parent)?
        .iter()
        .any(|index| index.row.indisunique || index.row.indisexclusion)
    {
        true if is_new => (
            format!("cannot create foreign partition of partitioned table \"{name}\""),
            format!("Table \"{name}\" contains indexes that are unique."),
        ),
        true => (
            format!(
                "cannot attach foreign table \"{}\" as partition of partitioned table \"{name}\"",
                table.name
            ),
            format!("Partitioned table \"{name}\" contains unique indexes."),
        ),
        false if parent.foreign_keys().next().is_none() => return Ok(()),
        false => return reject_constraint("foreign key", 0).map_err(redoubt_analyze::without_position),
    };
    Err(PgError::new(code::WRONG_OBJECT_TYPE, message).detail(detail))
}

pub(crate) fn check_command_supported(command: &AlterTableCommand) -> PgResult<()> {
    match command {
        AlterTableCommand::AddColumn { column, .. } => check_column(column),
        AlterTableCommand::AddConstraint(constraint) => check_constraint(constraint),
        _ => Ok(()),
    }
}

fn check_column(column: &ColumnDef) -> PgResult<()> {
    column.constraints.iter().try_for_each(|constraint| match constraint.kind {
        ColumnConstraintKind::PrimaryKey(_) => reject_constraint("primary key", constraint.pos),
        ColumnConstraintKind::Unique(_) => reject_constraint("unique", constraint.pos),
        ColumnConstraintKind::References(_) => reject_constraint("foreign key", constraint.pos),
        _ => Ok(()),
    })
}

fn check_constraint(constraint: &TableConstraint) -> PgResult<()> {
    let kind = match constraint.kind {
        TableConstraintKind::Check { .. } | TableConstraintKind::NotNull { .. } => return Ok(()),
        TableConstraintKind::PrimaryKey { .. } => "primary key",
        TableConstraintKind::Unique { .. } => "unique",
        TableConstraintKind::ForeignKey { .. } => "foreign key",
        TableConstraintKind::Exclude { .. } => "exclusion",
    };
    reject_constraint(kind, constraint.pos)
}

fn reject_constraint(kind: &str, position: usize) -> PgResult<()> {
    let message = format!("{kind} constraints are not supported on foreign tables");
    Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message).at(Some(position)))
}
