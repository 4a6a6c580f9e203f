//! CREATE and ALTER SEQUENCE.

use super::sequence_options::{SequenceDefinition, apply_sequence_options};
use crate::ddl::relation_creation_target;
use crate::ddl::roles::owner::check_object_owner;
use redoubt_access::{InsertOptions, SEQUENCE_ROW_TID, SequenceRow};
use redoubt_analyze::{AnalyzeContext, Params, resolve_type_name};
use redoubt_catalog::ddl::{Ddl, NewRelation, NewSequence, ObjectAddress};
use redoubt_catalog::{RelKind, RelPersistence, Relation};
use redoubt_error::{PgError, PgResult, code};
use redoubt_exec::SessionInterface;
use redoubt_functions::{Oid, types};
use redoubt_sql::tree::{AlterSequence, CreateSequence, ObjectName, SequenceOption, TypeName};
use redoubt_statement::object_names::cannot_open_error;
use redoubt_statement::object_names::relation_display_name;
use redoubt_statement::open::LockedRelation;
use redoubt_statement::scope::StatementScope;
use redoubt_statement::transaction::Transaction;
use redoubt_txn::LockMode;
use std::sync::Arc;

/// The definition of a sequence to create, for CREATE SEQUENCE or for a serial or identity column.
pub(crate) struct SequenceSpec<'a> {
    pub oid: Option<Oid>,
    pub namespace: Oid,
    pub name: &'a str,
    pub owner: Oid,
    /// The sequence's `pg_class.relpersistence`.
    pub persistence: RelPersistence,
    pub options: &'a [SequenceOption],
    /// The data type to use unless the options specify one.
    pub type_oid: Oid,
    pub is_for_identity: bool,
}

/// Implements CREATE SEQUENCE.
pub fn create_sequence(tx: Transaction<'_>, create: &CreateSequence) -> PgResult<()> {
    tx.ensure_transaction()?;
    let scope = StatementScope::current(tx)?;
    let place = relation_creation_target(&scope, &create.name, create.persistence)?;
    if create.if_not_exists && scope.catalog().relation_oid(place.namespace, &place.name)?.is_some() {
        crate::ddl::extension::check_may_skip_existing_relation(&scope, &place)?;
        tx.send_notice(
            code::DUPLICATE_TABLE,
            format!("relation \"{}\" already exists, skipping", place.name),
        );
        return Ok(());
    }
    let new = SequenceSpec {
        oid: None,
        namespace: place.namespace,
        name: &place.name,
        owner: tx.session_info.user_oid(),
        persistence: place.persistence,
        options: &create.options,
        type_oid: types::INT8,
        is_for_identity: false,
    };
    let (oid, owned_by) = make_sequence(&scope, &new)?;
    if let Some(column) = owned_by {
        let scope = StatementScope::current(tx)?;
        set_owned_by(&scope, oid, &column)?;
    }
    Ok(())
}

/// Creates a sequence and its data row, and returns its OID and the OWNED BY column, if any. For a serial or identity
/// column, the caller must record the ownership with [`Ddl::set_sequence_owner_column`].
pub(crate) fn make_sequence(
    scope: &StatementScope<'_>,
    new: &SequenceSpec<'_>,
) -> PgResult<(Oid, Option<ObjectName>)> {
    let SequenceDefinition { parameters, row, owned_by } =
        apply_sequence_options(new.options, None, new.type_oid, new.is_for_identity, |name| {
            sequence_type(scope, name)
        })?;
    let mut relation = NewRelation::new(RelKind::Sequence, new.namespace, new.name, new.owner);
    relation.persistence = new.persistence;
    relation.oid = new.oid;
    let ddl = Ddl::new(scope.store(), &scope.search_path);
    let oid = ddl.create_sequence(&NewSequence { relation, parameters })?;
    let row = row.expect("a new sequence has a row to write");
    write_sequence_row(scope, oid, row)?;
    Ok((oid, owned_by))
}

/// Writes a sequence's data row into new storage. The row is frozen so that every snapshot sees it. Later changes to
/// the row are likewise visible to every snapshot.
fn write_sequence_row(scope: &StatementScope<'_>, oid: Oid, row: SequenceRow) -> PgResult<()> {
    let tid = scope.open(oid)?.heap.insert_frozen(
        scope.tx.txn(),
        &mut row.to_tuple()?,
        InsertOptions::default(),
    )?;
    assert_eq!(tid, SEQUENCE_ROW_TID, "a sequence's row is the first of its storage");
    Ok(())
}

/// Implements ALTER SEQUENCE.
pub fn alter_sequence(tx: Transaction<'_>, alter: &AlterSequence) -> PgResult<()> {
    tx.ensure_transaction()?;
    let scope = StatementScope::current(tx)?;
    if alter.if_exists && scope.find_relation(&alter.name)?.is_none() {
        let name = relation_display_name(&alter.name);
        tx.send_notice(code::SUCCESSFUL_COMPLETION, format!("relation \"{name}\" does not exist, skipping"));
        return Ok(());
    }
    let sequence = scope.require_relation_by_name(&alter.name)?;
    if sequence.kind != RelKind::Sequence {
        return Err(cannot_open_error(&sequence.name, sequence.kind, "is not a sequence"));
    }
    check_object_owner(&scope, ObjectAddress::relation(sequence.oid), false)?;
    if tx.lock_relation(&scope, sequence.oid, LockMode::ShareRowExclusive)? {
        // Start over, because the name may refer to a different relation now that the lock is held.
        return alter_sequence(tx, alter);
    }
    alter_sequence_with_rewrite(&scope, sequence.oid, &alter.options, false)
}

