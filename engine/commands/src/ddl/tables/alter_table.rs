//! ALTER TABLE, and the subcommands that ALTER INDEX, VIEW, SEQUENCE and MATERIALIZED VIEW share with it.

use super::alter_actions::AlterTablePass;
use super::alter_actions::{
    check_relkind, pass_for_command, required_lock_mode, subcommand_name_and_relkinds,
};
use super::alter_settings::{
    drop_expression, set_column_options, set_persistence, set_relation_options, set_statistics_target,
};
use super::inheritance::{add_parent, lock_inheritance_tree, lock_inheritance_tree_in_mode, remove_parent};
use super::pending_rows::{PendingColumns, with_deferred_row_checks};
use super::policy::set_row_security;
use super::replica_identity::set_replica_identity;
use super::trigger::enable_triggers;
use super::truncate::check_not_in_use;
use super::{foreign_table, typed_table};
use crate::ddl::columns::alter_column::{
    drop_column, drop_constraint, drop_not_null, set_column_default, set_column_not_null,
};
use crate::ddl::columns::alter_type::TypeChanges;
use crate::ddl::columns::column_storage;
use crate::ddl::columns::generated::set_expression;
use crate::ddl::columns::identity::{add_identity, change_identity_in_tree, drop_identity, set_identity};
use crate::ddl::columns::inherited_columns::add_column_to_tree;
use crate::ddl::constraints::alter_constraint::alter_constraint;
use crate::ddl::constraints::foreign_key::check_references;
use crate::ddl::constraints::inherited_constraints::{
    add_constraint_recursively, validate_constraint_in_tree,
};
use crate::ddl::constraints::not_null;
use crate::ddl::objects::lookup::check_child_owner;
use crate::ddl::objects::move_object::alter_relation_owner;
use crate::ddl::objects::rename::lock_relation_for_alter;
use crate::ddl::partitions::attach_partition::{attach_partition, detach_partition};
use crate::ddl::partitions::concurrent_detach::{self, check_no_pending_detach, finalize_detach};
use crate::ddl::partitions::partition_index::attach_named_index;
use crate::vacuum::cluster::set_cluster_index;
use redoubt_catalog::{RelKind, RelPersistence, Relation};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::Oid;
use redoubt_sql::tree::{
    AlterTable, AlterTableCommand, Ident, ObjectType, TableConstraint, TableConstraintKind,
};
use redoubt_statement::scope::StatementScope;
use redoubt_statement::transaction::{Transaction, not_top_level_error};
use redoubt_txn::LockMode;
use redoubt_version::Behavior;

/// Executes the subcommands of an ALTER TABLE.
pub fn alter_table(tx: Transaction<'_>, alter: &AlterTable) -> PgResult<()> {
    tx.ensure_transaction()?;
    let mode = alter.commands.iter().map(required_lock_mode).max().unwrap_or(LockMode::AccessExclusive);
    let found = lock_relation_for_alter(tx, &alter.relation.name, alter.object, mode, alter.if_exists)?;
    let Some(relation) = found else { return Ok(()) };
    if alter.object == ObjectType::Index && !relation.kind.is_index() {
        let message = format!("\"{}\" is not an index", relation.name);
        return Err(PgError::new(code::WRONG_OBJECT_TYPE, message));
    }
    StatementScope::current(tx)?.check_may_act_on_temp(&relation, "alter")?;
    check_not_in_use(tx, &relation, "ALTER TABLE")?;
    check_no_pending_detach(tx, &relation)?;
    alter.commands.iter().try_for_each(|command| check_relkind(command, &relation))?;

    if alter
        .commands
        .iter()
        .filter(|command| matches!(command, AlterTableCommand::SetAccessMethod(_)))
        .count()
        > 1
    {
        return Err(PgError::new(
            code::FEATURE_NOT_SUPPORTED,
            "cannot have multiple SET ACCESS METHOD subcommands",
        ));
    }
    let mut commands: Vec<&AlterTableCommand> = alter.commands.iter().collect();
    commands.sort_by_key(|command| pass_for_command(command));
    let typed = if relation.kind == RelKind::CompositeType {
        typed_table::lock_typed_tables(tx, &relation, alter.cascade)?
    } else {
        Vec::new()
    };
    let mut pending = PendingColumns::default();
    let only = !alter.relation.inherit;
    with_deferred_row_checks(tx, || execute_passes(tx, &relation, &typed, commands, only, &mut pending))?;
    pending.foreign_keys.into_iter().try_for_each(|key| check_references(tx, key))?;
    // ADD COLUMN takes care of the TOAST table itself.
    let only_adds =
        alter.commands.iter().all(|command| pass_for_command(command) == AlterTablePass::AddColumn);
    if mode == LockMode::AccessExclusive && !only_adds {
        super::toast::sync_toast_table(tx, relation.oid, &[], false)
    } else {
        Ok(())
    }
}

