//! Identity columns: NOT NULL integer columns whose values come from a sequence that is internal to the column.

use super::alter_column::column_number;
use super::serial::{OwnedSequence, make_owned_sequence};
use crate::ddl::sequences::sequence::alter_sequence_with_rewrite;
use crate::ddl::tables::alter_table::load_relation;
use crate::ddl::tables::inheritance::lock_inheritance_tree;
use redoubt_catalog::ddl::{Ddl, DeletionBehavior, DependencyKind, ObjectAddress};
use redoubt_catalog::{RelKind, Relation};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::Oid;
use redoubt_functions::types;
use redoubt_sql::tree::{Ident, ObjectName, SequenceOption, SequenceOptionKind};
use redoubt_statement::scope::StatementScope;
use redoubt_statement::transaction::Transaction;
use std::sync::Arc;

/// A `GENERATED ... AS IDENTITY` clause, as written in the statement.
#[derive(Clone, Debug)]
pub(crate) struct IdentitySpec {
    /// The column's zero-based position in the table.
    pub column_index: usize,
    /// The options for the sequence.
    pub options: Vec<SequenceOption>,
}

impl IdentitySpec {
    /// Splits the options into the sequence's name, if given, and the rest.
    fn split_name_and_options(&self) -> (Option<&ObjectName>, Vec<SequenceOption>) {
        let mut name = None;
        let mut others = Vec::with_capacity(self.options.len());
        for option in &self.options {
            match &option.kind {
                SequenceOptionKind::SequenceName(said) => name = Some(said),
                _ => others.push(option.clone()),
            }
        }
        (name, others)
    }
}

/// Creates the sequences for identity columns that have already been added to the table.
pub(crate) fn add_identities(tx: Transaction<'_>, table: Oid, specs: &[IdentitySpec]) -> PgResult<()> {
    for spec in specs {
        let (name, options) = spec.split_name_and_options();
        let scope = StatementScope::current(tx)?;
        let relation = scope.relation(table)?;
        let type_oid = relation.attributes[spec.column_index].atttypid;
        let sequence = OwnedSequence {
            oid: None,
            column_index: spec.column_index,
            name,
            options: &options,
            type_oid,
            is_for_identity: true,
        };
        make_owned_sequence(&scope, &relation, &sequence)?;
    }
    Ok(())
}

/// Whether a table's identity columns are shared with its partitions.
pub(crate) fn shares_identities_with_partitions(table: &Relation) -> bool {
    table.kind == RelKind::PartitionedTable && redoubt_version::Behavior::ExtendedPartitioning.is_enabled()
}

/// Runs a change to an identity column and propagates it to the table's partitions. `action` is used in error messages.
pub(crate) fn change_identity_in_tree(
    tx: Transaction<'_>,
    table: Oid,
    only: bool,
    action: &str,
    change: impl FnOnce() -> PgResult<()>,
) -> PgResult<()> {
    let relation = load_relation(tx, table)?;
    let refusal =
        |of: &str| PgError::new(code::INVALID_TABLE_DEFINITION, format!("cannot {action} column of {of}"));
    if only && shares_identities_with_partitions(&relation) {
        return Err(refusal("only the partitioned table").hint("Do not specify the ONLY keyword."));
    }
    if relation.class.relispartition && redoubt_version::Behavior::ExtendedPartitioning.is_enabled() {
        // An upgraded cluster may have partitions with their own sequences, and it must remain possible to drop those.
        let (scope, mut has_own) = (StatementScope::current(tx)?, false);
        for column in &relation.attributes {
            has_own |= identity_sequence(&scope, &relation, column.attnum)?.is_some();
        }
        if !has_own {
            return Err(refusal("a partition"));
        }
    }
    change()?;
    sync_identities_with_parents(tx, table)
}

/// Updates the identity columns of a table and its partitions to match their parents'.
pub(crate) fn sync_identities_with_parents(tx: Transaction<'_>, table: Oid) -> PgResult<()> {
    if !redoubt_version::Behavior::ExtendedPartitioning.is_enabled() {
        return Ok(());
    }
    let tree = lock_inheritance_tree(tx, table, load_relation(tx, table)?.kind != RelKind::PartitionedTable)?;
    let scope = StatementScope::current(tx)?;
    let ddl = Ddl::new(scope.store(), &scope.search_path);
    tree.iter().try_for_each(|(oid, _)| ddl.inherit_identity_columns(*oid))
}

/// Returns the table and column that own an identity column's sequence: the column itself or, for a partition, an
/// ancestor's column.
pub(crate) fn identity_owner(
    scope: &StatementScope<'_>,
    table: &Arc<Relation>,
    attnum: i16,
) -> PgResult<(Arc<Relation>, i16)> {
    let column = &table.attributes[attnum as usize - 1];
    match table.parents.first() {
        Some(parent) if column.attidentity != '\0' && identity_sequence(scope, table, attnum)?.is_none() => {
            let parent = scope.relation(*parent)?;
            identity_owner(
                scope,
                &parent,
                crate::ddl::indexes::index_columns::column_number(&parent, &column.attname)?,
            )
        }
        _ => Ok((table.clone(), attnum)),
    }
}

