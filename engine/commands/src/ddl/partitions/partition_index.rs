//! Indexes on partitioned tables. Each partition has its own index, which is a child of the partitioned table's index
//! (PostgreSQL's `DefineIndex` and `AttachPartitionEnsureIndexes`).

use crate::ddl::columns::new_column::CollectedConstraints;
use crate::ddl::columns::recreate::{clone_constraint_definition, clone_index_definition, synthetic_name};
use crate::ddl::constraints::key_constraint::add_key;
use crate::ddl::index_builds::index_build::build_index;
use crate::ddl::indexes::create_index::create_index_in_transaction;
use crate::ddl::objects::lookup::{check_owner, lock_existing_relation};
use crate::ddl::tables::alter_table::load_relation;
use crate::ddl::tables::inheritance::lock_children_in_mode;
use crate::ddl::tables::row_check::schema_name;
use redoubt_catalog::ddl::{Ddl, DependencyKind, NewIndex, ObjectAddress, class};
use redoubt_catalog::{Index, RelKind, Relation};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::Oid;
use redoubt_plan::CatalogReader;
use redoubt_sql::tree::ObjectName;
use redoubt_statement::scope::StatementScope;
use redoubt_statement::stored_text::normalized_sql_for_comparison;
use redoubt_statement::transaction::Transaction;
use redoubt_txn::LockMode;
use std::sync::Arc;

/// Ensures that a partition has an index for each index of its parent, by attaching a matching one or creating it.
pub(crate) fn inherit_indexes(tx: Transaction<'_>, partition: Oid, parent: &Relation) -> PgResult<()> {
    let scope = StatementScope::current(tx)?;
    let indexes = scope.catalog().relation_indexes(&*scope.relation(parent.oid)?)?;
    drop(scope);
    indexes.iter().try_for_each(|index| inherit_index(tx, partition, index, false))
}

/// Builds a newly created index. On a partitioned table, this creates a child index on each partition if
/// `with_partitions` is set. If it is not set, the partitioned index stays invalid until child indexes are attached.
pub(crate) fn fill_new_index(
    tx: Transaction<'_>,
    table: &Relation,
    index: Oid,
    with_partitions: bool,
) -> PgResult<()> {
    if table.kind != RelKind::PartitionedTable {
        return build_index(tx, table.oid, index);
    }
    let scope = StatementScope::current(tx)?;
    let partitions = scope.catalog().direct_children(table.oid)?;
    if !with_partitions {
        let ddl = Ddl::new(scope.store(), &scope.search_path);
        return match partitions.is_empty() {
            true => Ok(()),
            false => ddl.change_index(index, |row| row.indisvalid = false),
        };
    }
    let found = scope.catalog().index_by_oid(index)?;
    let found = found.ok_or_else(|| PgError::internal("the new index has gone"))?;
    drop(scope);
    for partition in lock_children_in_mode(tx, table.oid, LockMode::Share)? {
        inherit_index(tx, partition.oid, &found, true)?;
    }
    // A partition's attached index may be an invalid one left by a failed build.
    let scope = StatementScope::current(tx)?;
    for (part, _) in scope.catalog().all_inheritors(index)? {
        if scope.catalog().index_by_oid(part)?.is_some_and(|part| !part.row.indisvalid) {
            return Ddl::new(scope.store(), &scope.search_path)
                .change_index(index, |row| row.indisvalid = false);
        }
    }
    Ok(())
}

/// Creates or attaches a partition's child index for one index of its parent. If `is_new` is set, the parent's index is
/// being created, and an existing invalid index may be attached as well.
pub(crate) fn inherit_index(
    tx: Transaction<'_>,
    partition: Oid,
    parent: &Arc<Index>,
    is_new: bool,
) -> PgResult<()> {
    let scope = StatementScope::current(tx)?;
    let table = scope.relation(partition)?;
    if table.kind == RelKind::ForeignTable {
        let mut top = scope.relation(parent.table)?;
        while let Some(above) = top.parents.first().filter(|_| !parent.row.indisprimary) {
            top = scope.relation(*above)?;
        }
        let name = &top.name;
        let error = PgError::new(
            code::WRONG_OBJECT_TYPE,
            format!("cannot create unique index on partitioned table \"{name}\""),
        )
        .detail(format!("Table \"{name}\" contains partitions that are foreign tables."));
        return if parent.row.indisunique || parent.row.indisexclusion { Err(error) } else { Ok(()) };
    }
    let ddl = Ddl::new(scope.store(), &scope.search_path);
    let constraint = ddl.constraint_of_index(parent.oid)?;
    for own in scope.catalog().relation_indexes(&table)? {
        let free = (is_new || own.row.indisvalid) && ddl.find_parents(own.oid)?.is_empty();
        let as_key = ddl.constraint_of_index(own.oid)?;
        let is_as_strict = own.row.indisprimary || !parent.row.indisprimary;
        if free
            && is_as_strict
            && (constraint.is_none() || as_key.is_some())
            && indexes_match(&scope, parent, &own)?
        {
            return set_parent_index(tx, own.oid, parent.oid);
        }
    }
    let is_copied_unchecked = has_other_collation_than_partition_key(&scope, parent)?;
    drop(scope);
    let create = || create_child_index(tx, &table, parent, constraint);
    let made = if is_copied_unchecked { tx.run_without_usage_and_create_checks(create) } else { create() }?;
    let scope = StatementScope::current(tx)?;
    let ddl = Ddl::new(scope.store(), &scope.search_path);
    if let Some(key) = ddl.constraint_of_index(made)? {
        ddl.change_constraint(key, |row| row.connoinherit = false)?;
    }
    set_parent_index(tx, made, parent.oid)
}

