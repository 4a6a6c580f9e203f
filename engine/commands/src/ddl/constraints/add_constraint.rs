//! ALTER TABLE ... ADD CONSTRAINT.

use super::check_constraint::add_check_constraints;
use super::exclusion_constraint::add_exclusion_constraint;
use super::foreign_key::add_foreign_key;
use super::key_constraint::add_key;
use crate::ddl::columns::new_column::CollectedConstraints;
use crate::ddl::partitions::partition_foreign_key::propagate_foreign_key;
use crate::ddl::tables::alter_table::load_relation;
use redoubt_catalog::RelKind;
use redoubt_catalog::ddl::Ddl;
use redoubt_error::PgResult;
use redoubt_functions::Oid;
use redoubt_sql::tree::TableConstraint;
use redoubt_statement::scope::StatementScope;
use redoubt_statement::transaction::Transaction;

/// Adds a constraint to a table that the transaction has locked, and checks the existing rows. With `only`, a key on a
/// partitioned table stays incomplete until the partitions' indexes are attached. Dumps create keys in this way.
pub(crate) fn add_constraint(
    tx: Transaction<'_>,
    table: Oid,
    constraint: &TableConstraint,
    only: bool,
) -> PgResult<()> {
    let mut constraints = CollectedConstraints::default();
    constraints.add_table_constraint(constraint)?;
    if let [spec] = &constraints.not_nulls[..] {
        return super::not_null::add_not_null(tx, table, spec, only);
    }
    // Skip the name check for a CHECK constraint, which may be merged with an inherited one.
    if let Some(name) = constraint.name.as_ref().filter(|_| constraints.checks.is_empty()) {
        let scope = StatementScope::current(tx)?;
        let ddl = Ddl::new(scope.store(), &scope.search_path);
        if !constraints.exclusions.is_empty()
            || constraints.keys.iter().any(|key| key.index.existing_index.is_none())
        {
            ddl.check_relation_name(scope.relation(table)?.namespace, name.as_str())?;
        }
        ddl.check_constraint_name(table, 0, name.as_str())?;
    }
    add_check_constraints(tx, table, &constraints.checks, true).map_err(|error| {
        if error.fields().position.is_some() { redoubt_analyze::without_position(error) } else { error }
    })?;
    let fill = !only || load_relation(tx, table)?.kind != RelKind::PartitionedTable;
    for key in &constraints.keys {
        add_key(tx, table, key, fill)?;
    }
    for exclusion in &constraints.exclusions {
        add_exclusion_constraint(tx, table, exclusion, fill)?;
    }
    for key in &constraints.foreign_keys {
        let made = add_foreign_key(tx, table, key, true)?;
        propagate_foreign_key(tx, table, made, true)?;
    }
    Ok(())
}
