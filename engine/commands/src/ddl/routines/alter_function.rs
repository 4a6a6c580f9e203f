//! ALTER FUNCTION, PROCEDURE and ROUTINE.

use super::function_options::FunctionOptions;
use super::function_parameters::format_type_list;
use crate::ddl::data_types::type_definition::check_owner_may_create;
use crate::ddl::objects::find_object::find_object;
use crate::ddl::roles::owner::check_object_owner;
use crate::ddl::roles::role::role_oid;
use redoubt_catalog::ddl::{Ddl, ObjectAddress, class};
use redoubt_catalog::rows::PgProc;
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::Oid;
use redoubt_sql::tree::{AlterFunction, Ident, ObjectRef, ObjectType, RoleSpec};
use redoubt_statement::scope::StatementScope;
use redoubt_statement::transaction::Transaction;
use std::sync::Arc;

/// Finds the function that a statement names and checks that the current role owns it.
fn find_owned_function(
    scope: &StatementScope<'_>,
    object: ObjectType,
    target: &ObjectRef,
) -> PgResult<Arc<PgProc>> {
    let address = find_object(scope, object, target)?;
    let row = scope.catalog().proc_by_oid(address.object)?;
    let row = row.ok_or_else(|| PgError::internal("a function that was found is there"))?;
    // ALTER's error message says "function" even for an aggregate.
    check_object_owner(scope, address, false).map_err(|error| {
        PgError::new(error.code(), error.message().replacen("of aggregate", "of function", 1))
    })?;
    Ok(row)
}

/// Implements ALTER FUNCTION with a list of options.
pub fn alter_function(tx: Transaction<'_>, alter: &AlterFunction) -> PgResult<()> {
    tx.ensure_transaction()?;
    let scope = StatementScope::current(tx)?;
    let row = find_owned_function(&scope, alter.object, &alter.target)?;
    if row.prokind == 'a' {
        let message = format!("\"{}\" is an aggregate function", row.proname);
        return Err(PgError::new(code::WRONG_OBJECT_TYPE, message));
    }
    let options = FunctionOptions::read(&alter.options, row.prokind == 'p')?;
    let mut new = (*row).clone();
    options.apply(tx, &mut new)?;
    Ddl::new(scope.store(), &scope.search_path).change_function(row.oid, |row| *row = new)
}

/// Checks that the schema has no function with this name and these argument types.
fn check_signature_unused(scope: &StatementScope<'_>, row: &PgProc, schema: Oid, name: &str) -> PgResult<()> {
    let ddl = Ddl::new(scope.store(), &scope.search_path);
    if ddl.find_function(schema, name, &row.proargtypes)?.is_none() {
        return Ok(());
    }
    let catalog = scope.catalog();
    let namespace = catalog.namespace_by_oid(schema)?;
    let message = format!(
        "function {name}({}) already exists in schema \"{}\"",
        format_type_list(scope, &row.proargtypes, ", ")?,
        namespace.map_or_else(String::new, |namespace| namespace.nspname.to_string())
    );
    Err(PgError::new(code::DUPLICATE_FUNCTION, message))
}

/// Implements `ALTER FUNCTION ... RENAME TO`.
pub fn rename_function(
    tx: Transaction<'_>,
    object: ObjectType,
    target: &ObjectRef,
    new: &Ident,
) -> PgResult<()> {
    tx.ensure_transaction()?;
    let scope = StatementScope::current(tx)?;
    let row = find_owned_function(&scope, object, target)?;
    check_signature_unused(&scope, &row, row.pronamespace, new.as_str())?;
    scope.check_may_create_in(row.pronamespace)?;
    let ddl = Ddl::new(scope.store(), &scope.search_path);
    ddl.change_function(row.oid, |row| row.proname = new.name.clone())
}

/// Implements `ALTER FUNCTION ... OWNER TO`.
pub fn alter_function_owner(
    tx: Transaction<'_>,
    object: ObjectType,
    target: &ObjectRef,
    owner: &RoleSpec,
) -> PgResult<()> {
    tx.ensure_transaction()?;
    let scope = StatementScope::current(tx)?;
    let owner = role_oid(&scope, owner)?;
    let row = find_owned_function(&scope, object, target)?;
    if row.proowner == owner {
        return Ok(());
    }
    crate::ddl::objects::move_object::check_can_set_role(&scope, owner)?;
    check_owner_may_create(&scope, owner, row.pronamespace)?;
    let ddl = Ddl::new(scope.store(), &scope.search_path);
    ddl.change_function(row.oid, |row| {
        row.proacl = row.proacl.as_ref().map(|acl| acl.with_owner(row.proowner, owner));
        row.proowner = owner;
    })?;
    ddl.change_owner_dependency(ObjectAddress::new(class::PROC, row.oid), owner)
}

/// Implements `ALTER FUNCTION ... SET SCHEMA`.
pub fn move_function(
    tx: Transaction<'_>,
    object: ObjectType,
    target: &ObjectRef,
    schema: &Ident,
) -> PgResult<()> {
    tx.ensure_transaction()?;
    let scope = StatementScope::current(tx)?;
    let row = find_owned_function(&scope, object, target)?;
    let schema = scope.require_schema_by_name(schema.as_str())?;
    scope.check_may_create_in(schema)?;
    if row.pronamespace == schema {
        return Ok(());
    }
    check_signature_unused(&scope, &row, schema, &row.proname)?;
    let ddl = Ddl::new(scope.store(), &scope.search_path);
    ddl.change_function(row.oid, |row| row.pronamespace = schema)?;
    let namespace = |oid| ObjectAddress::new(class::NAMESPACE, oid);
    ddl.move_dependency(
        ObjectAddress::new(class::PROC, row.oid),
        namespace(row.pronamespace),
        namespace(schema),
    )
}