/// Creates a copy of the parent's index on a partition, and of that index's constraint if it has one.
fn create_child_index(
    tx: Transaction<'_>,
    table: &Relation,
    parent: &Arc<Index>,
    constraint: Option<Oid>,
) -> PgResult<Oid> {
    let partition = table.oid;
    let scope = StatementScope::current(tx)?;
    let schema = schema_name(tx, table)?;
    let made = match constraint {
        Some(constraint) => {
            let row = scope.catalog().constraint_by_oid(constraint)?;
            let row = row.ok_or_else(|| PgError::internal("an index's constraint has gone"))?;
            let mut raw = clone_constraint_definition(&scope, &row)?;
            raw.name = None;
            let mut constraints = CollectedConstraints::default();
            constraints.add_table_constraint(&raw)?;
            drop(scope);
            let before = load_relation(tx, partition)?.indexes.clone();
            for key in &constraints.keys {
                add_key(tx, partition, key, true)?;
            }
            for exclusion in &constraints.exclusions {
                crate::ddl::constraints::exclusion_constraint::add_exclusion_constraint(
                    tx, partition, exclusion, true,
                )?;
            }
            load_relation(tx, partition)?.indexes.iter().copied().find(|oid| !before.contains(oid))
        }
        None => {
            let mut create = clone_index_definition(&scope, parent)?;
            create.name = None;
            create.relation.name = synthetic_name(&schema, &table.name);
            create.relation.inherit = true;
            drop(scope);
            create_index_in_transaction(tx, &create)?
        }
    };
    made.ok_or_else(|| PgError::internal("no index was made for a partition"))
}

/// Makes a partition's index, and the constraint that it enforces, children of the partitioned table's index and
/// constraint.
pub(crate) fn set_parent_index(tx: Transaction<'_>, index: Oid, parent: Oid) -> PgResult<()> {
    let scope = StatementScope::current(tx)?;
    let ddl = Ddl::new(scope.store(), &scope.search_path);
    let table = scope.catalog().index_by_oid(index)?;
    let table = table.ok_or_else(|| PgError::internal("the partition's index has gone"))?.table;
    ddl.attach_partition_index(index, parent, table)?;
    let (own, other) = (ddl.constraint_of_index(index)?, ddl.constraint_of_index(parent)?);
    if let (Some(own), Some(other)) = (own, other) {
        ddl.change_constraint(own, |row| {
            (row.conparentid, row.conislocal, row.coninhcount) = (other, false, 1);
        })?;
        let address = ObjectAddress::new(class::CONSTRAINT, own);
        let owner = ObjectAddress::new(class::CONSTRAINT, other);
        ddl.record_dependency(address, owner, DependencyKind::PartitionPrimary)?;
        ddl.record_dependency(address, ObjectAddress::relation(table), DependencyKind::PartitionSecondary)?;
    }
    Ok(())
}