/// Executes subcommands, which are sorted by pass, on a relation and on the tables of its type.
fn execute_passes(
    tx: Transaction<'_>,
    relation: &Relation,
    typed_tables: &[Oid],
    commands: Vec<&AlterTableCommand>,
    only: bool,
    pending: &mut PendingColumns,
) -> PgResult<()> {
    let roots = [&[relation.oid][..], typed_tables].concat();
    let mut types = TypeChanges::default();
    let mut others = Vec::new();
    for command in commands {
        if !types.add(tx, &roots, command, only)? {
            others.push(command);
        }
    }
    let run = |commands: &[&AlterTableCommand], pending: &mut PendingColumns| -> PgResult<()> {
        for command in commands {
            execute_subcommand(tx, relation, command, only, pending)?;
            for table in typed_tables {
                execute_subcommand(tx, &*load_relation(tx, *table)?, command, false, pending)?;
            }
        }
        Ok(())
    };
    let end_of = |pass| others.partition_point(|command| pass_for_command(command) <= pass);
    let types_at = match types.may_follow_new_columns(tx, &others)? {
        true => end_of(AlterTablePass::AddColumn),
        false => end_of(AlterTablePass::Drop),
    };
    let values_at = end_of(AlterTablePass::SetExpression);
    run(&others[..types_at], pending)?;
    types.execute(tx, pending)?;
    run(&others[types_at..values_at], pending)?;
    pending.finish(tx)?;
    run(&others[values_at..], pending)
}

