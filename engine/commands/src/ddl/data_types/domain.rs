//! CREATE and ALTER DOMAIN (PostgreSQL's src/backend/commands/typecmds.c).

use super::domain_rows::{Violation, check_rows_of_domain};
use super::type_definition::strip_position;
use crate::ddl::creation_target;
use crate::ddl::objects::find_object::find_type_object;
use crate::ddl::roles::owner::check_object_owner;
use redoubt_analyze::query::{ColumnType, Expr};
use redoubt_analyze::{
    analyze_check, analyze_default, domain_value_pseudo_table, expr_references, resolve_collation,
    resolve_type_name,
};
use redoubt_catalog::ddl::{Ddl, DeletionBehavior, NewConstraint, NewDomain, ObjectAddress, class};
use redoubt_catalog::rows::PgConstraint;
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{Attribute, Datum, Oid, types};
use redoubt_sql::tree::{
    AlterDomainCommand, ColumnConstraint, ColumnConstraintKind, ConstraintAttributes, CreateDomain,
    DropBehavior, Expr as RawExpr, Ident, ObjectName, ObjectType, Persistence, TableConstraintKind,
};
use redoubt_statement::scope::StatementScope;
use redoubt_statement::stored_text::{
    canonical_sql, expression_to_stored, read_standalone_expression, with_analyze_context,
};
use redoubt_statement::transaction::Transaction;
use std::sync::Arc;

/// A domain's CHECK constraint.
struct DomainCheck<'a> {
    name: Option<Arc<str>>,
    expr: &'a RawExpr,
}

/// Implements CREATE DOMAIN.
pub fn create_domain(tx: Transaction<'_>, create: &CreateDomain) -> PgResult<()> {
    tx.ensure_transaction()?;
    let scope = StatementScope::current(tx)?;
    let place = creation_target(&scope, &create.name, Persistence::Permanent)?;
    let (base, typmod) =
        with_analyze_context(&scope, |context| resolve_type_name(&create.type_name, context))
            .map_err(crate::ddl::strip_position_unless_enabled)?;
    let catalog = scope.catalog();
    let base_type = catalog.require_type(base)?;
    if !matches!(base_type.row.typtype, 'b' | 'c' | 'd' | 'e' | 'r' | 'm') {
        let message =
            format!("\"{}\" is not a valid base type for a domain", create.type_name.name.to_dotted_string());
        return Err(crate::ddl::strip_position_unless_enabled(
            PgError::new(code::DATATYPE_MISMATCH, message).at(Some(create.type_name.pos)),
        ));
    }
    scope.check_type_usage([base])?;
    let mut collation = base_type.row.typcollation;
    if let Some(name) = &create.collation {
        if collation == 0 {
            let shown = catalog.format_type(base, None, &scope.search_path)?;
            let message = format!("collations are not supported by type {shown}");
            return Err(crate::ddl::strip_position_unless_enabled(
                PgError::new(code::DATATYPE_MISMATCH, message).at(Some(create.type_name.pos)),
            ));
        }
        collation = with_analyze_context(&scope, |context| resolve_collation(name, context))?;
    }
    let said = DomainClauses::read(&create.constraints)?;
    let mut objects = Vec::new();
    let default = match said.default {
        Some(raw) => domain_default(&scope, &place.name, base, typmod, raw, &mut objects)?,
        // Without a default of its own, a domain inherits that of the underlying domain or base type.
        None => match (&base_type.row.typdefaultbin, &base_type.row.typdefault) {
            (None, Some(text)) => {
                let value = Datum::Text(text.clone());
                let ty = ColumnType { type_oid: types::UNKNOWN, typmod: -1, collation: 0 };
                let literal = Expr::Const { value, ty };
                let ty = ColumnType { type_oid: base, typmod, collation };
                let value = Expr::CoerceViaIo { arg: Box::new(literal), ty, explicit: true };
                Some((expression_to_stored(&scope, &value)?, canonical_sql(&scope, &value, None)?))
            }
            (Some(text), sql) => {
                objects = expr_references(&read_standalone_expression(&scope, text, None)?).objects;
                Some((text.clone(), sql.clone().unwrap_or_default()))
            }
            (None, None) => None,
        },
    };
    let ddl = Ddl::new(scope.store(), &scope.search_path);
    let new = NewDomain {
        name: place.name.as_str().into(),
        namespace: place.namespace,
        owner: tx.session_info.user_oid(),
        base,
        typmod,
        dimensions: create.type_name.array_bounds.len() as i32,
        collation,
        not_null: said.nullable == Some(false),
        default_expr_and_sql: default,
    };
    let domain = ddl.create_domain(&new, &objects)?;
    if new.not_null {
        add_named_not_null(&scope, domain, said.not_null_name)?;
    }
    for check in &said.checks {
        add_domain_check(tx, domain, check, true)?;
    }
    Ok(())
}

