//! PRIMARY KEY and UNIQUE constraints, and the indexes that enforce them.

use super::not_null::{NotNullSpec, check_supports_primary_key, propagate_not_null, store_local_not_null};
use super::temporal_key;
use crate::ddl::index_builds::index_build::build_index;
use crate::ddl::indexes::create_index::{btree_index_definition, check_column_count};
use crate::ddl::indexes::index_columns::IndexColumns;
use crate::ddl::partitions::partition_index::{check_key_covers_partition_key, fill_new_index};
use crate::ddl::tables::row_check::check_no_nulls;
use crate::ddl::tables::storage_options::index_options;
use redoubt_catalog::ddl::{Ddl, NewConstraint, NewIndex};
use redoubt_catalog::{BTREE, GIST, Index, RelKind, Relation};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::Oid;
use redoubt_sql::tree::{ConstraintAttributes, Ident, IndexConstraint};
use redoubt_statement::scope::StatementScope;
use redoubt_statement::transaction::Transaction;
use redoubt_version::Behavior;
use std::sync::Arc;

/// A PRIMARY KEY or UNIQUE constraint as written in the statement.
#[derive(Clone, Debug)]
pub(crate) struct KeySpec {
    /// The name from the CONSTRAINT clause, if any.
    pub name: Option<Arc<str>>,
    /// Whether this is a PRIMARY KEY.
    pub is_primary: bool,
    /// The key's columns.
    pub columns: Vec<Ident>,
    /// The options for the constraint's index.
    pub index: IndexConstraint,
    /// Attributes such as DEFERRABLE.
    pub attributes: ConstraintAttributes,
    /// The constraint's position in the statement's text.
    pub pos: usize,
}

impl KeySpec {
    fn kind_name(&self) -> &'static str {
        if self.is_primary { "primary key" } else { "unique" }
    }

    /// Whether two constraints need identical indexes, so that one index suffices.
    fn needs_same_index(&self, other: &KeySpec) -> bool {
        let names = |columns: &[Ident]| columns.iter().map(|column| column.name.clone()).collect::<Vec<_>>();
        names(&self.columns) == names(&other.columns)
            && names(&self.index.include) == names(&other.index.include)
            && self.index.nulls_not_distinct == other.index.nulls_not_distinct
            && self.index.without_overlaps == other.index.without_overlaps
            && self.attributes.deferrable == other.attributes.deferrable
            && self.attributes.initially_deferred == other.attributes.initially_deferred
    }
}

/// Moves the primary key to the front, and removes constraints whose index would duplicate another's.
///
/// # Errors
/// `42P16` for two primary keys.
pub(crate) fn deduplicate_keys(specs: Vec<KeySpec>, table: &str) -> PgResult<Vec<KeySpec>> {
    let mut settled: Vec<KeySpec> = Vec::with_capacity(specs.len());
    let (primary, others): (Vec<KeySpec>, Vec<KeySpec>) = specs.into_iter().partition(|spec| spec.is_primary);
    if let Some(second) = primary.get(1) {
        let message = format!("multiple primary keys for table \"{table}\" are not allowed");
        return Err(PgError::new(code::INVALID_TABLE_DEFINITION, message).at(Some(second.pos)));
    }
    settled.extend(primary);
    for spec in others {
        match settled.iter_mut().find(|known| known.needs_same_index(&spec)) {
            Some(known) if known.name.is_none() => known.name = spec.name,
            // Two named constraints are kept separate only if their names differ.
            Some(known) if spec.name.is_none() || spec.name == known.name => {}
            _ => settled.push(spec),
        }
    }
    Ok(settled)
}

/// Adds a key constraint to a table that the transaction has locked. If `fill` is set, the existing rows of the table
/// or its partitions are indexed.
pub(crate) fn add_key(tx: Transaction<'_>, table: Oid, spec: &KeySpec, fill: bool) -> PgResult<()> {
    let scope = StatementScope::current(tx)?;
    let relation = scope.relation(table)?;
    crate::ddl::indexes::create_index::check_indexable(&relation)?;
    if spec.is_primary && relation.primary_key.is_some() {
        let message = format!("multiple primary keys for table \"{}\" are not allowed", relation.name);
        return Err(PgError::new(code::INVALID_TABLE_DEFINITION, message));
    }
    if spec.index.existing_index.is_some() {
        return add_key_using_index(&scope, &relation, spec);
    }
    check_key_columns(&relation, spec, fill)?;
    let has_period = spec.index.without_overlaps;
    if has_period {
        temporal_key::check_temporal_key(&scope.catalog(), &relation, spec)?;
    }
    let nullable = match spec.is_primary {
        true => set_key_columns_not_null(&scope, &relation, &spec.columns)?,
        false => Vec::new(),
    };
    // Reload the table, because setting NOT NULL has changed its descriptor.
    let relation = scope.relation(table)?;
    let (name, new) = key_index_definition(&scope, &relation, spec)?;
    let exclusion_operators =
        has_period.then(|| temporal_key::temporal_key_operators(&scope, &new)).transpose()?;
    let word = if spec.is_primary { "PRIMARY KEY" } else { "UNIQUE" };
    check_key_covers_partition_key(&scope, &relation, &new, exclusion_operators.as_deref(), word)?;
    let ddl = Ddl::new(scope.store(), &scope.search_path);
    ddl.check_relation_name(relation.namespace, &name)?;
    let constraint = ddl.create_constraint(&NewConstraint {
        columns: new.columns[..new.key_column_count].iter().map(|column| column.attnum).collect(),
        has_period,
        exclusion_operators,
        deferrable: spec.attributes.deferrable == Some(true),
        initially_deferred: spec.attributes.initially_deferred == Some(true),
        ..NewConstraint::new(if spec.is_primary { 'p' } else { 'u' }, relation.namespace, table, name)
    })?;
    let index = ddl.create_index(&new, Some(constraint))?;
    crate::ddl::databases::tablespace::assign_tablespace(tx, index, spec.index.tablespace.as_ref())?;
    ddl.set_constraint_index(constraint, index)?;
    if relation.kind == RelKind::PartitionedTable {
        fill_new_index(tx, &relation, index, fill)?;
    } else if fill {
        build_index(tx, table, index)?;
        nullable.iter().try_for_each(|column| check_no_nulls(tx, &relation, column))?;
    }
    Ok(())
}

