//! Interprets a column definition in CREATE TABLE or ALTER TABLE ADD COLUMN: its type and its constraints.

use super::identity::IdentitySpec;
use super::serial::serial_type;
use crate::ddl::constraints::check_constraint::CheckSpec;
use crate::ddl::constraints::foreign_key::ForeignKeySpec;
use crate::ddl::constraints::key_constraint::KeySpec;
use crate::ddl::constraints::not_null::{self, NotNullSpec};
use redoubt_analyze::{
    analyze_default, analyze_generated, expr_references, resolve_collation, resolve_type_name,
};
use redoubt_catalog::ddl::{Ddl, NewColumn, ObjectAddress};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::Oid;
use redoubt_sql::tree::{
    ColumnConstraint, ColumnConstraintKind, ColumnDef, Expr, ObjectName, TableConstraint, TableConstraintKind,
};
use redoubt_statement::scope::StatementScope;
use redoubt_statement::stored_text::{expression_table_info, expression_to_stored, with_analyze_context};
use redoubt_statement::transaction::Transaction;
use redoubt_version::Behavior;

/// The column constraints and table constraints of a statement, grouped by kind.
#[derive(Default)]
pub(crate) struct CollectedConstraints {
    /// Default and generation expressions, each with its column's position.
    pub defaults: Vec<(usize, Expr)>,
    /// The position and integer type of each serial column.
    pub serial_columns: Vec<(usize, Oid)>,
    /// The identity columns with their sequence options.
    pub identities: Vec<IdentitySpec>,
    /// CHECK constraints.
    pub checks: Vec<CheckSpec>,
    /// NOT NULL constraints, in the PostgreSQL versions where they are named constraints.
    pub not_nulls: Vec<NotNullSpec>,
    /// PRIMARY KEY and UNIQUE constraints.
    pub keys: Vec<KeySpec>,
    /// EXCLUDE constraints.
    pub exclusions: Vec<TableConstraint>,
    /// FOREIGN KEY constraints.
    pub foreign_keys: Vec<ForeignKeySpec>,
}

/// Interprets a column definition and adds its constraints to `constraints`. `at` is the column's position in the
/// table.
pub(crate) fn new_column(
    scope: &StatementScope<'_>,
    column: &ColumnDef,
    at: usize,
    table: &str,
    constraints: &mut CollectedConstraints,
) -> PgResult<NewColumn> {
    let type_name = column.type_name.as_ref().ok_or_else(|| PgError::internal("a column has a type"))?;
    let serial = serial_type(type_name)?;
    let (type_oid, typmod) = match serial {
        Some(integer) => (integer, -1),
        None => with_analyze_context(scope, |context| resolve_type_name(type_name, context))?,
    };
    let collation = column_collation(scope, type_oid, column.collation.as_ref())?;
    let mut new = NewColumn::new(column.name.as_str(), type_oid, typmod, collation);
    new.compression = super::column_storage::compression_code(scope, type_oid, column.compression.as_ref())?;
    new.storage = column
        .storage
        .as_ref()
        .map(|mode| super::column_storage::storage_code(scope, type_oid, mode))
        .transpose()?;
    new.dimensions = type_name.array_bounds.len() as i32;
    let mut said = SeenColumnClauses { is_serial: serial.is_some(), ..SeenColumnClauses::default() };
    for constraint in &column.constraints {
        said.add_clause(&mut new, column, constraint, at, table, constraints)?;
    }
    said.check_single_value_source(&new, column, table)?;
    if let Some(integer) = serial {
        constraints.serial_columns.push((at, integer));
    }
    new.not_null = said.not_null == Some(true) || serial.is_some() || new.identity != '\0';
    if Behavior::NamedNotNull.is_enabled()
        && let Some(spec) = not_null::not_null_from_column_def(column, serial.is_some())?
    {
        if said.not_null == Some(false) {
            return Err(conflicting_null_error(column, table));
        }
        new.not_null = true;
        constraints.not_nulls.push(spec);
    }
    Ok(new)
}

