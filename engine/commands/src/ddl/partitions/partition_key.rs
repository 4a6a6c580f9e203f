//! PARTITION BY: resolves and stores a table's partition key (PostgreSQL's `ComputePartitionAttrs`).

use crate::ddl::indexes::index_columns::{key_collation, plain_column_name, resolve_opclass};
use redoubt_analyze::properties::is_valid_in_new_definition;
use redoubt_analyze::query::Expr;
use redoubt_analyze::{ParseExprKind, References, analyze_expression, expr_references, without_position};
use redoubt_catalog::ddl::{Ddl, DependencyKind, ObjectAddress, class};
use redoubt_catalog::rows::{PgOpclass, PgPartitionedTable};
use redoubt_catalog::{BTREE, HASH, Relation, index_oids, join_expressions, split_expressions};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::Oid;
use redoubt_functions::collation::nests_bpchar_or_oidvector_domain;
use redoubt_plan::metadata::column_type;
use redoubt_plan::partition::PartitionStrategy;
use redoubt_sql::tree::{self as ast, IndexElement, PartitionSpec};
use redoubt_statement::scope::StatementScope;
use redoubt_statement::stored_text::{
    expression_table_info, expression_to_stored, read_expression, with_analyze_context,
};
use redoubt_statement::transaction::Transaction;
use std::sync::Arc;

/// The maximum number of columns in a partition key (PostgreSQL's `PARTITION_MAX_KEYS`).
const MAX_KEY_COLUMNS: usize = 32;

/// One column or expression of a partition key.
struct KeyElement {
    attnum: i16,
    expression: Option<Arc<str>>,
    ty: redoubt_analyze::query::ColumnType,
    referenced_objects: Vec<ObjectAddress>,
    /// The table columns that this key element references.
    referenced_columns: Vec<i16>,
}

/// Stores the partition key of a new partitioned table.
pub(crate) fn set_partition_key(tx: Transaction<'_>, table: Oid, spec: &PartitionSpec) -> PgResult<()> {
    let strategy = parse_strategy(spec)?;
    if spec.keys.len() > MAX_KEY_COLUMNS {
        let message = format!("cannot partition using more than {MAX_KEY_COLUMNS} columns");
        return Err(PgError::new(code::TOO_MANY_COLUMNS, message));
    }
    if strategy == PartitionStrategy::List && spec.keys.len() > 1 {
        let message = "cannot use \"list\" partition strategy with more than one column";
        return Err(PgError::new(code::INVALID_OBJECT_DEFINITION, message));
    }
    let scope = StatementScope::current(tx)?;
    let relation = scope.relation(table)?;
    let method = if strategy == PartitionStrategy::Hash { HASH } else { BTREE };
    let mut row = PgPartitionedTable {
        partrelid: table,
        partstrat: strategy.to_partstrat(),
        partnatts: spec.keys.len() as i16,
        partdefid: 0,
        partattrs: Vec::new(),
        partclass: Vec::new(),
        partcollation: Vec::new(),
        partexprs: None,
    };
    let mut expressions: Vec<Arc<str>> = Vec::new();
    let (mut objects, mut columns) = (Vec::new(), Vec::new());
    for (at, element) in spec.keys.iter().enumerate() {
        let part = resolve_key_element(&scope, &relation, element)?;
        if scope.catalog().require_type_info(part.ty.type_oid)?.typtype == 'p' {
            let name = scope.catalog().format_type(part.ty.type_oid, None, &scope.search_path)?;
            let message = format!("partition key column {} has pseudo-type {name}", at + 1);
            return Err(PgError::new(code::INVALID_TABLE_DEFINITION, message));
        }
        if part.referenced_columns.is_empty() {
            let message = "cannot use constant expression as partition key";
            return Err(PgError::new(code::INVALID_OBJECT_DEFINITION, message));
        }
        let opclass = resolve_opclass(&scope, method, element.opclass.as_ref(), part.ty.type_oid)
            .map_err(|error| with_partition_opclass_hint(error, method))?;
        objects.extend(comparison_function_address(&scope, &opclass)?);
        if row.partstrat != 'h' && nests_bpchar_or_oidvector_domain(&scope.env(), part.ty.type_oid)? {
            let function =
                scope.catalog().family_proc(opclass.opcfamily, opclass.opcintype, opclass.opcintype, 1)?;
            Ddl::new(scope.store(), &scope.search_path).record_routing_function(table, function)?;
        }
        let collation = key_collation(&scope, element, part.ty)?;
        objects.push(ObjectAddress::new(class::OPCLASS, opclass.oid));
        objects.push(ObjectAddress::new(class::COLLATION, collation));
        objects.extend(part.referenced_objects);
        columns.extend(part.referenced_columns);
        row.partattrs.push(part.attnum);
        row.partclass.push(opclass.oid);
        row.partcollation.push(collation);
        expressions.extend(part.expression);
    }
    if !expressions.is_empty() {
        row.partexprs = Some(join_expressions(&expressions).into());
    }
    let ddl = Ddl::new(scope.store(), &scope.search_path);
    ddl.insert(&row)?;
    // The key's columns can only be dropped together with the table.
    columns.sort_unstable();
    columns.dedup();
    for attnum in columns.into_iter().filter(|attnum| *attnum > 0) {
        let column = ObjectAddress::column(table, attnum);
        ddl.record_dependency(column, ObjectAddress::relation(table), DependencyKind::Internal)?;
    }
    ddl.record_dependencies(ObjectAddress::relation(table), &objects, DependencyKind::Normal)?;
    crate::ddl::upgrades::older_formats::apply_legacy_jsonb_hash_if_restoring(tx, table)
}