/// Marks the columns of a primary key NOT NULL, and returns those that were nullable before.
fn set_key_columns_not_null(
    scope: &StatementScope<'_>,
    table: &Relation,
    columns: &[Ident],
) -> PgResult<Vec<Arc<str>>> {
    let ddl = Ddl::new(scope.store(), &scope.search_path);
    let mut changed = Vec::new();
    for column in columns {
        // System columns are rejected when the index is created.
        let Some(at) = table.desc.position(column.as_str()) else { continue };
        check_supports_primary_key(table, column.as_str())?;
        if table.desc.attrs[at].not_null || changed.contains(&column.name) {
            continue;
        }
        changed.push(column.name.clone());
        if Behavior::NamedNotNull.is_enabled() {
            let stored = store_local_not_null(scope.tx, table.oid, &NotNullSpec::unnamed(&column.name))?;
            propagate_not_null(scope.tx, table.oid, &stored)?;
        } else {
            ddl.change_column(table.oid, at as i16 + 1, |row| row.attnotnull = true)?;
        }
    }
    Ok(changed)
}

/// Implements USING INDEX: attaches an existing index to the new constraint.
fn add_key_using_index(scope: &StatementScope<'_>, table: &Relation, spec: &KeySpec) -> PgResult<()> {
    let wanted = spec.index.existing_index.as_ref().expect("the caller has looked");
    let index = find_usable_index(scope, table, wanted, spec)?;
    if table.kind == RelKind::PartitionedTable {
        let message = "ALTER TABLE / ADD CONSTRAINT USING INDEX is not supported on partitioned tables";
        return Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message));
    }
    let ddl = Ddl::new(scope.store(), &scope.search_path);
    let columns: Vec<Ident> = index.columns[..index.key_column_count]
        .iter()
        .map(|column| Ident { name: table.desc.attrs[column.attnum as usize - 1].name.clone(), pos: 0 })
        .collect();
    if spec.is_primary {
        if index.row.indnullsnotdistinct && Behavior::PrimaryKeysNeedDistinctNulls.is_enabled() {
            return Err(PgError::new(
                code::INVALID_TABLE_DEFINITION,
                "primary keys cannot use NULLS NOT DISTINCT indexes",
            ));
        }
        let nullable = set_key_columns_not_null(scope, table, &columns)?;
        nullable.iter().try_for_each(|column| check_no_nulls(scope.tx, table, column))?;
    }
    let name = match &spec.name {
        Some(name) if *name != index.name => {
            let message = format!(
                "ALTER TABLE / ADD CONSTRAINT USING INDEX will rename index \"{}\" to \"{name}\"",
                index.name
            );
            scope.tx.send_notice(code::SUCCESSFUL_COMPLETION, message);
            ddl.rename_relation(index.oid, name)?;
            name.clone()
        }
        _ => index.name.clone(),
    };
    let deferrable = spec.attributes.deferrable == Some(true);
    let constraint = ddl.create_constraint(&NewConstraint {
        columns: index.columns[..index.key_column_count].iter().map(|column| column.attnum).collect(),
        index: index.oid,
        deferrable,
        initially_deferred: spec.attributes.initially_deferred == Some(true),
        ..NewConstraint::new(if spec.is_primary { 'p' } else { 'u' }, table.namespace, table.oid, name)
    })?;
    ddl.attach_index_to_constraint(index.oid, constraint)?;
    ddl.change_index(index.oid, |row| {
        row.indisprimary = spec.is_primary;
        row.indimmediate = !deferrable;
    })
}