fn add_named_not_null(scope: &StatementScope<'_>, domain: Oid, name: Option<&Ident>) -> PgResult<()> {
    if !redoubt_version::Behavior::NamedNotNull.is_enabled() {
        return Ok(());
    }
    let (domain, name) = (scope.catalog().require_type(domain)?, name.map(|name| name.name.clone()));
    Ddl::new(scope.store(), &scope.search_path).create_domain_not_null(&domain.row, name)
}

fn set_not_null(scope: &StatementScope<'_>, domain: Oid, name: Option<&Ident>) -> PgResult<()> {
    if scope.catalog().require_type(domain)?.row.typnotnull {
        return Ok(());
    }
    check_rows_of_domain(scope.tx, domain, &Violation::Null)?;
    add_named_not_null(scope, domain, name)?;
    Ddl::new(scope.store(), &scope.search_path).change_type(domain, |row| row.typnotnull = true)
}

fn drop_not_null(ddl: &Ddl<'_>, domain: Oid) -> PgResult<()> {
    if let Some(row) = ddl.catalog_view().domain_constraints(domain)?.iter().find(|row| row.contype == 'n') {
        ddl.drop_objects(&[ObjectAddress::new(class::CONSTRAINT, row.oid)], DeletionBehavior::Restrict)?;
    }
    ddl.change_type(domain, |row| row.typnotnull = false)
}

/// Analyzes a domain's default and returns it in stored form and as SQL. Returns `None` for a NULL default.
fn domain_default(
    scope: &StatementScope<'_>,
    name: &str,
    base: Oid,
    typmod: i32,
    raw: &RawExpr,
    objects: &mut Vec<ObjectAddress>,
) -> PgResult<Option<(Arc<str>, Arc<str>)>> {
    let mut attribute = Attribute::new(name, base);
    attribute.typmod = typmod;
    let expr = with_analyze_context(scope, |context| analyze_default(raw, &attribute, context))?;
    if matches!(&expr, Expr::Const { value, .. } if value.is_null()) {
        return Ok(None);
    }
    scope.check_expression_type_usage(raw, &expr)?;
    objects.extend(expr_references(&expr).objects);
    let env = scope.env();
    let context = redoubt_analyze::DeparseContext {
        catalog: scope.catalog(),
        env: &env,
        search_path: &scope.search_path,
        pretty: false,
    };
    Ok(Some((
        expression_to_stored(scope, &expr)?,
        redoubt_analyze::deparse_expr(&expr, None, context)?.into(),
    )))
}

/// Adds a CHECK constraint to a domain, and returns its name and stored expression.
fn add_domain_check(
    tx: Transaction<'_>,
    domain: Oid,
    check: &DomainCheck<'_>,
    validated: bool,
) -> PgResult<(Arc<str>, Arc<str>)> {
    let scope = StatementScope::current(tx)?;
    let catalog = scope.catalog();
    let row = catalog.require_type(domain)?;
    let shape = domain_value_pseudo_table(&row.row, &catalog)?;
    // VALUE has the type that the domain is directly based on, which may be another domain.
    let value = redoubt_functions::Attribute { type_oid: row.row.typbasetype, ..shape.desc.attrs[0].clone() };
    let shape = redoubt_analyze::ExpressionTableInfo {
        desc: redoubt_functions::TupleDesc::new(vec![value]),
        ..shape
    };
    let expr = with_analyze_context(&scope, |context| analyze_check(check.expr, &shape, context))
        .map_err(strip_position)?;
    scope.check_expression_type_usage(check.expr, &expr)?;
    let references = expr_references(&expr);
    let ddl = Ddl::new(scope.store(), &scope.search_path);
    let name: Arc<str> = match &check.name {
        Some(name) => {
            ddl.check_constraint_name(0, domain, name)?;
            name.clone()
        }
        None => {
            catalog.choose_constraint_name(&row.row.typname, None, "check", row.row.typnamespace, &[])?.into()
        }
    };
    let text = expression_to_stored(&scope, &expr)?;
    let constraint = NewConstraint {
        domain,
        validated,
        no_inherit: false,
        expression: Some(text.clone()),
        referenced_objects: references.objects,
        ..NewConstraint::new('c', row.row.typnamespace, 0, name.clone())
    };
    ddl.create_constraint(&constraint)?;
    tx.txn().advance_command()?;
    Ok((name, text))
}

