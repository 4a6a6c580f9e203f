//! COMMENT ON.

use super::find_object::find_object;
use super::lookup::lock_existing_relation;
use crate::ddl::data_types::cast::find_cast;
use crate::ddl::roles::owner::{check_object_owner, object_owner_info};
use crate::ddl::roles::role::{may_create_roles, role_oid_by_name};
use redoubt_analyze::resolve_type_name;
use redoubt_catalog::ddl::{Ddl, ObjectAddress, class};
use redoubt_catalog::{RelKind, Relation};
use redoubt_error::{PgError, PgResult, Severity, code};
use redoubt_functions::Oid;
use redoubt_sql::tree::{CommentTarget, ObjectName, ObjectRef, ObjectType, TypeName};
use redoubt_statement::object_names::relation_display_name;
use redoubt_statement::scope::StatementScope;
use redoubt_statement::stored_text::with_analyze_context;
use redoubt_statement::transaction::Transaction;
use redoubt_txn::LockMode;
use redoubt_version::Behavior;
use std::sync::Arc;

/// Sets or removes the comment on an object.
pub fn comment_on(
    tx: Transaction<'_>,
    object: ObjectType,
    target: &CommentTarget,
    text: Option<&str>,
) -> PgResult<()> {
    tx.ensure_transaction()?;
    let scope = StatementScope::current(tx)?;
    let address = match target {
        CommentTarget::Object(named) if object == ObjectType::Database => {
            let name = named.name.last_part().as_str();
            let Some(row) = scope.catalog().database_by_name(name)? else {
                // Only warn, because a dump may be restored into a database with a different name.
                let message = format!("database \"{name}\" does not exist");
                let warning = PgError::report(Severity::Warning, code::INVALID_CATALOG_NAME, message);
                tx.notice(warning);
                return Ok(());
            };
            ObjectAddress::new(class::DATABASE, row.oid)
        }
        _ => resolve_comment_target(&scope, object, target)?,
    };
    check_may_comment(&scope, address)?;
    if address.class != class::RELATION
        && super::lookup::lock_object(tx, address, LockMode::ShareUpdateExclusive)?
    {
        return comment_on(tx, object, target, text);
    }
    Ddl::new(scope.store(), &scope.search_path).set_comment(address, text)
}

/// Resolves the object named in COMMENT or ALTER EXTENSION.
pub(crate) fn resolve_comment_target(
    scope: &StatementScope<'_>,
    object: ObjectType,
    target: &CommentTarget,
) -> PgResult<ObjectAddress> {
    Ok(match target {
        CommentTarget::Object(named) => resolve_object_target(scope, object, named)?,
        CommentTarget::Type(name) => resolve_type_target(scope, object, name)?,
        CommentTarget::Cast { source, target } => {
            let of = |name| with_analyze_context(scope, |context| resolve_type_name(name, context));
            let (from, to) = (of(source)?.0, of(target)?.0);
            find_cast(scope, from, to)?
        }
        CommentTarget::DomainConstraint { constraint, domain } => {
            let domain = resolve_type_target(scope, ObjectType::Domain, domain)?;
            check_object_owner(scope, domain, false)?;
            let ddl = Ddl::new(scope.store(), &scope.search_path);
            let found = ddl.find_constraint(0, domain.object, constraint.as_str())?;
            let row = found.ok_or_else(|| {
                let shown = scope.catalog().format_type(domain.object, None, &scope.search_path);
                let message = format!(
                    "constraint \"{}\" for domain {} does not exist",
                    constraint.name,
                    shown.unwrap_or_default()
                );
                PgError::new(code::UNDEFINED_OBJECT, message)
            })?;
            ObjectAddress::new(class::CONSTRAINT, row.oid)
        }
        CommentTarget::Transform(name) => crate::ddl::data_types::transform::find_transform(scope, name)?,
        CommentTarget::LargeObject(number) => super::named_object::find_large_object(scope, number)?,
    })
}

fn resolve_type_target(
    scope: &StatementScope<'_>,
    object: ObjectType,
    name: &TypeName,
) -> PgResult<ObjectAddress> {
    let oid = crate::ddl::routines::function_parameters::resolve_type_oid(name, scope)?;
    if object == ObjectType::Domain && !crate::ddl::is_domain(scope, oid)? {
        let shown = scope.catalog().format_type(oid, None, &scope.search_path)?;
        return Err(PgError::new(code::WRONG_OBJECT_TYPE, format!("\"{shown}\" is not a domain")));
    }
    Ok(ObjectAddress::type_(oid))
}