/// Checks that a key's columns exist and are not repeated. In ALTER TABLE (`altering`), the error for a missing column
/// has no position.
fn check_key_columns(table: &Relation, spec: &KeySpec, altering: bool) -> PgResult<()> {
    check_column_count(spec.columns.len() + spec.index.include.len())?;
    for (at, column) in spec.columns.iter().chain(&spec.index.include).enumerate() {
        let is_system = redoubt_catalog::ddl::system_column(column.as_str()).is_some();
        if table.desc.position(column.as_str()).is_none() && !is_system {
            let place = if altering && spec.is_primary {
                format!("of relation \"{}\"", table.name)
            } else {
                "named in key".into()
            };
            let message = format!("column \"{}\" {place} does not exist", column.name);
            return Err(PgError::new(code::UNDEFINED_COLUMN, message).at((!altering).then_some(spec.pos)));
        }
        if at < spec.columns.len() && spec.columns[..at].contains(column) {
            let message =
                format!("column \"{}\" appears twice in {} constraint", column.name, spec.kind_name());
            return Err(PgError::new(code::DUPLICATE_COLUMN, message).at(Some(spec.pos)));
        }
    }
    Ok(())
}

/// Returns the constraint's name and the definition of its index.
fn key_index_definition(
    scope: &StatementScope<'_>,
    table: &Relation,
    spec: &KeySpec,
) -> PgResult<(String, NewIndex)> {
    let names = |columns: &[Ident]| columns.iter().map(|column| column.name.clone()).collect::<Vec<_>>();
    let method = if spec.index.without_overlaps { GIST } else { BTREE };
    let columns = IndexColumns::for_constraint(
        scope,
        table,
        method,
        &names(&spec.columns),
        &names(&spec.index.include),
    )?;
    columns
        .reject_virtual_columns(table, if spec.is_primary { "primary keys" } else { "unique constraints" })?;
    let catalog = scope.catalog();
    let name = match (&spec.name, spec.is_primary) {
        (Some(name), _) => name.to_string(),
        (None, true) => catalog.choose_relation_name(&table.name, None, "pkey", table.namespace, true)?,
        (None, false) => {
            let addition = columns.column_names_for_index_name();
            catalog.choose_relation_name(&table.name, Some(&addition), "key", table.namespace, true)?
        }
    };
    let new = NewIndex {
        is_unique: true,
        is_primary: spec.is_primary,
        nulls_not_distinct: spec.index.nulls_not_distinct,
        is_checked_immediately: spec.attributes.deferrable != Some(true),
        method,
        is_exclusion: spec.index.without_overlaps,
        options: index_options(method, None, &spec.index.options)?,
        ..btree_index_definition(name.clone(), table.oid, columns)
    };
    Ok((name, new))
}

/// Returns the index named by USING INDEX, after checking that it can back a constraint.
fn find_usable_index(
    scope: &StatementScope<'_>,
    table: &Relation,
    index_name: &Ident,
    spec: &KeySpec,
) -> PgResult<Arc<Index>> {
    let catalog = scope.catalog();
    let name = index_name.as_str();
    let index = match catalog.relation_oid(table.namespace, name)? {
        Some(oid) => catalog.index_by_oid(oid)?,
        None => None,
    };
    let Some(index) = index else {
        let message = format!("index \"{name}\" does not exist");
        return Err(PgError::new(code::UNDEFINED_OBJECT, message).at(Some(spec.pos)));
    };
    let refuse = |code, message: String| Err(PgError::new(code, message).at(Some(spec.pos)));
    let wrong = code::WRONG_OBJECT_TYPE;
    let ddl = Ddl::new(scope.store(), &scope.search_path);
    if ddl.constraint_of_index(index.oid)?.is_some() {
        let message = format!("index \"{name}\" is already associated with a constraint");
        return refuse(code::OBJECT_NOT_IN_PREREQUISITE_STATE, message);
    }
    if index.table != table.oid {
        let message = format!("index \"{name}\" does not belong to table \"{}\"", table.name);
        return refuse(code::OBJECT_NOT_IN_PREREQUISITE_STATE, message);
    }
    if !index.row.indisvalid {
        return refuse(code::OBJECT_NOT_IN_PREREQUISITE_STATE, format!("index \"{name}\" is not valid"));
    }
    let detail = "Cannot create a primary key or unique constraint using such an index.";
    let because = |message: String| Err(PgError::new(wrong, message).detail(detail).at(Some(spec.pos)));
    if !index.row.indisunique {
        return because(format!("\"{name}\" is not a unique index"));
    }
    if index.columns.iter().any(|column| column.expression.is_some()) {
        return because(format!("index \"{name}\" contains expressions"));
    }
    if index.predicate.is_some() {
        return because(format!("\"{name}\" is a partial index"));
    }
    if index.method != BTREE {
        return refuse(wrong, format!("index \"{name}\" is not a btree"));
    }
    for (at, column) in index.columns[..index.key_column_count].iter().enumerate() {
        let default = catalog.default_opclass(BTREE, column.type_oid)?;
        let own = table.desc.attrs[column.attnum as usize - 1].collation;
        let plain = default.is_some_and(|class| class.oid == column.opclass)
            && column.collation == own
            && !column.descending
            && !column.nulls_first;
        if !plain {
            return because(format!(
                "index \"{name}\" column number {} does not have default sorting behavior",
                at + 1
            ));
        }
    }
    Ok(index)
}