/// Implements ALTER DOMAIN.
pub fn alter_domain(tx: Transaction<'_>, name: &ObjectName, command: &AlterDomainCommand) -> PgResult<()> {
    tx.ensure_transaction()?;
    let scope = StatementScope::current(tx)?;
    let address = find_type_object(&scope, ObjectType::Domain, name)?;
    check_object_owner(&scope, address, false)?;
    let domain = address.object;
    let row = scope.catalog().require_type(domain)?;
    let ddl = Ddl::new(scope.store(), &scope.search_path);
    match command {
        AlterDomainCommand::SetDefault(raw) => {
            let (base, typmod) = (row.row.typbasetype, row.row.typtypmod);
            let mut objects = Vec::new();
            let name = row.row.typname.clone();
            let text = domain_default(&scope, &name, base, typmod, raw, &mut objects)?;
            ddl.set_domain_default(domain, text, &objects)
        }
        AlterDomainCommand::DropDefault => ddl.set_domain_default(domain, None, &[]),
        AlterDomainCommand::SetNotNull => set_not_null(&scope, domain, None),
        AlterDomainCommand::AddNotNull(name) => set_not_null(&scope, domain, name.as_ref()),
        AlterDomainCommand::DropNotNull => drop_not_null(&ddl, domain),
        AlterDomainCommand::AddConstraint(constraint) => {
            let TableConstraintKind::Check { expr } = &constraint.kind else {
                return Err(unsupported_constraint_error(constraint_kind_name(&constraint.kind)));
            };
            check_attributes(&constraint.attributes)?;
            if constraint.attributes.no_inherit {
                return Err(no_inherit_error());
            }
            let name = constraint.name.as_ref().map(|name| name.name.clone());
            let validated = !constraint.attributes.not_valid;
            let (_, text) = add_domain_check(tx, domain, &DomainCheck { name, expr }, validated)?;
            if validated {
                check_rows_of_domain(tx, domain, &Violation::Check(&text))?;
            }
            Ok(())
        }
        AlterDomainCommand::DropConstraint { name, if_exists, behavior } => {
            let Some(found) = ddl.find_constraint(0, domain, name.as_str())? else {
                let message = missing_constraint_message(&scope, domain, name.as_str())?;
                if !if_exists {
                    return Err(PgError::new(code::UNDEFINED_OBJECT, message));
                }
                tx.send_notice(code::SUCCESSFUL_COMPLETION, format!("{message}, skipping"));
                return Ok(());
            };
            if found.contype == 'n' {
                return drop_not_null(&ddl, domain);
            }
            let behavior = match behavior {
                DropBehavior::Restrict => DeletionBehavior::Restrict,
                DropBehavior::Cascade => DeletionBehavior::Cascade,
            };
            let address = ObjectAddress::new(class::CONSTRAINT, found.oid);
            let dropped = ddl.drop_objects(&[address], behavior)?;
            dropped.notices.into_iter().for_each(|notice| tx.notice(notice));
            Ok(())
        }
        AlterDomainCommand::ValidateConstraint { name } => {
            let found = domain_constraint(&scope, domain, name.as_str())?;
            if let Some(text) = &found.conbin {
                check_rows_of_domain(tx, domain, &Violation::Check(text))?;
            }
            ddl.change_constraint(found.oid, |row| row.convalidated = true)
        }
    }
}

fn missing_constraint_message(scope: &StatementScope<'_>, domain: Oid, name: &str) -> PgResult<String> {
    let shown = scope.catalog().format_type(domain, None, &scope.search_path)?;
    Ok(format!("constraint \"{name}\" of domain \"{shown}\" does not exist"))
}

fn domain_constraint(scope: &StatementScope<'_>, domain: Oid, name: &str) -> PgResult<PgConstraint> {
    match Ddl::new(scope.store(), &scope.search_path).find_constraint(0, domain, name)? {
        Some(found) => Ok(found),
        None => {
            let message = missing_constraint_message(scope, domain, name)?;
            Err(PgError::new(code::UNDEFINED_OBJECT, message))
        }
    }
}

/// Implements `ALTER DOMAIN ... RENAME CONSTRAINT`.
pub(crate) fn rename_domain_constraint(
    tx: Transaction<'_>,
    name: &ObjectName,
    old: &str,
    new: &str,
) -> PgResult<()> {
    tx.ensure_transaction()?;
    let scope = StatementScope::current(tx)?;
    let address = find_type_object(&scope, ObjectType::Domain, name)?;
    check_object_owner(&scope, address, false)?;
    let found = Ddl::new(scope.store(), &scope.search_path).find_constraint(0, address.object, old)?;
    let Some(found) = found else {
        let shown = scope.catalog().format_type(address.object, None, &scope.search_path)?;
        let message = format!("constraint \"{old}\" for domain {shown} does not exist");
        return Err(PgError::new(code::UNDEFINED_OBJECT, message));
    };
    let ddl = Ddl::new(scope.store(), &scope.search_path);
    ddl.check_constraint_name(0, address.object, new)?;
    ddl.change_constraint(found.oid, |row| row.conname = new.into())
}