/// Adds default and generation expressions to existing columns, which are identified by position.
pub(crate) fn add_defaults(tx: Transaction<'_>, table: Oid, defaults: &[(usize, Expr)]) -> PgResult<()> {
    for (at, raw) in defaults {
        let scope = StatementScope::current(tx)?;
        let relation = scope.relation(table)?;
        let attribute = &relation.desc.attrs[*at];
        let shape = expression_table_info(&relation);
        let expr = with_analyze_context(&scope, |context| match attribute.generated {
            0 => analyze_default(raw, attribute, context),
            _ => analyze_generated(raw, attribute, &shape, context),
        })?;
        let is_null = matches!(&expr, redoubt_analyze::query::Expr::Const { value, .. } if value.is_null());
        if attribute.generated == 0 && is_null && !crate::ddl::is_domain(&scope, attribute.type_oid)? {
            // DEFAULT NULL is the same as having no default.
            continue;
        }
        scope.check_expression_type_usage(raw, &expr)?;
        let references = expr_references(&expr);
        let mut objects = references.objects;
        let columns = references.columns.into_iter().filter(|attnum| *attnum > 0);
        objects.extend(columns.map(|attnum| ObjectAddress::column(table, attnum)));
        let text = expression_to_stored(&scope, &expr)?;
        Ddl::new(scope.store(), &scope.search_path).add_default(table, *at as i16 + 1, &text, &objects)?;
    }
    Ok(())
}

/// Returns a column's collation: the specified one, or else its type's default.
///
/// # Errors
/// `42804` if the type is not collatable, `42704` if the collation does not exist.
pub(crate) fn column_collation(
    scope: &StatementScope<'_>,
    type_oid: Oid,
    specified: Option<&ObjectName>,
) -> PgResult<Oid> {
    let own = scope.catalog().require_type_info(type_oid)?.collation;
    let Some(name) = specified else { return Ok(own) };
    if own == 0 {
        // The parse tree does not record the COLLATE keyword's position; it is usually just before the name.
        let position = name.pos().checked_sub("COLLATE ".len());
        let name = scope.catalog().format_type(type_oid, None, &scope.search_path)?;
        let message = format!("collations are not supported by type {name}");
        return Err(PgError::new(code::DATATYPE_MISMATCH, message).at(position));
    }
    with_analyze_context(scope, |context| resolve_collation(name, context))
}

/// The clauses seen so far in a column definition, used to detect conflicts.
#[derive(Default)]
struct SeenColumnClauses {
    is_serial: bool,
    not_null: Option<bool>,
    has_default: bool,
    has_identity: bool,
}

impl SeenColumnClauses {
    fn add_clause(
        &mut self,
        new: &mut NewColumn,
        column: &ColumnDef,
        constraint: &ColumnConstraint,
        column_index: usize,
        table: &str,
        constraints: &mut CollectedConstraints,
    ) -> PgResult<()> {
        let name = constraint.name.as_ref().map(|name| name.name.clone());
        let serial = self.is_serial;
        let again = |what: &str| {
            let message = format!("multiple {what} for column \"{}\" of table \"{table}\"", column.name.name);
            // A serial column's implicit clauses have no position in the statement.
            let position = (!serial).then_some(constraint.pos);
            Err(PgError::new(code::SYNTAX_ERROR, message).at(position))
        };
        match &constraint.kind {
            ColumnConstraintKind::NotNull => self.set_nullability(true, column, constraint, table)?,
            ColumnConstraintKind::Null => self.set_nullability(false, column, constraint, table)?,
            ColumnConstraintKind::Default(expr) => {
                if self.has_default || self.is_serial {
                    return again("default values specified");
                }
                self.has_default = true;
                constraints.defaults.push((column_index, expr.clone()));
            }
            ColumnConstraintKind::Generated { expr, stored } => {
                if new.generated != '\0' {
                    return again("generation clauses specified");
                }
                new.generated = if *stored { 's' } else { 'v' };
                constraints.defaults.push((column_index, expr.clone()));
            }
            ColumnConstraintKind::Identity { always, options } => {
                if new.identity != '\0' {
                    return again("identity specifications");
                }
                if self.not_null == Some(false) {
                    return Err(conflicting_null_error(column, table).at(Some(constraint.pos)));
                }
                new.identity = super::identity::identity_code(*always);
                self.has_identity = true;
                constraints.identities.push(IdentitySpec { column_index, options: options.clone() });
            }
            ColumnConstraintKind::Check { expr, no_inherit } => constraints.checks.push(CheckSpec {
                name,
                expr: expr.clone(),
                no_inherit: *no_inherit,
                attributes: constraint.attributes,
                pos: constraint.pos,
                inherited_count: 0,
            }),
            ColumnConstraintKind::Unique(index) | ColumnConstraintKind::PrimaryKey(index) => {
                constraints.keys.push(KeySpec {
                    name,
                    is_primary: matches!(constraint.kind, ColumnConstraintKind::PrimaryKey(_)),
                    columns: vec![column.name.clone()],
                    index: index.clone(),
                    attributes: constraint.attributes,
                    pos: constraint.pos,
                });
            }
            ColumnConstraintKind::References(references) => constraints.foreign_keys.push(ForeignKeySpec {
                name,
                columns: vec![column.name.clone()],
                references: references.clone(),
                attributes: constraint.attributes,
            }),
        }
        Ok(())
    }