/// Implements `ALTER COLUMN ... ADD GENERATED ... AS IDENTITY`.
pub(crate) fn add_identity(
    tx: Transaction<'_>,
    table: Oid,
    name: &Ident,
    always: bool,
    options: &[SequenceOption],
) -> PgResult<()> {
    let relation = load_relation(tx, table)?;
    let attnum = column_number(&relation, name)?;
    let attribute = &relation.attributes[attnum as usize - 1];
    let unfit = |what: &str| {
        let message = format!("column \"{}\" of relation \"{}\" {what}", name.name, relation.name);
        Err(PgError::new(code::OBJECT_NOT_IN_PREREQUISITE_STATE, message))
    };
    if !matches!(attribute.atttypid, types::INT2 | types::INT4 | types::INT8) {
        let message = "identity column type must be smallint, integer, or bigint";
        return Err(PgError::new(code::INVALID_PARAMETER_VALUE, message));
    }
    if !attribute.attnotnull {
        return unfit("must be declared NOT NULL before identity can be added");
    }
    crate::ddl::constraints::not_null::check_not_null_is_valid(&relation, name.as_str())?;
    if attribute.attidentity != '\0' {
        return unfit("is already an identity column");
    }
    if attribute.atthasdef {
        return unfit("already has a default value");
    }
    if shares_identities_with_partitions(&relation) {
        for (oid, _) in &lock_inheritance_tree(tx, table, false)?[1..] {
            let partition = load_relation(tx, *oid)?;
            if partition.column_default(column_number(&partition, name)?).is_some() {
                let message = format!(
                    "column \"{}\" of relation \"{}\" already has a default value",
                    name.name, partition.name
                );
                return Err(PgError::new(code::OBJECT_NOT_IN_PREREQUISITE_STATE, message));
            }
        }
    }
    set_attidentity(tx, table, attnum, identity_code(always))?;
    let spec = IdentitySpec { column_index: attnum as usize - 1, options: options.to_vec() };
    add_identities(tx, table, &[spec])
}

/// Implements ALTER COLUMN's SET GENERATED, SET of a sequence option, and RESTART.
pub(crate) fn set_identity(
    tx: Transaction<'_>,
    table: Oid,
    name: &Ident,
    always: Option<bool>,
    options: &[SequenceOption],
) -> PgResult<()> {
    let relation = load_relation(tx, table)?;
    let attnum = column_number(&relation, name)?;
    let scope = StatementScope::current(tx)?;
    let Some(sequence) = identity_sequence(&scope, &relation, attnum)? else {
        return Err(not_identity_error(&relation, name));
    };
    if let Some(always) = always {
        set_attidentity(tx, table, attnum, identity_code(always))?;
    }
    if options.is_empty() {
        return Ok(());
    }
    let scope = StatementScope::current(tx)?;
    alter_sequence_with_rewrite(&scope, sequence, options, true)
}

/// Implements `ALTER COLUMN ... DROP IDENTITY`.
pub(crate) fn drop_identity(tx: Transaction<'_>, table: Oid, name: &Ident, if_exists: bool) -> PgResult<()> {
    let relation = load_relation(tx, table)?;
    let attnum = column_number(&relation, name)?;
    let scope = StatementScope::current(tx)?;
    let Some(sequence) = identity_sequence(&scope, &relation, attnum)? else {
        let error = not_identity_error(&relation, name);
        if !if_exists {
            return Err(error);
        }
        tx.send_notice(code::SUCCESSFUL_COMPLETION, format!("{}, skipping", error.message()));
        return Ok(());
    };
    set_attidentity(tx, table, attnum, '\0')?;
    let ddl = Ddl::new(scope.store(), &scope.search_path);
    let sequence = ObjectAddress::relation(sequence);
    // Remove the internal dependency first, or the sequence could not be dropped on its own.
    ddl.delete_dependencies(sequence, Some(DependencyKind::Internal), None)?;
    ddl.drop_objects(&[sequence], DeletionBehavior::Restrict)?;
    // As in PostgreSQL, the dropped sequence is not reported to event triggers.
    if let Some(journal) = &mut *tx.catalog.journal().lock() {
        journal.dropped_objects.retain(|object| object.address != sequence);
    }
    Ok(())
}

fn set_attidentity(tx: Transaction<'_>, table: Oid, attnum: i16, letter: char) -> PgResult<()> {
    let scope = StatementScope::current(tx)?;
    let ddl = Ddl::new(scope.store(), &scope.search_path);
    ddl.change_column(table, attnum, |row| row.attidentity = letter)
}

/// Returns the `pg_attribute.attidentity` code for ALWAYS or BY DEFAULT.
pub(crate) fn identity_code(always: bool) -> char {
    if always { 'a' } else { 'd' }
}

/// The sequence that an identity column owns.
pub(crate) fn identity_sequence(
    scope: &StatementScope<'_>,
    relation: &Relation,
    attnum: i16,
) -> PgResult<Option<Oid>> {
    if relation.attributes[attnum as usize - 1].attidentity == '\0' {
        return Ok(None);
    }
    let ddl = Ddl::new(scope.store(), &scope.search_path);
    let owned = ddl.sequences_of_column(relation.oid, attnum)?;
    Ok(owned.into_iter().find(|(_, is_identity)| *is_identity).map(|(oid, _)| oid))
}

fn not_identity_error(relation: &Relation, name: &Ident) -> PgError {
    let message =
        format!("column \"{}\" of relation \"{}\" is not an identity column", name.name, relation.name);
    PgError::new(code::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
}
