//! Resolves an index's columns and expressions, with their collations, operator classes and sort order (PostgreSQL's
//! `ComputeIndexAttrs`).

use super::create_index::method_unsupported_error;
use redoubt_analyze::properties::has_mutable_text_cast;
use redoubt_analyze::query::{ColumnType, Expr};
use redoubt_analyze::{
    References, analyze_index_expression, analyze_index_predicate, expr_references, index_column_name,
    resolve_collation,
};
use redoubt_catalog::ddl::NewIndexColumn;
use redoubt_catalog::rows::PgOpclass;
use redoubt_catalog::{HNSW, IVFFLAT, IndexMethod, Relation};
use redoubt_error::{PgError, PgResult, Severity, code};
use redoubt_functions::collation;
use redoubt_functions::{Oid, types};
use redoubt_sql::tree::{self as ast, CreateIndex, IndexElement, ObjectName, SortDirection};
use redoubt_statement::scope::StatementScope;
use redoubt_statement::stored_text::{expression_table_info, expression_to_stored, with_analyze_context};
use std::sync::Arc;

/// `pg_namespace.oid` of `pg_catalog`.
const PG_CATALOG: Oid = 11;

/// The resolved columns of an index.
#[derive(Default)]
pub(crate) struct IndexColumns {
    /// Key columns, then included ones.
    pub columns: Vec<NewIndexColumn>,
    /// The number of key columns.
    pub key_column_count: usize,
    /// The columns and objects that the expressions and the predicate reference.
    pub references: References,
    /// The predicate of a partial index, as canonical text.
    pub predicate: Option<Arc<str>>,
}

/// The source of a key column: either a table column, or an expression, which has attribute number 0 and is stored as
/// canonical text.
struct KeyColumnSource {
    name: Arc<str>,
    attnum: i16,
    expression: Option<Arc<str>>,
    ty: ColumnType,
}

impl IndexColumns {
    /// Resolves the columns of CREATE INDEX.
    pub(crate) fn resolve(
        scope: &StatementScope<'_>,
        table: &Relation,
        method: &IndexMethod,
        create: &CreateIndex,
    ) -> PgResult<IndexColumns> {
        let mut index = IndexColumns { key_column_count: create.columns.len(), ..IndexColumns::default() };
        if let Some(condition) = &create.where_clause {
            let shape = expression_table_info(table);
            let expr =
                with_analyze_context(scope, |context| analyze_index_predicate(condition, &shape, context))?;
            scope.check_expression_type_usage(condition, &expr)?;
            warn_if_cast_can_vary(scope, condition, &expr)?;
            index.references.merge_from(expr_references(&expr));
            index.predicate = Some(expression_to_stored(scope, &expr)?);
        }
        for element in &create.columns {
            index.add_key(scope, table, method, element)?;
        }
        for element in &create.include {
            index.add_included_column(table, element)?;
        }
        Ok(index)
    }

    /// Resolves a constraint's key and included columns by name, with default operator classes and sort order.
    pub(crate) fn for_constraint(
        scope: &StatementScope<'_>,
        table: &Relation,
        method: Oid,
        keys: &[Arc<str>],
        include: &[Arc<str>],
    ) -> PgResult<IndexColumns> {
        let mut index = IndexColumns { key_column_count: keys.len(), ..IndexColumns::default() };
        for name in keys {
            let attnum = column_number(table, name)?;
            let ty = redoubt_plan::metadata::column_type(&table.desc, attnum);
            let class = resolve_opclass(scope, method, None, ty.type_oid)?;
            index.columns.push(NewIndexColumn {
                name: name.clone(),
                attnum,
                expression: None,
                opclass: class.oid,
                collation: ty.collation,
                descending: false,
                nulls_first: false,
                options: None,
            });
        }
        for name in include {
            index.columns.push(included_column(name.clone(), column_number(table, name)?));
        }
        index.make_names_unique();
        Ok(index)
    }

