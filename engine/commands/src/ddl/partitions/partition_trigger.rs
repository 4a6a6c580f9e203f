//! Row triggers on partitioned tables. Each partition has its own clone, which is a child of the partitioned table's
//! trigger (PostgreSQL's `CreateTriggerFiringOn`, `CloneRowTriggersToPartition` and `DropClonedTriggersFromPartition`).

use crate::ddl::objects::drop::to_catalog_behavior;
use crate::ddl::tables::alter_table::load_relation;
use crate::ddl::tables::inheritance::lock_children_in_mode;
use crate::ddl::tables::trigger::{condition_references, duplicate_trigger_error};
use redoubt_analyze::query::Expr;
use redoubt_catalog::Relation;
use redoubt_catalog::ddl::{Ddl, DependencyKind, NewConstraint, ObjectAddress, class};
use redoubt_catalog::rows::PgTrigger;
use redoubt_error::{PgError, PgResult};
use redoubt_functions::Oid;
use redoubt_sql::tree::DropBehavior;
use redoubt_statement::scope::StatementScope;
use redoubt_statement::stored_text::expression_to_stored;
use redoubt_statement::transaction::Transaction;
use redoubt_statement::triggers::read_condition;
use redoubt_txn::LockMode;

/// Clones a parent's row triggers to a new partition.
pub(crate) fn inherit_triggers(tx: Transaction<'_>, partition: Oid, parent: Oid) -> PgResult<()> {
    let parent = load_relation(tx, parent)?;
    let triggers = parent.triggers.iter().filter(|trigger| trigger.is_row_level() && !trigger.tgisinternal);
    triggers.into_iter().try_for_each(|trigger| inherit_trigger(tx, partition, &parent, trigger))
}

/// Clones a table's new row trigger to all its partitions.
pub(crate) fn propagate_trigger(tx: Transaction<'_>, parent: &Relation, trigger: &PgTrigger) -> PgResult<()> {
    for partition in lock_children_in_mode(tx, parent.oid, LockMode::ShareRowExclusive)? {
        inherit_trigger(tx, partition.oid, parent, trigger)?;
    }
    Ok(())
}

/// Clones one trigger to a partition and its subpartitions.
fn inherit_trigger(
    tx: Transaction<'_>,
    partition: Oid,
    parent: &Relation,
    trigger: &PgTrigger,
) -> PgResult<()> {
    let table = load_relation(tx, partition)?;
    if table.triggers.iter().any(|own| own.tgname == trigger.tgname) {
        return Err(duplicate_trigger_error(&trigger.tgname, &table));
    }
    let scope = StatementScope::current(tx)?;
    let ddl = Ddl::new(scope.store(), &scope.search_path);
    let column = |attno: &i16| {
        let name = &parent.desc.attrs[*attno as usize - 1].name;
        let at = table.desc.position(name);
        at.map(|at| at as i16 + 1).ok_or_else(|| PgError::internal("a partition lacks a column"))
    };
    let columns = trigger.tgattr.iter().map(column).collect::<PgResult<Vec<i16>>>()?;
    let condition =
        trigger.tgqual.as_ref().map(|text| translate_condition(&scope, text, parent, &table)).transpose()?;
    let mut depends =
        condition.as_ref().map(|expr| condition_references(expr, table.oid)).unwrap_or_default();
    depends.extend(columns.iter().map(|attno| ObjectAddress::column(table.oid, *attno)));
    let mut own = PgTrigger {
        tgrelid: table.oid,
        tgparentid: trigger.oid,
        tgattr: columns,
        tgqual: condition.map(|expr| expression_to_stored(&scope, &expr)).transpose()?,
        tgconstraint: 0,
        ..trigger.clone()
    };
    if trigger.tgconstraint != 0 {
        let new = NewConstraint::new('t', table.namespace, table.oid, trigger.tgname.clone());
        own.tgconstraint = ddl.create_constraint(&NewConstraint {
            deferrable: trigger.tgdeferrable,
            initially_deferred: trigger.tginitdeferred,
            parent: trigger.tgconstraint,
            ..new
        })?;
    }
    own.oid = ddl.create_trigger(&own, &depends)?;
    let address = ObjectAddress::new(class::TRIGGER, own.oid);
    let whole = ObjectAddress::new(class::TRIGGER, trigger.oid);
    ddl.record_dependency(address, whole, DependencyKind::PartitionPrimary)?;
    ddl.record_dependency(address, ObjectAddress::relation(table.oid), DependencyKind::PartitionSecondary)?;
    drop(scope);
    propagate_trigger(tx, &table, &own)
}

/// Calls `change` for each copy of a trigger on the table's partitions, at all levels.
pub(crate) fn for_each_trigger_clone(
    tx: Transaction<'_>,
    table: Oid,
    trigger: Oid,
    change: &dyn Fn(&Relation, &PgTrigger) -> PgResult<()>,
) -> PgResult<()> {
    for partition in lock_children_in_mode(tx, table, LockMode::ShareRowExclusive)? {
        let Some(own) = partition.triggers.iter().find(|own| own.tgparentid == trigger) else { continue };
        change(&partition, own)?;
        for_each_trigger_clone(tx, partition.oid, own.oid, change)?;
    }
    Ok(())
}

/// Drops the cloned triggers of a detached partition.
pub(crate) fn drop_cloned_triggers(tx: Transaction<'_>, table: &Relation) -> PgResult<()> {
    let scope = StatementScope::current(tx)?;
    let ddl = Ddl::new(scope.store(), &scope.search_path);
    for trigger in table.triggers.iter().filter(|trigger| trigger.tgparentid != 0 && !trigger.tgisinternal) {
        let address = ObjectAddress::new(class::TRIGGER, trigger.oid);
        for kind in [DependencyKind::PartitionPrimary, DependencyKind::PartitionSecondary] {
            ddl.delete_dependencies(address, Some(kind), None)?;
        }
        ddl.drop_objects(&[address], to_catalog_behavior(DropBehavior::Restrict))?;
    }
    Ok(())
}

/// Translates the parent trigger's WHEN condition to a partition's row type.
fn translate_condition(
    scope: &StatementScope<'_>,
    text: &str,
    parent: &Relation,
    table: &Relation,
) -> PgResult<Expr> {
    let (mut expr, mut has_whole_row) = (read_condition(&scope.env(), parent, text)?, false);
    redoubt_analyze::visit::rewrite(&mut expr, 0, &mut |node, _| {
        has_whole_row |= matches!(node, Expr::Param { number: ..=2, .. });
        if let Expr::FieldSelect { arg, field, name, .. } = node
            && let Expr::Param { ty, .. } = &mut **arg
            && let Some(at) = table.desc.position(name)
        {
            (ty.type_oid, *field) = (table.class.reltype, at as i16 + 1);
            return false;
        }
        true
    });
    if !has_whole_row {
        return Ok(expr);
    }
    // A whole-row reference has a different type in the partition, so casts and polymorphic calls must be resolved
    // again.
    read_condition(&scope.env(), table, &crate::ddl::tables::trigger::condition_text(scope, &expr)?)
}
