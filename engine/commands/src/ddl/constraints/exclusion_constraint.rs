//! Exclusion constraints: their operators, and the index used to search for conflicting rows.

use crate::ddl::indexes::create_index::{
    btree_index_definition, check_column_count, check_indexable, method_unsupported_error,
    resolve_index_method,
};
use crate::ddl::indexes::index_columns::IndexColumns;
use crate::ddl::partitions::partition_index::{check_key_covers_partition_key, fill_new_index};
use crate::ddl::tables::storage_options::index_options;
use redoubt_analyze::resolve_operator;
use redoubt_catalog::ddl::{Ddl, NewConstraint, NewIndex, NewIndexColumn};
use redoubt_catalog::{IndexMethod, RelKind, Relation};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{Oid, RegKind};
use redoubt_sql::tree::{
    ColumnRef, CreateIndex, Expr, Ident, IndexElement, ObjectName, OpName, RelationName, SortDirection,
    TableConstraint, TableConstraintKind,
};
use redoubt_statement::scope::StatementScope;
use redoubt_statement::stored_text::with_analyze_context;
use redoubt_statement::transaction::Transaction;
use redoubt_version::Behavior;

/// Adds an exclusion constraint to a table that the transaction has locked. If `fill` is set, existing rows are indexed
/// and must satisfy it.
pub(crate) fn add_exclusion_constraint(
    tx: Transaction<'_>,
    table: Oid,
    constraint: &TableConstraint,
    fill: bool,
) -> PgResult<()> {
    let TableConstraintKind::Exclude { elements, .. } = &constraint.kind else {
        return Err(PgError::internal("the constraint is no exclusion constraint"));
    };
    let deferrable = constraint.attributes.deferrable == Some(true);
    let scope = StatementScope::current(tx)?;
    let relation = scope.relation(table)?;
    check_indexable(&relation)?;
    if relation.kind == RelKind::PartitionedTable && !Behavior::ExtendedPartitioning.is_enabled() {
        let message = "exclusion constraints are not supported on partitioned tables";
        return Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message).at(Some(constraint.pos)));
    }
    let create = build_index_statement(constraint, &relation);
    check_column_count(create.columns.len() + create.include.len())?;
    check_columns_exist(&create, &relation)?;
    let name = create.method.as_ref().map_or("btree", Ident::as_str);
    let row = scope.catalog().access_method_by_name(name)?;
    if row.and_then(|row| IndexMethod::by_oid(row.oid)).is_some_and(|method| !method.supports_index_scan) {
        return Err(method_unsupported_error(name, "exclusion constraints"));
    }
    let method = &resolve_index_method(&scope, &create)?;
    let columns = IndexColumns::resolve(&scope, &relation, method, &create)?;
    columns.reject_virtual_columns(&relation, "unique constraints")?;
    let mut operators = Vec::with_capacity(elements.len());
    for ((_, operator), column) in elements.iter().zip(&columns.columns) {
        operators.push(resolve_exclusion_operator(&scope, &relation, operator, column)?);
    }
    let name = match &constraint.name {
        Some(name) => name.name.to_string(),
        None => {
            let (addition, schema) = (columns.column_names_for_index_name(), relation.namespace);
            scope.catalog().choose_relation_name(&relation.name, Some(&addition), "excl", schema, true)?
        }
    };
    let new = NewIndex {
        is_exclusion: true,
        is_checked_immediately: !deferrable,
        method: method.oid,
        options: index_options(method.oid, None, &create.options)?,
        ..btree_index_definition(name.clone(), table, columns)
    };
    check_key_covers_partition_key(&scope, &relation, &new, Some(&operators), "EXCLUDE")?;
    let ddl = Ddl::new(scope.store(), &scope.search_path);
    ddl.check_relation_name(relation.namespace, &name)?;
    let constraint = ddl.create_constraint(&NewConstraint {
        columns: new.columns[..new.key_column_count].iter().map(|column| column.attnum).collect(),
        exclusion_operators: Some(operators),
        deferrable,
        initially_deferred: constraint.attributes.initially_deferred == Some(true),
        ..NewConstraint::new('x', relation.namespace, table, name)
    })?;
    let index = ddl.create_index(&new, Some(constraint))?;
    crate::ddl::databases::tablespace::assign_tablespace(tx, index, create.tablespace.as_ref())?;
    ddl.set_constraint_index(constraint, index)?;
    if fill || relation.kind == RelKind::PartitionedTable {
        fill_new_index(tx, &relation, index, fill)
    } else {
        Ok(())
    }
}

