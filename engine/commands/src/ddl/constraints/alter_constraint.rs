//! ALTER CONSTRAINT, and validation of a foreign key together with its derived constraints on partitions.

use super::foreign_key::check_references;
use super::not_null::set_inheritance;
use crate::ddl::tables::alter_table::load_relation;
use crate::ddl::tables::inheritance::lock_descendants;
use redoubt_catalog::ddl::Ddl;
use redoubt_catalog::rows::PgConstraint;
use redoubt_catalog::{RelKind, Relation};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::Oid;
use redoubt_sql::tree::{ConstraintAttributes, Ident};
use redoubt_statement::scope::StatementScope;
use redoubt_statement::transaction::Transaction;
use redoubt_txn::LockMode;
use redoubt_version::Behavior;

/// Changes a foreign key's enforcement or deferrability, or whether a NOT NULL constraint is inherited.
pub(crate) fn alter_constraint(
    tx: Transaction<'_>,
    table: Oid,
    name: &Ident,
    inherit: bool,
    attributes: ConstraintAttributes,
    only: bool,
) -> PgResult<()> {
    let table = load_relation(tx, table)?;
    if only && table.kind == RelKind::PartitionedTable && Behavior::AlterConstraintRefusesOnly.is_enabled() {
        return Err(PgError::new(
            code::INVALID_TABLE_DEFINITION,
            "constraint must be altered in child tables too",
        )
        .hint("Do not specify the ONLY keyword."));
    }
    let named = format!("constraint \"{}\" of relation \"{}\"", name.name, table.name);
    let Some(row) = table.constraints.iter().find(|row| row.conname == name.name) else {
        return Err(PgError::new(code::UNDEFINED_OBJECT, format!("{named} does not exist")));
    };
    let sets_timing = attributes.deferrable.or(attributes.initially_deferred).is_some()
        || !Behavior::UnenforcedConstraints.is_enabled();
    if row.contype != 'f' && sets_timing {
        return Err(PgError::new(
            code::WRONG_OBJECT_TYPE,
            format!("{named} is not a foreign key constraint"),
        ));
    }
    if row.contype != 'f' && attributes.enforced.is_some() {
        return Err(PgError::new(code::WRONG_OBJECT_TYPE, format!("cannot alter enforceability of {named}")));
    }
    if (inherit || attributes.no_inherit) && Behavior::NamedNotNull.is_enabled() {
        return set_inheritance(tx, &table, row, !inherit);
    }
    if attributes.not_valid || attributes.no_inherit {
        let word = if attributes.not_valid { "NOT VALID" } else { "NO INHERIT" };
        return Err(PgError::new(
            code::FEATURE_NOT_SUPPORTED,
            format!("FOREIGN KEY constraints cannot be marked {word}"),
        ));
    }
    check_not_child_constraint(&StatementScope::current(tx)?, &table, row)?;
    lock_with_partitions(tx, table.oid, LockMode::AccessExclusive)?;
    if sets_timing {
        let scope = StatementScope::current(tx)?;
        let ddl = Ddl::new(scope.store(), &scope.search_path);
        for part in constraint_with_descendants(&scope, row.oid)? {
            ddl.set_deferrability(
                part.oid,
                attributes.deferrable == Some(true),
                attributes.initially_deferred == Some(true),
            )?;
        }
    }
    match attributes.enforced {
        Some(enforced) if enforced != row.conenforced => set_enforcement(tx, row, enforced),
        _ => Ok(()),
    }
}

/// Checks the rows of all partitions not yet validated, and marks the foreign key and its derived constraints valid.
pub(crate) fn validate_foreign_key(tx: Transaction<'_>, key: &PgConstraint) -> PgResult<()> {
    lock_with_partitions(tx, key.conrelid, LockMode::ShareUpdateExclusive)?;
    for part in constraint_with_descendants(&StatementScope::current(tx)?, key.oid)?
        .iter()
        .filter(|part| !part.convalidated)
    {
        if part.confrelid == key.confrelid
            && load_relation(tx, part.conrelid)?.kind != RelKind::PartitionedTable
        {
            check_references(tx, part.oid)?;
        }
        let scope = StatementScope::current(tx)?;
        Ddl::new(scope.store(), &scope.search_path)
            .change_constraint(part.oid, |row| row.convalidated = true)?;
    }
    Ok(())
}

/// Makes a foreign key ENFORCED or NOT ENFORCED. An unenforced key has no triggers and is never valid.
fn set_enforcement(tx: Transaction<'_>, key: &PgConstraint, enforced: bool) -> PgResult<()> {
    let mode = if enforced { LockMode::ShareRowExclusive } else { LockMode::AccessExclusive };
    lock_with_partitions(tx, key.confrelid, mode)?;
    let scope = StatementScope::current(tx)?;
    let ddl = Ddl::new(scope.store(), &scope.search_path);
    for part in constraint_with_descendants(&scope, key.oid)? {
        ddl.change_constraint(part.oid, |row| (row.conenforced, row.convalidated) = (enforced, false))?;
        if !enforced {
            for table in [part.conrelid, part.confrelid] {
                tx.check_no_pending_events(&*scope.relation(table)?, "ALTER TABLE")?;
            }
            ddl.drop_foreign_key_triggers(part.oid, |_| true)?;
            continue;
        }
        if part.conrelid == key.conrelid {
            ddl.create_action_triggers(part.oid)?;
        }
        if part.confrelid == key.confrelid {
            ddl.create_check_triggers(part.oid)?;
        }
        ddl.link_triggers_to_parent(part.oid, part.conparentid)?;
    }
    if enforced { validate_foreign_key(tx, key) } else { Ok(()) }
}

fn lock_with_partitions(tx: Transaction<'_>, table: Oid, mode: LockMode) -> PgResult<()> {
    tx.lock_relation(&StatementScope::current(tx)?, table, mode)?;
    if load_relation(tx, table)?.kind == RelKind::PartitionedTable {
        lock_descendants(tx, table, mode)?;
    }
    Ok(())
}

/// Returns a constraint and all constraints derived from it, parents before children.
fn constraint_with_descendants(scope: &StatementScope<'_>, constraint: Oid) -> PgResult<Vec<PgConstraint>> {
    let whole = scope.catalog().constraint_by_oid(constraint)?.map(|row| (*row).clone());
    Ok(whole.into_iter().chain(scope.catalog().descendant_constraints(constraint)?).collect())
}

fn check_not_child_constraint(
    scope: &StatementScope<'_>,
    table: &Relation,
    row: &PgConstraint,
) -> PgResult<()> {
    let Some(mut top) = scope.catalog().constraint_by_oid(row.conparentid)? else { return Ok(()) };
    while let Some(parent) = scope.catalog().constraint_by_oid(top.conparentid)? {
        top = parent;
    }
    let message = format!("cannot alter constraint \"{}\" on relation \"{}\"", row.conname, table.name);
    let detail = format!(
        "Constraint \"{}\" is derived from constraint \"{}\" of relation \"{}\".",
        row.conname,
        top.conname,
        scope.relation(top.conrelid)?.name
    );
    let comma = Behavior::DerivedConstraintHintWithoutComma.select_if_enabled("", ",");
    Err(PgError::new(code::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
        .detail(detail)
        .hint(format!("You may alter the constraint it derives from{comma} instead.")))
}