/// Implements `ALTER INDEX ... ATTACH PARTITION` (PostgreSQL's `ATExecAttachPartitionIdx`).
pub(crate) fn attach_named_index(tx: Transaction<'_>, parent: &Relation, name: &ObjectName) -> PgResult<()> {
    let own = lock_existing_relation(tx, name, LockMode::AccessExclusive)?;
    if !own.kind.is_index() {
        let message = format!("\"{}\" is not an index", own.name);
        return Err(PgError::new(code::INVALID_OBJECT_DEFINITION, message));
    }
    let scope = StatementScope::current(tx)?;
    check_owner(&scope, &own)?;
    let ddl = Ddl::new(scope.store(), &scope.search_path);
    let parents = ddl.find_parents(own.oid)?;
    if parents.iter().any(|row| row.inhparent == parent.oid) {
        return validate_partitioned_index(tx, parent.oid);
    }
    let index_of = |oid: Oid| {
        let found = scope.catalog().index_by_oid(oid)?;
        found.ok_or_else(|| PgError::internal("a locked index has gone"))
    };
    let (index, whole) = (index_of(own.oid)?, index_of(parent.oid)?);
    let (table, cut) = (scope.relation(index.table)?, scope.relation(whole.table)?);
    let refuse = |code, why: String| {
        let message =
            format!("cannot attach index \"{}\" as a partition of index \"{}\"", own.name, parent.name);
        Err(PgError::new(code, message).detail(why))
    };
    let state = code::OBJECT_NOT_IN_PREREQUISITE_STATE;
    for other in scope.catalog().relation_indexes(&table)? {
        if ddl.find_parents(other.oid)?.iter().any(|row| row.inhparent == parent.oid) {
            let why = format!("Another index is already attached for partition \"{}\".", table.name);
            return refuse(state, why);
        }
    }
    if !parents.is_empty() {
        return refuse(state, format!("Index \"{}\" is already attached to another index.", own.name));
    }
    if !table.class.relispartition || !table.parents.contains(&cut.oid) {
        let why =
            format!("Index \"{}\" is not an index on any partition of table \"{}\".", own.name, cut.name);
        return refuse(state, why);
    }
    let lacks_key =
        ddl.constraint_of_index(parent.oid)?.is_some() && ddl.constraint_of_index(own.oid)?.is_none();
    let is_not_null = |attnum: i16| attnum > 0 && table.desc.attrs[attnum as usize - 1].not_null;
    let is_as_strict = !whole.row.indisprimary
        || index.columns[..index.key_column_count].iter().all(|column| is_not_null(column.attnum));
    if !(lacks_key && index.row.indisunique || is_as_strict && indexes_match(&scope, &whole, &index)?) {
        return refuse(code::INVALID_OBJECT_DEFINITION, "The index definitions do not match.".into());
    }
    if lacks_key {
        let why = format!(
            "The index \"{}\" belongs to a constraint in table \"{}\" but no constraint exists for index \"{}\".",
            parent.name, cut.name, own.name
        );
        return refuse(code::INVALID_OBJECT_DEFINITION, why);
    }
    drop(scope);
    set_parent_index(tx, own.oid, parent.oid)?;
    validate_partitioned_index(tx, parent.oid)
}

/// Marks a partitioned index valid once every partition has a valid child index (PostgreSQL's
/// `validatePartitionedIndex`).
fn validate_partitioned_index(tx: Transaction<'_>, index: Oid) -> PgResult<()> {
    let mut next = Some(index);
    while let Some(index) = next {
        let scope = StatementScope::current(tx)?;
        let ddl = Ddl::new(scope.store(), &scope.search_path);
        let found = scope.catalog().index_by_oid(index)?;
        let found = found.ok_or_else(|| PgError::internal("a locked index has gone"))?;
        let parts = scope.catalog().direct_children(index)?;
        let needed = scope.catalog().direct_children(found.table)?.len();
        if found.row.indisvalid || parts.len() < needed {
            return Ok(());
        }
        let mut usable = 0;
        for part in parts.iter() {
            let part = scope.catalog().index_by_oid(part.inhrelid)?;
            usable += usize::from(part.is_some_and(|part| part.row.indisvalid));
        }
        if usable < needed {
            return Ok(());
        }
        ddl.change_index(index, |row| row.indisvalid = true)?;
        next = ddl.find_parents(index)?.first().map(|row| row.inhparent);
    }
    Ok(())
}

/// Whether a key of a partitioned table has a partition key column only under another collation. Releases up to 0.6.0
/// accepted such keys, and new partitions must still get them.
fn has_other_collation_than_partition_key(scope: &StatementScope<'_>, index: &Index) -> PgResult<bool> {
    if !index.row.indisunique && !index.row.indisexclusion {
        return Ok(false);
    }
    let env = scope.env();
    let catalog =
        CatalogReader { view: scope.catalog(), env: &env, search_path: &scope.search_path, host: scope };
    let keys = &index.columns[..index.key_column_count];
    let partition_key = catalog.partition_key(&*scope.relation(index.table)?)?;
    Ok(partition_key
        .columns
        .iter()
        .any(|column| keys.iter().all(|key| (key.attnum, key.collation) != (column.attno, column.collation))))
}

