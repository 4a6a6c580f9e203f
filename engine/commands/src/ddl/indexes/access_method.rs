//! User-defined access methods, which are aliases for the heap or for GiST.

use crate::ddl::event_trigger::{RewriteReason, fire_table_rewrite_triggers};
use crate::ddl::objects::named_object::{check_name_available, check_superuser, find_row_by_name};
use crate::ddl::routines::handler::{self, find_function};
use crate::ddl::tables::alter_table::load_relation;
use crate::ddl::tables::rewrite::{VersionsToCopy, rebuild_indexes, rewrite_rows};
use redoubt_catalog::ddl::{Ddl, DependencyKind, ObjectAddress, class};
use redoubt_catalog::rows::PgAm;
use redoubt_catalog::{RelKind, Relation};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{Oid, types};
use redoubt_sql::tree::{Ident, ObjectName};
use redoubt_statement::scope::StatementScope;
use redoubt_statement::settings::Parameter;
use redoubt_statement::transaction::Transaction;
use redoubt_version::Behavior;

pub(crate) fn create_access_method(
    tx: Transaction<'_>,
    name: &Ident,
    for_tables: bool,
    handler: &ObjectName,
) -> PgResult<()> {
    check_superuser(tx, "create", "an access method", name)?;
    let scope = StatementScope::current(tx)?;
    check_name_available(&scope, class::ACCESS_METHOD, None, name, false)?;
    let function = find_function(&scope, handler, &[types::INTERNAL])?;
    let (amtype, result) = if for_tables { ('t', "table_am_handler") } else { ('i', "index_am_handler") };
    if *scope.catalog().require_type(function.prorettype)?.typname != *result {
        return Err(PgError::new(
            code::WRONG_OBJECT_TYPE,
            format!("function {} must return type {result}", function.proname),
        ));
    }
    if &*function.prosrc != if for_tables { "heap_tableam_handler" } else { "gisthandler" } {
        return Err(PgError::unsupported(format!("an access method with the handler {}", function.proname)));
    }
    handler::create_with_dependencies(&scope, (0, 0), &[function.oid], |oid| PgAm {
        oid,
        amname: name.name.clone(),
        amhandler: function.oid,
        amtype,
    })
}

/// Resolves the named table access method, or the session's default if none is named.
pub(crate) fn resolve_table_method(scope: &StatementScope<'_>, specified: Option<&Ident>) -> PgResult<Oid> {
    let default =
        Ident { name: (*scope.tx.settings.text(Parameter::DefaultTableAccessMethod)).into(), pos: 0 };
    let row: PgAm = find_row_by_name(scope, specified.unwrap_or(&default))?;
    if row.amtype == 't' {
        return Ok(row.oid);
    }
    Err(PgError::new(
        code::OBJECT_NOT_IN_PREREQUISITE_STATE,
        format!("access method \"{}\" is not of type TABLE", row.amname),
    ))
}

/// Implements SET ACCESS METHOD. As in PostgreSQL, changing the method rewrites the table.
pub(crate) fn set_access_method(tx: Transaction<'_>, table: Oid, name: Option<&Ident>) -> PgResult<()> {
    let scope = StatementScope::current(tx)?;
    let relation = scope.relation(table)?;
    let method = method_for_relkind(&scope, relation.kind, name, None)?;
    drop(scope);
    if relation.has_storage() && relation.class.relam != method {
        fire_table_rewrite_triggers(tx, &relation, RewriteReason::AccessMethod)?;
        rewrite_rows(tx, table, [&load_relation(tx, table)?.desc; 2], VersionsToCopy::All, |_| Ok(()))?;
        rebuild_indexes(tx, table)?;
    }
    let scope = StatementScope::current(tx)?;
    let (ddl, address) = (Ddl::new(scope.store(), &scope.search_path), ObjectAddress::relation(table));
    ddl.delete_dependencies(address, None, Some(class::ACCESS_METHOD))?;
    ddl.record_dependency(address, ObjectAddress::new(class::ACCESS_METHOD, method), DependencyKind::Normal)?;
    ddl.change_relation(table, |row| row.relam = method)
}

/// Validates a new value of `default_table_access_method`.
///
/// # Errors
/// Fails if it is not the name of a table access method.
pub fn check_default_table_method(tx: Transaction<'_>, name: &str) -> PgResult<()> {
    if ["", "heap"].contains(&name) {
        return Ok(());
    }
    tx.ensure_transaction()?;
    resolve_table_method(
        &StatementScope::with_latest_snapshot(tx)?,
        Some(&Ident { name: name.into(), pos: 0 }),
    )
    .map(drop)
    .map_err(|error| {
        if error.code() != code::UNDEFINED_OBJECT {
            return error;
        }
        let message = format!("invalid value for parameter \"default_table_access_method\": \"{name}\"");
        PgError::new(code::INVALID_PARAMETER_VALUE, message)
            .detail(format!("Table access method \"{name}\" does not exist."))
    })
}

/// Returns the access method for a new or altered relation of the given kind, or 0 if it has none.
pub(crate) fn method_for_relkind(
    scope: &StatementScope<'_>,
    kind: RelKind,
    specified: Option<&Ident>,
    parent: Option<&Relation>,
) -> PgResult<Oid> {
    let inherited = parent.map_or(0, |parent| parent.class.relam);
    match specified.map(Ident::as_str) {
        None if inherited != 0 && kind != RelKind::ForeignTable => Ok(inherited),
        _ if matches!(kind, RelKind::Table | RelKind::MatView) => resolve_table_method(scope, specified),
        Some(_) if kind == RelKind::PartitionedTable && Behavior::ExtendedPartitioning.is_enabled() => {
            resolve_table_method(scope, specified)
        }
        None => Ok(0),
        Some(_) => Err(PgError::new(
            code::FEATURE_NOT_SUPPORTED,
            "specifying a table access method is not supported on a partitioned table",
        )),
    }
}