/// Applies options to a sequence. The changes are transactional, including those to its data row, which is written to
/// new storage.
pub(crate) fn alter_sequence_with_rewrite(
    scope: &StatementScope<'_>,
    oid: Oid,
    options: &[SequenceOption],
    for_identity: bool,
) -> PgResult<()> {
    let sequence = scope.open_relation(oid, LockMode::ShareRowExclusive)?;
    let old = sequence.sequence.as_ref().ok_or_else(|| PgError::internal(format!("{oid} is no sequence")))?;
    let row = read_sequence_row(scope, &sequence)?;
    let new = apply_sequence_options(options, Some((old, row)), old.seqtypid, for_identity, |name| {
        sequence_type(scope, name)
    })?;
    let ddl = Ddl::new(scope.store(), &scope.search_path);
    if let Some(row) = new.row {
        ddl.replace_storage(oid)?;
        ddl.change_relation(oid, |class| {
            class.relpages = 1;
            class.reltuples = 1.0;
        })?;
        write_sequence_row(scope, oid, row)?;
        ddl.change_sequence(oid, |parameters| *parameters = new.parameters.clone())?;
    }
    match &new.owned_by {
        Some(column) => set_owned_by(scope, oid, column),
        None => Ok(()),
    }
}

/// Resets a sequence to its start value, for `TRUNCATE ... RESTART IDENTITY`.
pub(crate) fn restart_sequence(scope: &StatementScope<'_>, sequence: &Relation) -> PgResult<()> {
    let start = sequence.sequence.as_ref().map_or(1, |parameters| parameters.seqstart);
    Ddl::new(scope.store(), &scope.search_path).replace_storage(sequence.oid)?;
    write_sequence_row(scope, sequence.oid, SequenceRow::starting_at(start))
}

fn read_sequence_row(scope: &StatementScope<'_>, sequence: &LockedRelation) -> PgResult<SequenceRow> {
    scope.check_may_act_on_temp(sequence, "access")?;
    let row = scope.open_heap(sequence)?.read_sequence_row()?;
    row.ok_or_else(|| PgError::data_corrupted(format!("sequence \"{}\" has no row", sequence.name)))
}

/// Implements OWNED BY: links the sequence to a column, or unlinks it for NONE.
fn set_owned_by(scope: &StatementScope<'_>, oid: Oid, column: &ObjectName) -> PgResult<()> {
    let ddl = Ddl::new(scope.store(), &scope.search_path);
    let gone = || PgError::internal(format!("could not open relation with OID {oid}"));
    let sequence = scope.catalog().relation_by_oid(oid)?.ok_or_else(gone)?;
    let target = owning_column(scope, &sequence, column)?;
    for row in ddl.find_dependencies(ObjectAddress::relation(oid))? {
        if row.deptype == 'i' && row.refclassid == redoubt_catalog::ddl::class::RELATION {
            let table = scope.catalog().relation_by_oid(row.refobjid)?.ok_or_else(gone)?;
            return Err(PgError::new(
                code::FEATURE_NOT_SUPPORTED,
                "cannot change ownership of identity sequence",
            )
            .detail(format!("Sequence \"{}\" is linked to table \"{}\".", sequence.name, table.name)));
        }
    }
    ddl.set_sequence_owner_column(oid, target, false)
}

fn owning_column(
    scope: &StatementScope<'_>,
    sequence: &Relation,
    column: &ObjectName,
) -> PgResult<Option<(Oid, i16)>> {
    let [qualifiers @ .., last] = column.parts.as_slice() else {
        unreachable!("a name has at least one part")
    };
    if qualifiers.is_empty() {
        if last.as_str() == "none" {
            return Ok(None);
        }
        return Err(PgError::new(code::SYNTAX_ERROR, "invalid OWNED BY option")
            .hint("Specify OWNED BY table.column or OWNED BY NONE."));
    }
    let table: Arc<Relation> = crate::ddl::objects::lookup::lock_existing_relation(
        scope.tx,
        &ObjectName { parts: qualifiers.to_vec() },
        LockMode::AccessShare,
    )?;
    if !matches!(
        table.kind,
        RelKind::Table | RelKind::ForeignTable | RelKind::View | RelKind::PartitionedTable
    ) {
        let message = format!("sequence cannot be owned by relation \"{}\"", table.name);
        return Err(PgError::new(code::WRONG_OBJECT_TYPE, message).detail(table.kind.unsupported_detail()));
    }
    let unfit = |what: &str| {
        let message = format!("sequence must {what} as table it is linked to");
        Err(PgError::new(code::OBJECT_NOT_IN_PREREQUISITE_STATE, message))
    };
    if table.owner != sequence.owner {
        return unfit("have same owner");
    }
    if table.namespace != sequence.namespace {
        return unfit("be in same schema");
    }
    let found = table.attributes.iter().find(|row| !row.attisdropped && *row.attname == *last.name);
    let attnum = found.map(|row| row.attnum).ok_or_else(|| {
        let message = format!("column \"{}\" of relation \"{}\" does not exist", last.name, table.name);
        PgError::new(code::UNDEFINED_COLUMN, message)
    })?;
    Ok(Some((table.oid, attnum)))
}

/// Resolves the type in the AS clause.
fn sequence_type(scope: &StatementScope<'_>, name: &TypeName) -> PgResult<Oid> {
    let env = scope.env();
    let params = Params::with_fixed_types(Vec::new());
    let context =
        AnalyzeContext { catalog: scope.catalog(), env: &env, search_path: &scope.search_path, params };
    Ok(resolve_type_name(name, context)?.0)
}