    /// Checks that a column has at most one of a default, an identity and a generation expression.
    fn check_single_value_source(&self, new: &NewColumn, column: &ColumnDef, table: &str) -> PgResult<()> {
        let has_default = self.has_default || self.is_serial;
        let both = match (has_default, new.identity != '\0', new.generated != '\0') {
            (true, true, _) => "default and identity",
            (true, _, true) => "default and generation expression",
            (_, true, true) => "identity and generation expression",
            _ => return Ok(()),
        };
        let message =
            format!("both {both} specified for column \"{}\" of table \"{table}\"", column.name.name);
        let mut sources = column.constraints.iter().filter(|constraint| {
            use ColumnConstraintKind as K;
            matches!(constraint.kind, K::Default(_) | K::Identity { .. } | K::Generated { .. })
        });
        // A serial column's implicit default comes last and has no position in the statement.
        let position = sources.nth(1).map(|second| second.pos);
        Err(PgError::new(code::SYNTAX_ERROR, message).at(position))
    }

    fn set_nullability(
        &mut self,
        not_null: bool,
        column: &ColumnDef,
        at: &ColumnConstraint,
        table: &str,
    ) -> PgResult<()> {
        let must_have_values = self.is_serial || self.has_identity;
        if self.not_null.is_some_and(|said| said != not_null) || (must_have_values && !not_null) {
            let position = (!self.is_serial).then_some(at.pos);
            return Err(conflicting_null_error(column, table).at(position));
        }
        self.not_null = Some(not_null);
        Ok(())
    }
}

fn conflicting_null_error(column: &ColumnDef, table: &str) -> PgError {
    let message = format!(
        "conflicting NULL/NOT NULL declarations for column \"{}\" of table \"{table}\"",
        column.name.name
    );
    PgError::new(code::SYNTAX_ERROR, message)
}

impl CollectedConstraints {
    /// Appends the constraints of `other`.
    pub(crate) fn add(&mut self, other: CollectedConstraints) {
        self.defaults.extend(other.defaults);
        self.serial_columns.extend(other.serial_columns);
        self.identities.extend(other.identities);
        self.checks.extend(other.checks);
        self.not_nulls.extend(other.not_nulls);
        self.keys.extend(other.keys);
        self.foreign_keys.extend(other.foreign_keys);
    }

    /// Adds a table constraint.
    pub(crate) fn add_table_constraint(&mut self, constraint: &TableConstraint) -> PgResult<()> {
        let name = constraint.name.as_ref().map(|name| name.name.clone());
        let attributes = constraint.attributes;
        match &constraint.kind {
            TableConstraintKind::NotNull { column } => self.not_nulls.push(NotNullSpec {
                name,
                column: column.name.clone(),
                no_inherit: attributes.no_inherit,
                not_valid: attributes.not_valid,
            }),
            TableConstraintKind::Check { expr } => self.checks.push(CheckSpec {
                name,
                expr: expr.clone(),
                no_inherit: attributes.no_inherit,
                attributes,
                pos: constraint.pos,
                inherited_count: 0,
            }),
            TableConstraintKind::Unique { columns, index }
            | TableConstraintKind::PrimaryKey { columns, index } => self.keys.push(KeySpec {
                name,
                is_primary: matches!(constraint.kind, TableConstraintKind::PrimaryKey { .. }),
                columns: columns.clone(),
                index: index.clone(),
                attributes,
                pos: constraint.pos,
            }),
            TableConstraintKind::ForeignKey { columns, references } => {
                self.foreign_keys.push(ForeignKeySpec {
                    name,
                    columns: columns.clone(),
                    references: references.clone(),
                    attributes,
                })
            }
            TableConstraintKind::Exclude { .. } => self.exclusions.push(constraint.clone()),
        }
        Ok(())
    }
}