fn resolve_object_target(
    scope: &StatementScope<'_>,
    object: ObjectType,
    target: &ObjectRef,
) -> PgResult<ObjectAddress> {
    use ObjectType as O;
    let name = &target.name;
    Ok(match object {
        O::Table | O::Index | O::Sequence | O::View | O::MaterializedView | O::ForeignTable => {
            ObjectAddress::relation(resolve_relation_target(scope.tx, object, name)?.oid)
        }
        O::Column => resolve_column_target(scope.tx, name)?,
        O::TableConstraint | O::Rule | O::Trigger | O::Policy => {
            resolve_subobject_target(scope, object, target)?
        }
        O::Role => ObjectAddress::new(class::ROLE, role_oid_by_name(scope, name.last_part().as_str())?),
        O::Extension => resolve_object_by_name(scope, class::EXTENSION, name)?,
        other => find_object(scope, other, target)?,
    })
}

fn resolve_relation_target(
    tx: Transaction<'_>,
    object: ObjectType,
    name: &ObjectName,
) -> PgResult<Arc<Relation>> {
    let relation = lock_existing_relation(tx, name, LockMode::ShareUpdateExclusive)?;
    let (what, kinds): (_, &[RelKind]) = match object {
        ObjectType::Table => ("a table", &[RelKind::Table, RelKind::PartitionedTable]),
        ObjectType::Index => ("an index", &[RelKind::Index, RelKind::PartitionedIndex]),
        ObjectType::Sequence => ("a sequence", &[RelKind::Sequence]),
        ObjectType::View => ("a view", &[RelKind::View]),
        ObjectType::MaterializedView => ("a materialized view", &[RelKind::MatView]),
        _ => ("a foreign table", &[RelKind::ForeignTable]),
    };
    if kinds.contains(&relation.kind) {
        return Ok(relation);
    }
    let message = format!("\"{}\" is not {what}", relation.name);
    Err(PgError::new(code::WRONG_OBJECT_TYPE, message))
}

fn resolve_column_target(tx: Transaction<'_>, name: &ObjectName) -> PgResult<ObjectAddress> {
    let [qualifiers @ .., column] = name.parts.as_slice() else {
        return Err(PgError::internal("a name has at least one part"));
    };
    if qualifiers.is_empty() {
        let message = "column name must be qualified";
        return Err(PgError::new(code::SYNTAX_ERROR, message));
    }
    let table = ObjectName { parts: qualifiers.to_vec() };
    let relation = lock_existing_relation(tx, &table, LockMode::ShareUpdateExclusive)?;
    let found = relation.attributes.iter().find(|row| !row.attisdropped && *row.attname == *column.name);
    let system =
        redoubt_catalog::ddl::system_column(column.as_str()).filter(|_| relation.kind == RelKind::Table);
    let attnum = found.map(|row| row.attnum).or(system.map(|(attnum, _)| attnum)).ok_or_else(|| {
        let message = format!("column \"{}\" of relation \"{}\" does not exist", column.name, relation.name);
        PgError::new(code::UNDEFINED_COLUMN, message)
    })?;
    if !matches!(
        relation.kind,
        RelKind::Table
            | RelKind::View
            | RelKind::MatView
            | RelKind::CompositeType
            | RelKind::ForeignTable
            | RelKind::PartitionedTable
    ) {
        let message = format!("cannot set comment on relation \"{}\"", relation.name);
        return Err(PgError::new(code::WRONG_OBJECT_TYPE, message).detail(relation.kind.unsupported_detail()));
    }
    Ok(ObjectAddress::column(relation.oid, attnum))
}