    fn add_key(
        &mut self,
        scope: &StatementScope<'_>,
        table: &Relation,
        method: &IndexMethod,
        element: &IndexElement,
    ) -> PgResult<()> {
        let KeyColumnSource { name, attnum, expression, ty } = self.key_source(scope, table, element)?;
        let collation = key_collation(scope, element, ty)?;
        let class = match resolve_opclass(scope, method.oid, element.opclass.as_ref(), ty.type_oid) {
            Ok(class) => class,
            Err(error) => {
                return self.add_key(
                    scope,
                    table,
                    method,
                    &cast_citext_to_text(scope, method, element, ty)?.ok_or(error)?,
                );
            }
        };
        if element.opclass.is_some() {
            super::operator_class::check_usable_for_keys(scope, &class, true)?;
        }
        if matches!(method.oid, HNSW | IVFFLAT) {
            crate::ddl::index_builds::index_nearest::check_dimensions(
                scope,
                &method_name(scope, method.oid)?,
                &class,
                ty,
            )?;
        }
        crate::ddl::data_types::collation::check_opclass_supports_collation(scope, &class, collation)?;
        if !method.can_order {
            reject_ordering_options(scope, method, element)?;
        }
        let descending = element.direction == SortDirection::Desc;
        self.columns.push(NewIndexColumn {
            name: unused_name(&self.columns, &name),
            attnum,
            expression: expression.map(|text| (text, ty.type_oid, ty.typmod)),
            opclass: class.oid,
            collation,
            descending,
            nulls_first: element.nulls_first.unwrap_or(descending),
            options: crate::ddl::tables::storage_options::opclass_options(&class, &element.opclass_options)?,
        });
        Ok(())
    }

    /// Resolves the table column or expression that a key column indexes.
    fn key_source(
        &mut self,
        scope: &StatementScope<'_>,
        table: &Relation,
        element: &IndexElement,
    ) -> PgResult<KeyColumnSource> {
        if let Some(name) = plain_column_name(&element.expr) {
            let attnum = column_number(table, name)?;
            let ty = redoubt_plan::metadata::column_type(&table.desc, attnum);
            return Ok(KeyColumnSource { name: name.into(), attnum, expression: None, ty });
        }
        let shape = expression_table_info(table);
        let expr =
            with_analyze_context(scope, |context| analyze_index_expression(&element.expr, &shape, context))?;
        let (ty, mut expr) = (expr.ty(), expr);
        while let Expr::Collate { arg, .. } = expr {
            expr = *arg;
        }
        // A parenthesized column is a plain column, not an expression.
        if let Expr::Var(var) = &expr
            && var.attno > 0
        {
            let name = table.desc.attrs[var.attno as usize - 1].name.clone();
            return Ok(KeyColumnSource { name, attnum: var.attno, expression: None, ty });
        }
        scope.check_expression_type_usage(&element.expr, &expr)?;
        warn_if_cast_can_vary(scope, &element.expr, &expr)?;
        self.references.merge_from(expr_references(&expr));
        let name = index_column_name(&element.expr, &expr).unwrap_or_else(|| "expr".into());
        if !scope.tx.state.modes.is_recreating_definition.get()
            && !matches!(element.expr, ast::Expr::Stored(_))
            && scope.catalog().require_type_info(ty.type_oid)?.typtype == 'p'
        {
            let shown = scope.catalog().format_type(ty.type_oid, None, &scope.search_path)?;
            let message = format!("column \"{name}\" has pseudo-type {shown}");
            return Err(PgError::new(code::INVALID_TABLE_DEFINITION, message));
        }
        let expression = Some(expression_to_stored(scope, &expr)?);
        Ok(KeyColumnSource { name, attnum: 0, expression, ty })
    }