/// Executes one subcommand. With `only`, the table's descendants are left unchanged where possible.
fn execute_subcommand(
    tx: Transaction<'_>,
    relation: &Relation,
    command: &AlterTableCommand,
    only: bool,
    pending: &mut PendingColumns,
) -> PgResult<()> {
    use AlterTableCommand as C;
    let oid = relation.oid;
    match command {
        C::AddConstraint(constraint) => add_constraint_with_not_null(tx, oid, constraint, only),
        C::AddColumn { if_not_exists, column } => {
            let is_new = relation.desc.position(column.name.as_str()).is_none() || !if_not_exists;
            add_column_to_tree(tx, oid, column, *if_not_exists, only, pending)?;
            let options = if is_new { &column.options[..] } else { &[] };
            foreign_table::set_options(tx, oid, Some(&column.name), options)
        }
        C::DropColumn { if_exists, name, behavior } => {
            drop_column(tx, oid, name, *if_exists, *behavior, only)
        }
        C::DropConstraint { name, if_exists, behavior } => {
            drop_constraint(tx, oid, name, *if_exists, *behavior, only)
        }
        C::ValidateConstraint { name } => validate_constraint_in_tree(tx, oid, name, only),
        C::AttachPartition { bound: Some(_), .. } if relation.kind == RelKind::PartitionedIndex => {
            Err(PgError::new(
                code::INVALID_OBJECT_DEFINITION,
                format!("\"{}\" is not a partitioned table", relation.name),
            ))
        }
        C::AttachPartition { partition, bound: Some(bound) } => {
            attach_partition(tx, relation, partition, bound)
        }
        C::AttachPartition { partition, bound: None } if relation.kind == RelKind::PartitionedIndex => {
            attach_named_index(tx, relation, partition)
        }
        C::DetachPartition { concurrently: true, .. } => {
            Err(not_top_level_error(concurrent_detach::STATEMENT_NAME))
        }
        C::DetachPartition { partition, finalize: true, .. } => finalize_detach(tx, relation, partition),
        C::DetachPartition { partition, .. } => detach_partition(tx, relation, partition),
        C::Inherit(parent) => add_parent(tx, relation, parent),
        C::NoInherit(parent) => remove_parent(tx, relation, parent),
        C::SetDefault { name, expr } => {
            for_each_in_tree(tx, oid, only, |oid| set_column_default(tx, oid, name, Some(expr)))
        }
        C::DropDefault { name } => {
            for_each_in_tree(tx, oid, only, |oid| set_column_default(tx, oid, name, None))
        }
        C::SetNotNull { name } => set_not_null_in_tree(tx, oid, name, only),
        C::DropExpression { name, if_exists } => {
            crate::ddl::columns::generated::check_may_drop_expression(tx, oid, name, only)?;
            for_each_in_tree(tx, oid, only, |oid| drop_expression(tx, oid, name, *if_exists))
        }
        C::SetStatistics { name, number, target } => {
            let set = |oid| set_statistics_target(tx, oid, name.as_ref(), *number, *target);
            let tree = lock_inheritance_tree_in_mode(tx, oid, only, required_lock_mode(command))?;
            tree.into_iter().try_for_each(|(oid, _)| check_child_owner(tx, oid).and_then(|()| set(oid)))
        }
        C::AlterType { .. } => {
            let mut again = TypeChanges::default();
            again.add(tx, &[oid], command, only)?;
            again.execute(tx, pending)
        }
        C::SetExpression { name, expr } => set_expression(tx, oid, name, expr, only, pending),
        C::SetColumnOptions { name, options } => set_column_options(tx, oid, name, options, false),
        C::ResetColumnOptions { name, options } => set_column_options(tx, oid, name, options, true),
        C::SetOptions(options) | C::ResetOptions(options) => {
            let reset = matches!(command, C::ResetOptions(_));
            set_relation_options(tx, oid, options, reset)?;
            super::toast::sync_toast_table(tx, oid, options, reset)
        }
        // Rows never have OIDs, so there is nothing to do.
        C::SetWithoutOids => Ok(()),
        C::SetStorage { name, storage } => {
            for_each_in_tree(tx, oid, only, |oid| column_storage::set_storage(tx, oid, name, storage))
        }
        other => alter_property(tx, oid, other, only),
    }
}

/// Executes the ALTER TABLE subcommands that only change a single property in the catalogs.
fn alter_property(tx: Transaction<'_>, oid: Oid, command: &AlterTableCommand, only: bool) -> PgResult<()> {
    use AlterTableCommand as C;
    match command {
        C::OwnerTo(role) => alter_relation_owner(tx, oid, role),
        C::SetTablespace(name) => crate::ddl::databases::tablespace::assign_tablespace(tx, oid, Some(name)),
        C::SetCompression { name, method } => column_storage::set_compression(tx, oid, name, method),
        C::ForeignOptions { column, options } => {
            foreign_table::set_options(tx, oid, column.as_ref(), options)
        }
        C::OfType(name) => typed_table::set_of_type(tx, oid, Some(name)),
        C::AlterConstraint { name, inherit, attributes } => {
            alter_constraint(tx, oid, name, *inherit, *attributes, only)
        }
        C::DropNotNull { name } => {
            for_each_in_tree(tx, oid, only || Behavior::NamedNotNull.is_enabled(), |oid| {
                drop_not_null(tx, oid, name, only)
            })
        }
        C::AddIdentity { name, always, options } => {
            change_identity_in_tree(tx, oid, only, "add identity to a", || {
                add_identity(tx, oid, name, *always, options)
            })
        }
        C::SetIdentity { name, always, options } => {
            change_identity_in_tree(tx, oid, only, "change identity", || {
                set_identity(tx, oid, name, *always, options)
            })
        }
        C::DropIdentity { name, if_exists } => {
            change_identity_in_tree(tx, oid, only, "drop identity from a", || {
                drop_identity(tx, oid, name, *if_exists)
            })
        }
        C::NotOf => typed_table::set_of_type(tx, oid, None),
        C::SetRuleState { name, state } => {
            crate::ddl::views::rule::set_rule_enabled(tx, &*load_relation(tx, oid)?, name.as_str(), *state)
        }
        C::SetAccessMethod(name) => {
            crate::ddl::indexes::access_method::set_access_method(tx, oid, name.as_ref())
        }
        C::SetTriggerState { name, state } => {
            enable_triggers(tx, &*load_relation(tx, oid)?, name, *state, only)
        }
        C::ReplicaIdentity(identity) => set_replica_identity(tx, oid, identity),
        C::ClusterOn { index } => set_cluster_index(tx, oid, Some(index)),
        C::SetWithoutCluster => set_cluster_index(tx, oid, None),
        C::RowSecurity { enable } => set_row_security(tx, oid, |row| row.relrowsecurity = *enable),
        C::ForceRowSecurity { force } => set_row_security(tx, oid, |row| row.relforcerowsecurity = *force),
        C::SetLogged => set_persistence(tx, oid, RelPersistence::Permanent),
        C::SetUnlogged => set_persistence(tx, oid, RelPersistence::Unlogged),
        other => {
            Err(PgError::unsupported(format!("ALTER TABLE ... {}", subcommand_name_and_relkinds(other).0)))
        }
    }
}