/// Checks that a key on a partitioned table includes all partition key columns. Only then can each partition enforce it
/// independently.
pub(crate) fn check_key_covers_partition_key(
    scope: &StatementScope<'_>,
    table: &Relation,
    index: &NewIndex,
    exclusion_operators: Option<&[Oid]>,
    word: &str,
) -> PgResult<()> {
    if table.kind != RelKind::PartitionedTable {
        return Ok(());
    }
    let env = scope.env();
    let facts =
        CatalogReader { view: scope.catalog(), env: &env, search_path: &scope.search_path, host: scope };
    for column in facts.partition_key(table)?.columns {
        if column.attno == 0 {
            let message = format!("unsupported {word} constraint with partition key definition");
            return Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message).detail(format!(
                "{word} constraints cannot be used when partition keys include expressions."
            )));
        }
        let found = index.columns[..index.key_column_count].iter().position(|own| {
            own.attnum == column.attno
                && (own.collation == column.collation || scope.tx.state.modes.is_recreating_definition.get())
        });
        let found = match found {
            Some(at)
                if exclusion_operators.is_none()
                    && !equality_matches_partition_key(scope, index.columns[at].opclass, &column)? =>
            {
                None
            }
            found => found,
        };
        let Some(at) = found else {
            let message = "unique constraint on partitioned table must include all partitioning columns";
            return Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message).detail(format!(
                "{word} constraint on table \"{}\" lacks column \"{}\" which is part of the partition key.",
                table.name, column.display_name
            )));
        };
        let Some(operator) = exclusion_operators.map(|operators| operators[at]) else { continue };
        let equal =
            if table.partition_key_row.as_ref().is_some_and(|row| row.partstrat == 'h') { 1 } else { 3 };
        if operator
            != scope.catalog().family_operator(
                column.family,
                column.opclass_input_type,
                column.opclass_input_type,
                equal,
            )?
        {
            let name =
                scope.catalog().operator_by_oid(operator)?.map(|row| row.oprname.clone()).unwrap_or_default();
            let message = format!(
                "cannot match partition key to index on column \"{}\" using non-equal operator \"{name}\"",
                column.display_name
            );
            return Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message));
        }
    }
    Ok(())
}

/// Whether two indexes on tables with the same columns have equivalent definitions (PostgreSQL's `CompareIndexInfo`).
fn indexes_match(scope: &StatementScope<'_>, parent: &Index, own: &Index) -> PgResult<bool> {
    let (one, other) = (scope.relation(parent.table)?, scope.relation(own.table)?);
    let name = |table: &Relation, attnum: i16| {
        attnum
            .checked_sub(1)
            .and_then(|at| table.desc.attrs.get(at as usize))
            .map(|column| column.name.clone())
    };
    let columns = parent.columns.len() == own.columns.len()
        && parent.columns.iter().zip(&own.columns).all(|(a, b)| {
            name(&one, a.attnum) == name(&other, b.attnum)
                && a.opclass == b.opclass
                && a.collation == b.collation
                && (a.descending, a.nulls_first) == (b.descending, b.nulls_first)
        });
    let expressions = |index: &Index, table: &Relation| -> PgResult<Vec<_>> {
        let texts = index.columns.iter().flat_map(|column| &column.expression).chain(&index.predicate);
        texts.map(|text| normalized_sql_for_comparison(scope, text, table)).collect()
    };
    Ok(columns
        && parent.method == own.method
        && parent.key_column_count == own.key_column_count
        && parent.row.indisunique == own.row.indisunique
        && one.exclusion_operators(parent.oid) == other.exclusion_operators(own.oid)
        && parent.row.indimmediate == own.row.indimmediate
        && parent.row.indnullsnotdistinct == own.row.indnullsnotdistinct
        && expressions(parent, &one)? == expressions(own, &other)?)
}

/// Whether values that are equal under an index's operator class always fall in the same partition.
fn equality_matches_partition_key(
    scope: &StatementScope<'_>,
    class: Oid,
    column: &redoubt_plan::partition::PartitionColumn,
) -> PgResult<bool> {
    const BT_EQUAL_STRATEGY: i16 = 3;
    let catalog = scope.catalog();
    let Some(class) = catalog.opclass_by_oid(class)?.filter(|_| column.user_defined_order.is_some()) else {
        return Ok(true);
    };
    let equality = |family, input| catalog.family_operator(family, input, input, BT_EQUAL_STRATEGY);
    Ok(equality(class.opcfamily, class.opcintype)? == equality(column.family, column.opclass_input_type)?)
}