/// Implements `redoubt_set_partition_expression`, which replaces an expression of a partition key that is not immutable.
/// Releases up to 0.6.0 accepted such keys. `number` counts the key's expressions from 1. No row is moved or checked.
///
/// # Errors
/// `42501` unless the user is a superuser. `42P17` if the old expression is immutable, or if the new one is not or has
/// another type or other columns.
pub fn replace_mutable_key_expression(
    tx: Transaction<'_>,
    table: Oid,
    number: i32,
    sql: &str,
) -> PgResult<()> {
    if !tx.session_info.is_superuser() {
        return Err(PgError::new(
            code::INSUFFICIENT_PRIVILEGE,
            "must be superuser to replace a partition key",
        ));
    }
    let refuse = |message: &str| Err(PgError::new(code::INVALID_OBJECT_DEFINITION, message));
    tx.lock_relation(&StatementScope::current(tx)?, table, redoubt_txn::LockMode::AccessExclusive)?;
    let scope = StatementScope::current(tx)?;
    let rows: Vec<PgPartitionedTable> =
        scope.catalog().probe(index_oids::PARTITIONED_PARTRELID, &[redoubt_functions::Datum::Oid(table)])?;
    let mut texts =
        Vec::from_iter(rows.iter().flat_map(|row| &row.partexprs).flat_map(|texts| split_expressions(texts)));
    let Some(text) = texts.get_mut((number as usize).wrapping_sub(1)) else {
        return refuse("the table has no partition key expression with this number");
    };
    let relation = scope.relation(table)?;
    crate::ddl::tables::truncate::check_not_in_use(tx, &relation, "ALTER TABLE")?;
    let old = read_expression(&scope, text, &relation)?;
    let raw = redoubt_sql::parse_expression(sql)?;
    let shape = expression_table_info(&relation);
    let new = with_analyze_context(&scope, |context| {
        analyze_expression(&raw, ParseExprKind::PartitionKey, Some(&shape), context)
    })
    .map_err(without_position)?;
    if is_valid_in_new_definition(&old, &scope.env())? || !is_valid_in_new_definition(&new, &scope.env())? {
        return refuse(
            "only an expression that is not immutable can be replaced, and only by an immutable one",
        );
    }
    let references = expr_references(&new);
    let old_columns = expr_references(&old).columns;
    if new.ty().type_oid != old.ty().type_oid
        || references.columns.iter().any(|attnum| !old_columns.contains(attnum))
    {
        return refuse("the new expression must have the type of the old one, and read no other columns");
    }
    *text = expression_to_stored(&scope, &new)?;
    let ddl = Ddl::new(scope.store(), &scope.search_path);
    let store = |row: &mut PgPartitionedTable| row.partexprs = Some(join_expressions(&texts).into());
    ddl.update_by_oid(index_oids::PARTITIONED_PARTRELID, table, store)?;
    ddl.record_dependencies(ObjectAddress::relation(table), &references.objects, DependencyKind::Normal)
}

/// Rejects a change to a column that is part of the table's partition key.
///
/// # Errors
/// `42P16` if it is.
pub(crate) fn check_not_in_partition_key(
    scope: &StatementScope<'_>,
    table: &Relation,
    attnum: i16,
    verb: &str,
) -> PgResult<()> {
    let Some(row) = &table.partition_key_row else { return Ok(()) };
    let mut used = row.partattrs.contains(&attnum);
    for text in row.partexprs.as_deref().map(split_expressions).unwrap_or_default() {
        let expr = redoubt_statement::stored_text::read_expression(scope, &text, table)?;
        used |= expr_references(&expr).columns.iter().any(|column| *column == attnum || *column == 0);
    }
    if !used {
        return Ok(());
    }
    let column = &table.desc.attrs[attnum as usize - 1].name;
    let message = format!(
        "cannot {verb} column \"{column}\" because it is part of the partition key of relation \"{}\"",
        table.name
    );
    Err(PgError::new(code::INVALID_TABLE_DEFINITION, message))
}

/// Returns the address of the `pg_amproc` row for the comparison function of a user-defined B-tree operator class. That
/// row must not be dropped, because tuple routing needs the function.
fn comparison_function_address(
    scope: &StatementScope<'_>,
    opclass: &PgOpclass,
) -> PgResult<Option<ObjectAddress>> {
    let (catalog, input) = (scope.catalog(), opclass.opcintype);
    if opclass.opcmethod != BTREE
        || redoubt_version::is_built_in(opclass.oid)
        || catalog.family_uses_builtin_support_fn(BTREE, opclass.opcfamily, input)?
    {
        return Ok(None);
    }
    for row in catalog.procs_of_family(opclass.opcfamily)?.iter() {
        if (row.amprocnum, row.amproclefttype, row.amprocrighttype) == (1, input, input) {
            return Ok(Some(ObjectAddress::new(class::AMPROC, row.oid)));
        }
    }
    let (name, input) = (&opclass.opcname, catalog.format_type(input, None, &scope.search_path)?);
    let message = format!(
        "operator class \"{name}\" of access method btree is missing support function 1 for type {input}"
    );
    Err(PgError::new(code::INVALID_OBJECT_DEFINITION, message))
}