/// Builds the CREATE INDEX statement for the constraint's index.
fn build_index_statement(constraint: &TableConstraint, table: &Relation) -> CreateIndex {
    let TableConstraintKind::Exclude { method, elements, index, where_clause } = &constraint.kind else {
        unreachable!("the caller has looked");
    };
    let included = |name: &Ident| IndexElement {
        expr: Expr::Column(ColumnRef { parts: vec![name.clone()], star: false, pos: name.pos }),
        collation: None,
        opclass: None,
        opclass_options: Vec::new(),
        direction: SortDirection::Default,
        nulls_first: None,
        pos: name.pos,
    };
    let table = ObjectName { parts: vec![Ident { name: table.name.clone(), pos: constraint.pos }] };
    CreateIndex {
        unique: false,
        concurrently: false,
        if_not_exists: false,
        name: None,
        relation: RelationName { name: table, inherit: true, alias: None },
        method: method.clone(),
        columns: elements.iter().map(|(element, _)| element.clone()).collect(),
        include: index.include.iter().map(included).collect(),
        nulls_not_distinct: false,
        options: index.options.clone(),
        tablespace: index.tablespace.clone(),
        where_clause: where_clause.clone(),
    }
}

/// Checks that the key columns exist, with the same error message as for other key constraints.
fn check_columns_exist(create: &CreateIndex, table: &Relation) -> PgResult<()> {
    for element in &create.columns {
        if let Expr::Column(column) = &element.expr
            && let [name] = &column.parts[..]
            && table.desc.position(name.as_str()).is_none()
        {
            let message = format!("column \"{}\" named in key does not exist", name.name);
            return Err(PgError::new(code::UNDEFINED_COLUMN, message));
        }
    }
    Ok(())
}

/// Resolves the exclusion operator for one column. It must be commutative and supported by the index's operator family.
fn resolve_exclusion_operator(
    scope: &StatementScope<'_>,
    table: &Relation,
    name: &OpName,
    column: &NewIndexColumn,
) -> PgResult<Oid> {
    let type_oid = match &column.expression {
        Some((_, type_oid, _)) => *type_oid,
        None => table.desc.attrs[column.attnum as usize - 1].type_oid,
    };
    let operator = with_analyze_context(scope, |context| resolve_operator(name, type_oid, context))?;
    let catalog = scope.catalog();
    let refuse = |what: String, detail: &str| -> PgResult<Oid> {
        let shown =
            catalog.format_reg_name(RegKind::Operator, operator.oid, &scope.search_path)?.unwrap_or_default();
        let message = format!("operator {shown} is not {what}");
        Err(PgError::new(code::WRONG_OBJECT_TYPE, message).detail(detail))
    };
    if operator.oprcom != operator.oid {
        return refuse(
            "commutative".into(),
            "Only commutative operators can be used in exclusion constraints.",
        );
    }
    let class = catalog.opclass_by_oid(column.opclass)?;
    let family = class.map_or(0, |class| class.opcfamily);
    if catalog.strategy_in_family(operator.oid, family)?.is_none() {
        let name = catalog.opfamily_by_oid(family)?.map_or_else(|| "???".into(), |row| row.opfname.clone());
        return refuse(
            format!("a member of operator family \"{name}\""),
            "The exclusion operator must be related to the index operator class for the constraint.",
        );
    }
    Ok(operator.oid)
}