/// The default and constraints specified in CREATE DOMAIN.
#[derive(Default)]
struct DomainClauses<'a> {
    default: Option<&'a RawExpr>,
    /// `Some(true)` for NULL, `Some(false)` for NOT NULL, `None` if neither was specified.
    nullable: Option<bool>,
    not_null_name: Option<&'a Ident>,
    checks: Vec<DomainCheck<'a>>,
}

impl<'a> DomainClauses<'a> {
    fn read(constraints: &'a [ColumnConstraint]) -> PgResult<DomainClauses<'a>> {
        let mut said = DomainClauses::default();
        for constraint in constraints {
            said.add_clause(constraint)
                .map_err(|error| crate::ddl::strip_position_unless_enabled(error.at(Some(constraint.pos))))?;
        }
        Ok(said)
    }

    fn add_clause(&mut self, constraint: &'a ColumnConstraint) -> PgResult<()> {
        match &constraint.kind {
            ColumnConstraintKind::Default(expr) => {
                if self.default.replace(expr).is_some() {
                    return Err(PgError::new(code::SYNTAX_ERROR, "multiple default expressions"));
                }
            }
            ColumnConstraintKind::NotNull => {
                let refuse = |message| Err(PgError::new(code::INVALID_OBJECT_DEFINITION, message));
                if self.nullable == Some(false) && redoubt_version::Behavior::NamedNotNull.is_enabled() {
                    return refuse("redundant NOT NULL constraint definition");
                }
                if constraint.attributes.no_inherit {
                    return refuse("not-null constraints for domains cannot be marked NO INHERIT");
                }
                self.not_null_name = constraint.name.as_ref();
                self.set_nullable(false)?;
            }
            ColumnConstraintKind::Null => self.set_nullable(true)?,
            ColumnConstraintKind::Check { no_inherit: true, .. } => return Err(no_inherit_error()),
            ColumnConstraintKind::Check { expr, .. } => {
                let name = constraint.name.as_ref().map(|name| name.name.clone());
                self.checks.push(DomainCheck { name, expr });
            }
            ColumnConstraintKind::Unique(_) => return Err(unsupported_constraint_error("unique")),
            ColumnConstraintKind::PrimaryKey(_) => return Err(unsupported_constraint_error("primary key")),
            ColumnConstraintKind::References(_) => return Err(unsupported_constraint_error("foreign key")),
            ColumnConstraintKind::Generated { .. } | ColumnConstraintKind::Identity { .. } => {
                return Err(PgError::new(
                    code::FEATURE_NOT_SUPPORTED,
                    "specifying GENERATED not supported for domains",
                ));
            }
        }
        Ok(())
    }

    fn set_nullable(&mut self, null: bool) -> PgResult<()> {
        match self.nullable.replace(null) {
            Some(before) if before != null => {
                Err(PgError::new(code::SYNTAX_ERROR, "conflicting NULL/NOT NULL constraints"))
            }
            _ => Ok(()),
        }
    }
}

fn constraint_kind_name(kind: &TableConstraintKind) -> &'static str {
    match kind {
        TableConstraintKind::Unique { .. } => "unique",
        TableConstraintKind::PrimaryKey { .. } => "primary key",
        TableConstraintKind::ForeignKey { .. } => "foreign key",
        _ => "exclusion",
    }
}

fn unsupported_constraint_error(word: &str) -> PgError {
    PgError::new(code::SYNTAX_ERROR, format!("{word} constraints not possible for domains"))
}

fn no_inherit_error() -> PgError {
    let message = "check constraints for domains cannot be marked NO INHERIT";
    PgError::new(code::INVALID_OBJECT_DEFINITION, message)
}

fn check_attributes(attributes: &ConstraintAttributes) -> PgResult<()> {
    if attributes.enforced.is_some() {
        let message = "specifying constraint enforceability not supported for domains";
        return Err(PgError::new(code::INVALID_OBJECT_DEFINITION, message));
    }
    if attributes.deferrable.is_none() && attributes.initially_deferred.is_none() {
        return Ok(());
    }
    let message = "specifying constraint deferrability not supported for domains";
    Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message))
}