/// Calls `change` for a table and, unless `only` is set, for all its descendants.
fn for_each_in_tree(
    tx: Transaction<'_>,
    table: Oid,
    only: bool,
    change: impl Fn(Oid) -> PgResult<()>,
) -> PgResult<()> {
    lock_inheritance_tree(tx, table, only)?.iter().try_for_each(|(oid, _)| {
        check_child_owner(tx, *oid)?;
        change(*oid)
    })
}

/// Implements SET NOT NULL. With ONLY, the column must already be NOT NULL in the table's partitions.
fn set_not_null_in_tree(tx: Transaction<'_>, table: Oid, name: &Ident, only: bool) -> PgResult<()> {
    if Behavior::NamedNotNull.is_enabled() {
        return not_null::set_not_null(tx, table, name, only);
    }
    for_each_in_tree(tx, table, only, |oid| set_column_not_null(tx, oid, name))?;
    if !only || load_relation(tx, table)?.kind != RelKind::PartitionedTable {
        return Ok(());
    }
    for_each_in_tree(tx, table, false, |oid| {
        let partition = load_relation(tx, oid)?;
        if partition.desc.attrs.iter().any(|column| column.name == name.name && column.not_null) {
            return Ok(());
        }
        Err(PgError::new(code::INVALID_TABLE_DEFINITION, "constraint must be added to child tables too")
            .detail(format!(
                "Column \"{}\" of relation \"{}\" is not already NOT NULL.",
                name.name, partition.name
            ))
            .hint("Do not specify the ONLY keyword."))
    })
}

/// Implements ADD CONSTRAINT. Children do not inherit a primary key, but they do inherit the NOT NULL that it implies.
fn add_constraint_with_not_null(
    tx: Transaction<'_>,
    table: Oid,
    constraint: &TableConstraint,
    only: bool,
) -> PgResult<()> {
    if Behavior::NamedNotNull.is_enabled() {
        if only && let TableConstraintKind::PrimaryKey { columns, .. } = &constraint.kind {
            not_null::check_children_support_primary_key(tx, table, columns)?;
        }
        return add_constraint_recursively(tx, table, constraint, only);
    }
    let had_key = load_relation(tx, table)?.primary_key.is_some();
    add_constraint_recursively(tx, table, constraint, only)?;
    let relation = load_relation(tx, table)?;
    let indexes = StatementScope::current(tx)?.catalog().relation_indexes(&relation)?;
    let Some(key) = indexes.iter().find(|index| index.row.indisprimary && !had_key) else { return Ok(()) };
    key.columns[..key.key_column_count].iter().try_for_each(|column| {
        let name = relation.desc.attrs[column.attnum as usize - 1].name.clone();
        set_not_null_in_tree(tx, table, &Ident { name, pos: 0 }, only)
    })
}

/// Loads a relation's current definition.
pub(crate) fn load_relation(tx: Transaction<'_>, relation: Oid) -> PgResult<std::sync::Arc<Relation>> {
    StatementScope::current(tx)?.relation(relation)
}