fn parse_strategy(spec: &PartitionSpec) -> PgResult<PartitionStrategy> {
    match spec.strategy.as_str() {
        "list" => Ok(PartitionStrategy::List),
        "range" => Ok(PartitionStrategy::Range),
        "hash" => Ok(PartitionStrategy::Hash),
        other => {
            let message = format!("unrecognized partitioning strategy \"{other}\"");
            Err(crate::ddl::strip_position_unless_enabled(
                PgError::new(code::INVALID_PARAMETER_VALUE, message).at(Some(spec.pos)),
            ))
        }
    }
}

fn resolve_key_element(
    scope: &StatementScope<'_>,
    table: &Relation,
    element: &IndexElement,
) -> PgResult<KeyElement> {
    let refuse = |message: String| PgError::new(code::INVALID_OBJECT_DEFINITION, message);
    let position = Some(element.expr.location());
    let is_row = |name: &&str| table.desc.position(name).is_none() && **name == *table.name;
    if let Some(name) = plain_column_name(&element.expr).filter(|name| !is_row(name)) {
        let Some(at) = table.desc.position(name) else {
            if redoubt_catalog::ddl::system_column(name).is_some() {
                let message = format!("cannot use system column \"{name}\" in partition key");
                return Err(refuse(message).at(position));
            }
            let message = format!("column \"{name}\" named in partition key does not exist");
            return Err(PgError::new(code::UNDEFINED_COLUMN, message).at(position));
        };
        check_not_generated(table, element, at)?;
        let attnum = at as i16 + 1;
        let ty = column_type(&table.desc, attnum);
        return Ok(KeyElement {
            attnum,
            expression: None,
            ty,
            referenced_objects: Vec::new(),
            referenced_columns: vec![attnum],
        });
    }
    let shape = expression_table_info(table);
    let expr = with_analyze_context(scope, |context| {
        analyze_expression(&element.expr, ParseExprKind::PartitionKey, Some(&shape), context)
    })
    .map_err(without_position)?;
    let mut ty = expr.ty();
    // Analysis resolved the untyped literal to text; treat it as `unknown` again.
    if matches!(element.expr, ast::Expr::Literal { value: ast::Literal::String(_) | ast::Literal::Null, .. })
    {
        ty.type_oid = redoubt_functions::types::UNKNOWN;
    }
    if let Expr::Var(var) = &expr
        && var.attno > 0
    {
        check_not_generated(table, element, var.attno as usize - 1)?;
        let (referenced_objects, referenced_columns) = (Vec::new(), vec![var.attno]);
        return Ok(KeyElement {
            attnum: var.attno,
            expression: None,
            ty,
            referenced_objects,
            referenced_columns,
        });
    }
    let references = expr_references(&expr);
    scope.check_referenced_types(&references.objects)?;
    for attno in &references.columns {
        if *attno < 0 {
            return Err(refuse("partition key expressions cannot contain system column references".into()));
        }
        if *attno > 0 {
            check_not_generated(table, element, *attno as usize - 1)?;
        } else {
            (0..table.desc.len()).try_for_each(|at| check_not_generated(table, element, at))?;
        }
    }
    if !is_valid_in_new_definition(&expr, &scope.env())? {
        return Err(refuse("functions in partition key expression must be marked IMMUTABLE".into()));
    }
    let text = expression_to_stored(scope, &expr)?;
    let References { columns, objects } = references;
    Ok(KeyElement {
        attnum: 0,
        expression: Some(text),
        ty,
        referenced_objects: objects,
        referenced_columns: columns,
    })
}

fn check_not_generated(table: &Relation, element: &IndexElement, at: usize) -> PgResult<()> {
    if table.desc.attrs[at].generated == 0 {
        return Ok(());
    }
    let message = "cannot use generated column in partition key";
    Err(PgError::new(code::INVALID_OBJECT_DEFINITION, message)
        .detail(format!("Column \"{}\" is a generated column.", table.desc.attrs[at].name))
        .at(Some(element.pos)))
}

/// Replaces the hint of a missing-operator-class error, which is worded for indexes, with the one for partition keys.
fn with_partition_opclass_hint(error: PgError, method: Oid) -> PgError {
    if error.code() != code::UNDEFINED_OBJECT || !error.message().starts_with("data type ") {
        return error;
    }
    let kind = if method == HASH { "hash" } else { "btree" };
    let hint = format!(
        "You must specify a {kind} operator class or define a default {kind} operator class for the data type."
    );
    PgError::new(code::UNDEFINED_OBJECT, error.message().to_owned()).hint(hint)
}
