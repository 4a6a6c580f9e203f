//! CREATE SCHEMA, optionally with embedded statements that create objects in the schema.

use crate::ddl::objects::move_object::check_can_set_role;
use crate::ddl::roles::role::role_oid;
use redoubt_catalog::acl::Privileges;
use redoubt_catalog::ddl::{Ddl, ObjectAddress, class};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::Oid;
use redoubt_sql::tree::{CreateSchema, ObjectName, Persistence, RoleSpec, StatementKind, UtilityStatement};
use redoubt_statement::scope::StatementScope;
use redoubt_statement::transaction::Transaction;
use std::sync::Arc;

/// Creates a schema, and calls `run` for each statement embedded in the CREATE SCHEMA.
pub fn create_schema(
    tx: Transaction<'_>,
    create: &CreateSchema,
    run: &mut dyn FnMut(&UtilityStatement) -> PgResult<()>,
) -> PgResult<()> {
    tx.ensure_transaction()?;
    let scope = StatementScope::current(tx)?;
    let owner = match &create.authorization {
        Some(role) => role_oid(&scope, role)?,
        None => tx.session_info.user_oid(),
    };
    let name: Arc<str> = match (&create.name, &create.authorization) {
        (Some(name), _) => name.name.clone(),
        (None, Some(RoleSpec::Name(role))) => role.name.clone(),
        (None, _) => tx.role_name(&scope, owner)?,
    };
    check_may_create_in_database(&scope)?;
    check_can_set_role(&scope, owner)?;
    if create.if_not_exists
        && let Some(found) = scope.catalog().namespace_by_name(&name)?
    {
        Ddl::new(scope.store(), &scope.search_path)
            .check_existing_is_extension_member(ObjectAddress::new(class::NAMESPACE, found.oid))?;
        tx.send_notice(code::DUPLICATE_SCHEMA, format!("schema \"{name}\" already exists, skipping"));
        return Ok(());
    }
    let schema = Ddl::new(scope.store(), &scope.search_path).create_schema(&name, owner, false)?;
    drop(scope);
    if create.elements.is_empty() {
        return Ok(());
    }
    create_elements(tx, create, schema, &name, owner, run)
}

/// Runs the statements embedded in a CREATE SCHEMA as the schema's owner, with the schema first in the search path.
fn create_elements(
    tx: Transaction<'_>,
    create: &CreateSchema,
    schema: Oid,
    name: &str,
    owner: Oid,
    run: &mut dyn FnMut(&UtilityStatement) -> PgResult<()>,
) -> PgResult<()> {
    let mut elements = Vec::with_capacity(create.elements.len());
    for element in &create.elements {
        let StatementKind::Utility(utility) = &element.kind else {
            return Err(PgError::internal("an element of a schema is a utility statement"));
        };
        check_element_schema(utility, name)?;
        if is_temporary(utility) {
            let message = "cannot create temporary relation in non-temporary schema";
            return Err(PgError::new(code::INVALID_TABLE_DEFINITION, message));
        }
        elements.push(&**utility);
    }
    // Create objects before the ones that may refer to them.
    elements.sort_by_key(|utility| match utility {
        UtilityStatement::CreateSequence(_) => 0,
        UtilityStatement::CreateTable(_) => 1,
        UtilityStatement::CreateView(_) => 2,
        UtilityStatement::CreateIndex(_) => 3,
        UtilityStatement::Grant(_) => 5,
        _ => 4,
    });
    tx.txn().advance_command()?;
    let _mode = tx.state.modes.schema_being_created.enter(Some(schema));
    tx.run_as_user(owner, || elements.into_iter().try_for_each(run))
}

/// Checks that the current role has the CREATE privilege on the database.
pub(crate) fn check_may_create_in_database(scope: &StatementScope<'_>) -> PgResult<()> {
    if scope.tx.has_database_privilege(scope, Privileges::CREATE)? {
        return Ok(());
    }
    let message = format!("permission denied for database {}", scope.session_info().database_name);
    Err(PgError::new(code::INSUFFICIENT_PRIVILEGE, message))
}

/// Checks that a statement embedded in CREATE SCHEMA names no schema other than the one being created.
fn check_element_schema(utility: &UtilityStatement, name: &str) -> PgResult<()> {
    let said: Option<&ObjectName> = match utility {
        UtilityStatement::CreateSequence(create) => Some(&create.name),
        UtilityStatement::CreateTable(create) => Some(&create.name),
        UtilityStatement::CreateView(create) => Some(&create.name),
        UtilityStatement::CreateIndex(create) => Some(&create.relation.name),
        UtilityStatement::CreateTrigger(create) => Some(&create.relation),
        _ => None,
    };
    let Some(schema) = said.and_then(|said| said.schema()) else { return Ok(()) };
    if schema.as_str() == name {
        return Ok(());
    }
    let message =
        format!("CREATE specifies a schema ({}) different from the one being created ({name})", schema.name);
    Err(PgError::new(code::INVALID_SCHEMA_DEFINITION, message))
}

fn is_temporary(element: &UtilityStatement) -> bool {
    match element {
        UtilityStatement::CreateSequence(create) => create.persistence == Persistence::Temporary,
        UtilityStatement::CreateTable(create) => create.persistence == Persistence::Temporary,
        UtilityStatement::CreateView(create) => create.persistence == Persistence::Temporary,
        _ => false,
    }
}