    fn add_included_column(&mut self, table: &Relation, element: &IndexElement) -> PgResult<()> {
        let unsupported = |what: &str| {
            let message = format!("including column does not support {what}");
            Err(PgError::new(code::INVALID_OBJECT_DEFINITION, message))
        };
        if element.collation.is_some() {
            return unsupported("a collation");
        }
        if element.opclass.is_some() {
            return unsupported("an operator class");
        }
        if element.direction == SortDirection::Desc || element.direction == SortDirection::Asc {
            return unsupported("ASC/DESC options");
        }
        if element.nulls_first.is_some() {
            return unsupported("NULLS FIRST/LAST options");
        }
        let Some(name) = plain_column_name(&element.expr) else {
            let message = "expressions are not supported in included columns";
            return Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message));
        };
        let attnum = column_number(table, name)?;
        let name = unused_name(&self.columns, name);
        self.columns.push(included_column(name, attnum));
        Ok(())
    }

    /// Renames columns as needed so that their names are unique within the index.
    fn make_names_unique(&mut self) {
        let mut named: Vec<NewIndexColumn> = Vec::with_capacity(self.columns.len());
        for column in std::mem::take(&mut self.columns) {
            let name = unused_name(&named, &column.name);
            named.push(NewIndexColumn { name, ..column });
        }
        self.columns = named;
    }

    /// Returns the part of a generated index name that comes from the column names (PostgreSQL's
    /// `ChooseIndexNameAddition`).
    pub(crate) fn column_names_for_index_name(&self) -> String {
        let mut name = String::new();
        for column in &self.columns {
            if !name.is_empty() {
                name.push('_');
            }
            name.push_str(&column.name);
            if name.len() >= 64 {
                break;
            }
        }
        name
    }
}

/// Returns the index element with a cast to `text` added, if it is a `citext` and the operator class accepts `text`.
/// PostgreSQL needs no cast, because it stores both types the same way.
fn cast_citext_to_text(
    scope: &StatementScope<'_>,
    method: &IndexMethod,
    element: &IndexElement,
    ty: ColumnType,
) -> PgResult<Option<IndexElement>> {
    let info = scope.catalog().require_type_info(scope.catalog().base_type(ty.type_oid, -1)?.0)?;
    if info.extension.is_none()
        || info.category != 'S'
        || resolve_opclass(scope, method.oid, element.opclass.as_ref(), types::TEXT).is_err()
    {
        return Ok(None);
    }
    let type_name = Box::new(redoubt_sql::parse_type_name("pg_catalog.text")?);
    let expr = ast::Expr::Cast { arg: Box::new(element.expr.clone()), type_name, pos: element.pos };
    Ok(Some(IndexElement { expr, ..element.clone() }))
}

fn included_column(name: Arc<str>, attnum: i16) -> NewIndexColumn {
    NewIndexColumn {
        name,
        attnum,
        expression: None,
        opclass: 0,
        collation: 0,
        descending: false,
        nulls_first: false,
        options: None,
    }
}

/// Returns the column's name if the expression is a bare column reference.
pub(crate) fn plain_column_name(expr: &ast::Expr) -> Option<&str> {
    match expr {
        ast::Expr::Column(column) if column.parts.len() == 1 && !column.star => {
            Some(column.parts[0].as_str())
        }
        _ => None,
    }
}

/// Returns the attribute number of a column to be indexed. Rejects system columns.
pub(crate) fn column_number(table: &Relation, name: &str) -> PgResult<i16> {
    match table.desc.position(name) {
        Some(at) => Ok(at as i16 + 1),
        None if redoubt_catalog::ddl::system_column(name).is_some() => Err(PgError::new(
            code::FEATURE_NOT_SUPPORTED,
            "index creation on system columns is not supported",
        )),
        None => Err(PgError::new(code::UNDEFINED_COLUMN, format!("column \"{name}\" does not exist"))),
    }
}

/// Returns `base`, with a number appended if a column already has that name (PostgreSQL's `ChooseIndexColumnNames`).
fn unused_name(columns: &[NewIndexColumn], base: &str) -> Arc<str> {
    let is_free = |name: &str| columns.iter().all(|column| &*column.name != name);
    if is_free(base) {
        return base.into();
    }
    let numbered = (1..).map(|number: u32| {
        let digits = number.to_string();
        let mut end = base.len().min(redoubt_catalog::ddl::MAX_NAME_BYTES - digits.len());
        while !base.is_char_boundary(end) {
            end -= 1;
        }
        format!("{}{digits}", &base[..end])
    });
    numbered.into_iter().find(|name| is_free(name)).expect("numbers do not end").into()
}