/// Resolves a constraint, rule, trigger or policy of a relation.
fn resolve_subobject_target(
    scope: &StatementScope<'_>,
    object: ObjectType,
    target: &ObjectRef,
) -> PgResult<ObjectAddress> {
    let of = target.parent.as_ref().ok_or_else(|| PgError::internal("a part of a relation names it"))?;
    let relation = lock_existing_relation(scope.tx, of, LockMode::AccessShare)?;
    let name = target.name.last_part().as_str();
    let (class, word, whose, oid) = match object {
        ObjectType::Rule => {
            let found = relation.rules.iter().find(|row| *row.rulename == *name);
            (class::REWRITE, "rule", "relation", found.map(|row| row.oid))
        }
        ObjectType::Trigger => {
            let found = relation.triggers.iter().find(|row| *row.tgname == *name);
            (class::TRIGGER, "trigger", "table", found.map(|row| row.oid))
        }
        ObjectType::Policy => {
            let found = relation.policies.iter().find(|row| *row.polname == *name);
            (class::POLICY, "policy", "table", found.map(|row| row.oid))
        }
        _ => {
            let found = relation.constraints.iter().find(|row| *row.conname == *name);
            (class::CONSTRAINT, "constraint", "table", found.map(|row| row.oid))
        }
    };
    let oid = oid.ok_or_else(|| {
        let message = format!("{word} \"{name}\" for {whose} \"{}\" does not exist", relation.name);
        PgError::new(code::UNDEFINED_OBJECT, message)
    })?;
    if !scope.session_info().is_superuser()
        && !scope.catalog().has_privileges_of(scope.session_info().user_oid(), relation.owner)?
    {
        return Err(PgError::new(
            code::INSUFFICIENT_PRIVILEGE,
            format!("must be owner of relation {}", relation.name),
        ));
    }
    Ok(ObjectAddress::new(class, oid))
}

pub(crate) fn resolve_object_by_name(
    scope: &StatementScope<'_>,
    class: Oid,
    name: &ObjectName,
) -> PgResult<ObjectAddress> {
    let schema = scope.resolve_schema_qualifier(name)?;
    let path = scope.catalog().path_without_temp_schema(&scope.search_path);
    let found = scope.catalog().find_object_by_name(class, schema, &path, name.last_part().as_str())?;
    let (oid, word) = found;
    let shown = relation_display_name(name);
    let message = match class {
        class::COLLATION => format!("collation \"{shown}\" for encoding \"UTF8\" does not exist"),
        _ => format!("{word} \"{shown}\" does not exist"),
    };
    let oid = oid.ok_or_else(|| PgError::new(code::UNDEFINED_OBJECT, message))?;
    Ok(ObjectAddress::new(class, oid))
}

/// Checks that the current role may comment on an object. That requires ownership, or superuser for objects that have
/// no owner.
pub(crate) fn check_may_comment(scope: &StatementScope<'_>, object: ObjectAddress) -> PgResult<()> {
    if scope.session_info().is_superuser() {
        return Ok(());
    }
    match object.class {
        class::ROLE if Behavior::MembershipsByGrantor.is_enabled() => {
            let role = scope.tx.role_row(scope, object.object)?;
            let needed = if role.rolsuper {
                "SUPERUSER attribute".into()
            } else if !may_create_roles(scope)? {
                "CREATEROLE attribute".into()
            } else if !scope.catalog().is_admin_of_role(scope.session_info().user_oid(), role.oid)? {
                format!("ADMIN option on role \"{}\"", role.rolname)
            } else {
                return Ok(());
            };
            Err(crate::ddl::roles::role::permission_denied_error("permission denied".into())
                .detail(format!("The current user must have the {needed}.")))
        }
        class::ROLE if may_create_roles(scope)? => Ok(()),
        class::ROLE => {
            let message = "must have CREATEROLE privilege";
            Err(PgError::new(code::INSUFFICIENT_PRIVILEGE, message))
        }
        class::CONSTRAINT | class::REWRITE | class::TRIGGER | class::POLICY => Ok(()),
        _ if object_owner_info(scope, object)?.is_some() => check_object_owner(scope, object, false),
        _ => {
            let described = scope.catalog().describe_object(object, &scope.search_path)?;
            let owner = scope.catalog().object_owner(object)?;
            if let Some(owner) = owner
                && scope.catalog().has_privileges_of(scope.session_info().user_oid(), owner)?
            {
                return Ok(());
            }
            let message = format!("must be owner of {described}");
            Err(PgError::new(code::INSUFFICIENT_PRIVILEGE, message))
        }
    }
}
