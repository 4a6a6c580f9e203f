//! Updates stored values of a relation's row type when the relation gains or loses a column. A stored value keeps the
//! fields that the type had when the value was written, so it must be converted.

use crate::ddl::tables::alter_table::load_relation;
use crate::ddl::tables::rewrite::{VersionsToCopy, rebuild_index, rebuild_indexes, rewrite_rows};
use crate::ddl::tables::row_type::{
    columns_storing_row_type, indexes_on_row_type, lock_types_containing_row_type,
    unique_indexes_using_text_form,
};
use redoubt_catalog::ddl::{Ddl, ObjectAddress, class};
use redoubt_catalog::{RelKind, Relation};
use redoubt_error::PgResult;
use redoubt_functions::{Datum, Oid, RecordValue};
use redoubt_statement::scope::StatementScope;
use redoubt_statement::transaction::Transaction;
use redoubt_txn::LockMode;
use std::collections::BTreeSet;
use std::sync::Arc;

/// Runs `change`, which adds columns to the given relations, and then converts the stored values of those relations'
/// row types.
pub(crate) fn with_row_type_update<T>(
    tx: Transaction<'_>,
    relations: &[Oid],
    change: impl FnOnce() -> PgResult<T>,
) -> PgResult<T> {
    let before = relations.iter().map(|oid| load_relation(tx, *oid)).collect::<PgResult<Vec<_>>>()?;
    let result = change()?;
    before.iter().try_for_each(|relation| convert_stored_row_values(tx, relation))?;
    Ok(result)
}

/// After objects were dropped, converts the stored row-type values of each relation that lost a column. A cascading
/// drop may remove columns from any relation.
pub(crate) fn convert_row_values_after_drop(tx: Transaction<'_>, dropped: &[ObjectAddress]) -> PgResult<()> {
    let columns = dropped.iter().filter(|object| object.class == class::RELATION && object.sub_id > 0);
    for oid in BTreeSet::from_iter(columns.map(|column| column.object)) {
        let relation = StatementScope::current(tx)?.catalog().relation_by_oid(oid)?;
        relation.map_or(Ok(()), |relation| convert_stored_row_values(tx, &relation))?;
    }
    Ok(())
}

fn convert_stored_row_values(tx: Transaction<'_>, before: &Relation) -> PgResult<()> {
    lock_types_containing_row_type(tx, before)?;
    let (scope, mut tables) = (StatementScope::current(tx)?, BTreeSet::new());
    scope.lock_relations_until_list_stable(LockMode::AccessExclusive, || {
        Ok(columns_storing_row_type(&scope, before)?.iter().map(|(table, _)| table.oid).collect())
    })?;
    for (table, attnum) in columns_storing_row_type(&scope, before)? {
        crate::ddl::tables::truncate::check_not_in_use(tx, &table, "ALTER TABLE")?;
        Ddl::new(scope.store(), &scope.search_path)
            .remove_statistics(ObjectAddress::column(table.oid, attnum))?;
        tables.insert(table.oid);
    }
    for table in tables {
        let (desc, shape) = (load_relation(tx, table)?.desc.clone(), &*load_relation(tx, before.oid)?);
        rewrite_rows(tx, table, [&desc, &desc], VersionsToCopy::All, |row| {
            row.iter_mut().for_each(|value| convert_to_row_type(value, shape));
            Ok(())
        })?;
        rebuild_indexes(tx, table)?;
    }
    rebuild_row_type_indexes(tx, before.oid)
}

/// After a relation's columns have changed, rebuilds the indexes whose keys have that relation's row type.
pub(crate) fn rebuild_row_type_indexes(tx: Transaction<'_>, relation: Oid) -> PgResult<()> {
    let scope = StatementScope::current(tx)?;
    let indexes = || indexes_on_row_type(&scope, &*scope.relation(relation)?);
    scope.lock_relations_until_list_stable(LockMode::AccessExclusive, || {
        Ok(indexes()?.iter().map(|index| index.table).collect())
    })?;
    for index in indexes()? {
        let table = scope.relation(index.table)?;
        if table.kind != RelKind::PartitionedTable && index.row.indisready {
            crate::ddl::tables::truncate::check_not_in_use(tx, &table, "ALTER TABLE")?;
            rebuild_index(tx, table.oid, index.oid)?;
        }
    }
    Ok(())
}

/// After an enum label was renamed, rebuilds the unique and exclusion indexes that depend on the text form of the
/// enum's values.
pub(crate) fn rebuild_enum_label_indexes(tx: Transaction<'_>, enum_type: Oid) -> PgResult<()> {
    let scope = StatementScope::current(tx)?;
    let indexes = || unique_indexes_using_text_form(&scope, enum_type);
    scope.lock_relations_until_list_stable(LockMode::AccessExclusive, || {
        Ok(indexes()?.iter().map(|index| index.table).collect())
    })?;
    for index in indexes()? {
        let table = scope.relation(index.table)?;
        // No rows move, so this conflicts only with statements that still have to write to or check this index.
        if tx.is_writing_table(table.oid) || !index.row.indimmediate {
            crate::ddl::tables::truncate::check_not_in_use(tx, &table, "REINDEX TABLE")?;
        }
        if table.kind != RelKind::PartitionedTable && index.row.indisready {
            rebuild_index(tx, table.oid, index.oid)?;
        }
    }
    Ok(())
}

fn convert_to_row_type(value: &mut Datum, shape: &Relation) {
    match value {
        Datum::Array(array) => {
            Arc::make_mut(array).elems.iter_mut().for_each(|element| convert_to_row_type(element, shape))
        }
        Datum::Record(row) if row.type_oid == shape.class.reltype => {
            let fields = shape.desc.attrs.iter().enumerate().map(|(at, column)| {
                row.fields.get(at).filter(|_| !column.dropped).cloned().unwrap_or(Datum::Null)
            });
            *row = Arc::new(RecordValue {
                type_oid: row.type_oid,
                desc: shape.desc.clone(),
                fields: fields.collect(),
            });
        }
        Datum::Record(row) => {
            Arc::make_mut(row).fields.iter_mut().for_each(|field| convert_to_row_type(field, shape))
        }
        Datum::Range(range) | Datum::Multirange(range) => {
            Arc::make_mut(range).bounds_mut().for_each(|bound| convert_to_row_type(bound, shape))
        }
        _ => {}
    }
}