pub(crate) fn key_collation(
    scope: &StatementScope<'_>,
    element: &IndexElement,
    ty: ColumnType,
) -> PgResult<Oid> {
    let info = scope.catalog().require_type_info(ty.type_oid)?;
    let collatable = info.collation != 0;
    if let Some(name) = &element.collation {
        if !collatable {
            let name = scope.catalog().format_type(ty.type_oid, None, &scope.search_path)?;
            let message = format!("collations are not supported by type {name}");
            return Err(PgError::new(code::DATATYPE_MISMATCH, message));
        }
        return with_analyze_context(scope, |context| resolve_collation(name, context));
    }
    if collatable && matches!(ty.collation, 0 | collation::INDETERMINATE_COLLATION_OID) {
        let message = "could not determine which collation to use for index expression";
        return Err(PgError::new(code::INDETERMINATE_COLLATION, message)
            .hint("Use the COLLATE clause to set the collation explicitly."));
    }
    Ok(if collatable { ty.collation } else { 0 })
}

fn method_name(scope: &StatementScope<'_>, method: Oid) -> PgResult<Arc<str>> {
    let row = scope.catalog().access_method_by_oid(method)?;
    row.map(|row| row.amname.clone()).ok_or_else(|| PgError::internal(format!("no access method {method}")))
}

/// Rejects ASC, DESC and NULLS FIRST or LAST, for an access method that is not ordered.
fn reject_ordering_options(
    scope: &StatementScope<'_>,
    method: &IndexMethod,
    element: &IndexElement,
) -> PgResult<()> {
    let refuse = |what| Err(method_unsupported_error(&method_name(scope, method.oid)?, what));
    if element.direction != SortDirection::Default {
        return refuse("ASC/DESC options");
    }
    if element.nulls_first.is_some() {
        return refuse("NULLS FIRST/LAST options");
    }
    Ok(())
}

/// Resolves the operator class of a key column (PostgreSQL's `ResolveOpClass`).
pub(crate) fn resolve_opclass(
    scope: &StatementScope<'_>,
    method: Oid,
    name: Option<&ObjectName>,
    type_oid: Oid,
) -> PgResult<Arc<PgOpclass>> {
    let catalog = scope.catalog();
    let type_name = || catalog.format_type(type_oid, None, &scope.search_path);
    let Some(name) = name else {
        let Some(class) = catalog.default_opclass(method, type_oid)? else {
            let message = format!(
                "data type {} has no default operator class for access method \"{}\"",
                type_name()?,
                method_name(scope, method)?
            );
            return Err(PgError::new(code::UNDEFINED_OBJECT, message).hint(
                "You must specify an operator class for the index or define a default operator class for the \
                 data type.",
            ));
        };
        return Ok(class);
    };
    let wanted = name.last_part().as_str();
    let schemas = scope
        .resolve_schema_qualifier(name)?
        .map_or_else(|| scope.search_path.clone(), |schema| vec![schema]);
    let classes = catalog.opclasses_of_method(method)?;
    let found = schemas.iter().find_map(|schema| {
        classes.iter().find(|class| class.opcnamespace == *schema && &*class.opcname == wanted)
    });
    let Some(class) = found else {
        let (class, method) = (name.to_dotted_string(), method_name(scope, method)?);
        let message = format!("operator class \"{class}\" does not exist for access method \"{method}\"");
        return Err(PgError::new(code::UNDEFINED_OBJECT, message));
    };
    if !catalog.is_binary_coercible(type_oid, class.opcintype)? {
        let message = format!("operator class \"{wanted}\" does not accept data type {}", type_name()?);
        return Err(PgError::new(code::DATATYPE_MISMATCH, message));
    }
    // Keys are ordered as the type's default class orders values; the pattern classes order by code point.
    let default = catalog.default_opclass(method, type_oid)?;
    let same = default.is_some_and(|default| default.oid == class.oid) || wanted.ends_with("_pattern_ops");
    if !same && class.opcnamespace == PG_CATALOG && wanted.ends_with("image_ops") {
        return Err(PgError::unsupported(format!("operator class \"{wanted}\" of indexes")));
    }
    Ok(class.clone())
}

fn warn_if_cast_can_vary(scope: &StatementScope<'_>, raw: &ast::Expr, expr: &Expr) -> PgResult<()> {
    if !matches!(raw, ast::Expr::Stored(_)) && has_mutable_text_cast(expr, &scope.env())? {
        scope.tx.notice(
            PgError::report(Severity::Warning, code::WARNING, "queries will not use this index")
                .detail("It casts a value whose text form can change.")
                .hint("Index the value itself, or put the cast into an IMMUTABLE function."),
        );
    }
    Ok(())
}
