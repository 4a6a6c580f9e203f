//! Foreign data wrappers, foreign servers and user mappings, and their generic options.

use super::text_search::lock_owned_object;
use crate::ddl::objects::named_object::{
    check_name_available, check_superuser, check_usage_or_create_privilege, find_row_by_name,
    skip_with_notice, unqualified_ref,
};
use redoubt_catalog::ddl::{Ddl, DeletionBehavior, DependencyKind, ObjectAddress, ObjectDependencies, class};
use redoubt_catalog::index_oids as index;
use redoubt_catalog::rows::{PgForeignDataWrapper, PgForeignServer, PgUserMapping};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{Datum, Oid, types};
use redoubt_sql::tree::{
    ForeignDataWrapper, ForeignOption, ForeignServer, Ident, ImportForeignSchema, ListAction, ObjectName,
    ObjectStatement, ObjectType, RoleSpec, Statement, StatementKind, UserMapping, UtilityStatement,
};
use redoubt_statement::scope::StatementScope;
use redoubt_statement::transaction::Transaction;
use std::sync::Arc;

/// A list of options, each in the form `name=value`.
type Options = Option<Vec<Arc<str>>>;

pub(super) fn create_wrapper(tx: Transaction<'_>, wrapper: &ForeignDataWrapper) -> PgResult<ObjectAddress> {
    check_superuser(tx, "create", "a foreign-data wrapper", &wrapper.name)?;
    let scope = StatementScope::current(tx)?;
    check_name_available(&scope, class::FOREIGN_DATA_WRAPPER, None, &wrapper.name, false)?;
    let (ddl, owner) = (Ddl::new(scope.store(), &scope.search_path), tx.session_info.user_oid());
    let mut row = PgForeignDataWrapper {
        oid: ddl.allocate_oid()?,
        fdwname: wrapper.name.name.clone(),
        fdwowner: owner,
        fdwhandler: 0,
        fdwvalidator: 0,
        fdwacl: None,
        fdwoptions: None,
    };
    let normal = &set_wrapper_functions(&scope, wrapper, &mut row)?;
    row.fdwoptions =
        apply_option_changes(&scope, row.fdwvalidator, class::FOREIGN_DATA_WRAPPER, None, &wrapper.options)?;
    ddl.create_object(&row, row.oid, &ObjectDependencies { owner, normal, ..Default::default() })?;
    Ok(ObjectAddress::new(class::FOREIGN_DATA_WRAPPER, row.oid))
}

pub(super) fn alter_wrapper(tx: Transaction<'_>, wrapper: &ForeignDataWrapper) -> PgResult<()> {
    check_superuser(tx, "alter", "a foreign-data wrapper", &wrapper.name)?;
    let (scope, address) =
        lock_owned_object(tx, ObjectType::ForeignDataWrapper, &unqualified_ref(&wrapper.name))?;
    let mut row = scope.catalog().row_by_oid(address.object)?;
    let needs = set_wrapper_functions(&scope, wrapper, &mut row)?;
    let warn = |what| tx.warn(code::WARNING, format!("changing the foreign-data wrapper {what}"));
    if wrapper.handler.is_some() {
        warn("handler can change behavior of existing foreign tables");
    }
    if matches!(wrapper.validator, Some(Some(_))) {
        warn("validator can cause the options for dependent objects to become invalid");
    }
    if !wrapper.options.is_empty() {
        row.fdwoptions =
            apply_option_changes(&scope, row.fdwvalidator, address.class, row.fdwoptions, &wrapper.options)?;
    }
    let ddl = Ddl::new(scope.store(), &scope.search_path);
    ddl.delete_dependencies(address, Some(DependencyKind::Normal), None)?;
    ddl.record_dependencies(address, &needs, DependencyKind::Normal)?;
    ddl.update_by_oid(index::FOREIGN_DATA_WRAPPER_OID, row.oid, |old| *old = row)
}

fn set_wrapper_functions(
    scope: &StatementScope<'_>,
    wrapper: &ForeignDataWrapper,
    row: &mut PgForeignDataWrapper,
) -> PgResult<[ObjectAddress; 2]> {
    if let Some(name) = &wrapper.handler {
        let found = name
            .as_ref()
            .map(|name| crate::ddl::tables::trigger::trigger_function(scope, name, types::FDW_HANDLER));
        row.fdwhandler = found.transpose()?.map_or(0, |function| function.oid);
    }
    if let Some(name) = &wrapper.validator {
        row.fdwvalidator = name.as_ref().map_or(Ok(0), |name| find_validator(scope, name))?;
    }
    Ok([row.fdwhandler, row.fdwvalidator].map(|oid| ObjectAddress::new(class::PROC, oid)))
}

fn find_validator(scope: &StatementScope<'_>, name: &ObjectName) -> PgResult<Oid> {
    const VALIDATOR_ARG_TYPES: [Oid; 2] = [types::TEXT_ARRAY, types::OID];
    let found = redoubt_statement::stored_text::with_analyze_context(scope, |context| {
        redoubt_analyze::resolve_function(name, &VALIDATOR_ARG_TYPES, context)
    })?;
    let missing = || {
        PgError::new(
            code::UNDEFINED_FUNCTION,
            format!("function {}(text[], oid) does not exist", name.to_dotted_string()),
        )
    };
    Ok(found.filter(|found| found.proc.proargtypes == VALIDATOR_ARG_TYPES).ok_or_else(missing)?.proc.oid)
}

pub(super) fn create_server(
    tx: Transaction<'_>,
    server: &ForeignServer,
    kind: Option<&str>,
    wrapper: &Ident,
    if_not_exists: bool,
) -> PgResult<()> {
    let scope = StatementScope::current(tx)?;
    if !check_name_available(&scope, class::FOREIGN_SERVER, None, &server.name, if_not_exists)? {
        return Ok(());
    }
    let (ddl, owner) = (Ddl::new(scope.store(), &scope.search_path), tx.session_info.user_oid());
    let wrapper: PgForeignDataWrapper = find_row_by_name(&scope, wrapper)?;
    check_usage_or_create_privilege(&scope, owner, class::FOREIGN_DATA_WRAPPER, wrapper.oid)?;
    let row = PgForeignServer {
        oid: ddl.allocate_oid()?,
        srvname: server.name.name.clone(),
        srvowner: owner,
        srvfdw: wrapper.oid,
        srvtype: kind.map(Arc::from),
        srvversion: server.version.clone().flatten().map(Arc::from),
        srvacl: None,
        srvoptions: apply_option_changes(
            &scope,
            wrapper.fdwvalidator,
            class::FOREIGN_SERVER,
            None,
            &server.options,
        )?,
    };
    let normal = &[ObjectAddress::new(class::FOREIGN_DATA_WRAPPER, wrapper.oid)];
    ddl.create_object(&row, row.oid, &ObjectDependencies { owner, normal, ..Default::default() })
}

pub(super) fn alter_server(tx: Transaction<'_>, server: &ForeignServer) -> PgResult<()> {
    let (scope, address) = lock_owned_object(tx, ObjectType::ForeignServer, &unqualified_ref(&server.name))?;
    let mut row: PgForeignServer = scope.catalog().row_by_oid(address.object)?;
    if let Some(version) = &server.version {
        row.srvversion = version.as_deref().map(Arc::from);
    }
    if !server.options.is_empty() {
        row.srvoptions =
            apply_server_option_changes(&scope, row.oid, address.class, row.srvoptions, &server.options)?;
    }
    Ddl::new(scope.store(), &scope.search_path)
        .update_by_oid(index::FOREIGN_SERVER_OID, row.oid, |old| *old = row)
}

pub(super) fn execute_user_mapping_statement(tx: Transaction<'_>, mapping: &UserMapping) -> PgResult<()> {
    let result = change_user_mapping(&StatementScope::current(tx)?, mapping);
    skip_with_notice(tx, mapping.has_if_exists_or_not_exists && mapping.action == ListAction::Drop, result)
}

fn change_user_mapping(scope: &StatementScope<'_>, mapping: &UserMapping) -> PgResult<()> {
    let user = if matches!(mapping.user, RoleSpec::Public) {
        0
    } else {
        crate::ddl::roles::role::role_oid(scope, &mapping.user)?
    };
    let server = ObjectAddress::new(
        class::FOREIGN_SERVER,
        find_row_by_name::<PgForeignServer>(scope, &mapping.server)?.oid,
    );
    let ddl = Ddl::new(scope.store(), &scope.search_path);
    let found =
        ddl.find::<PgUserMapping>(index::USER_MAPPING_USER, &[user, server.object].map(Datum::Oid))?.pop();
    let name = scope.catalog().role_by_oid(user)?.map_or("public".into(), |role| role.rolname.clone());
    let wrong = |code, what| {
        Err(PgError::new(
            code,
            format!("user mapping for \"{name}\" {what} for server \"{}\"", mapping.server.name),
        ))
    };
    if found.is_none() && mapping.action != ListAction::Add {
        return wrong(code::UNDEFINED_OBJECT, "does not exist");
    }
    // The server's owner may map any user; a role with USAGE may map only itself.
    match crate::ddl::roles::owner::check_object_owner(scope, server, false) {
        Err(_) if user == scope.session_info().user_oid() => {
            check_usage_or_create_privilege(scope, user, server.class, server.object)?
        }
        other => other?,
    }
    let options = |before| {
        apply_server_option_changes(scope, server.object, class::USER_MAPPING, before, &mapping.options)
    };
    match (found, mapping.action) {
        (None, _) => {
            let row = PgUserMapping {
                oid: ddl.allocate_oid()?,
                umuser: user,
                umserver: server.object,
                umoptions: options(None)?,
            };
            ddl.create_object(
                &row,
                row.oid,
                &ObjectDependencies { owner: user, normal: &[server], ..Default::default() },
            )
        }
        (Some(_), ListAction::Add) => skip_with_notice(
            scope.tx,
            mapping.has_if_exists_or_not_exists,
            wrong(code::DUPLICATE_OBJECT, "already exists"),
        ),
        (Some((id, old)), ListAction::Set) => {
            ddl.update(id, &old, &PgUserMapping { umoptions: options(old.umoptions.clone())?, ..old })
        }
        (Some((_, old)), ListAction::Drop) => ddl
            .drop_objects(&[ObjectAddress::new(class::USER_MAPPING, old.oid)], DeletionBehavior::Cascade)
            .map(drop),
    }
}

pub(super) fn import_schema(tx: Transaction<'_>, import: &ImportForeignSchema) -> PgResult<()> {
    let scope = StatementScope::current(tx)?;
    let server = find_usable_server(&scope, &import.server)?;
    scope.check_may_create_in(scope.require_schema_by_name(import.into.as_str())?)?;
    if scope.catalog().is_postgres_fdw_server(server)? {
        for (name, sql) in
            crate::postgres_fdw::table_definitions(&scope, &scope.catalog().row_by_oid(server)?, import)?
        {
            create_imported_table(tx, &sql, import).map_err(|error| {
                error.in_internal_query(sql).context(format!("importing foreign table \"{name}\""))
            })?;
        }
        return Ok(());
    }
    let name = scope.catalog().foreign_data_wrapper_with_handler(server)?.fdwname;
    Err(PgError::new(
        code::FDW_NO_SCHEMAS,
        format!("foreign-data wrapper \"{name}\" does not support IMPORT FOREIGN SCHEMA"),
    ))
}

/// Creates one imported foreign table. Parts of `sql` come from the other server, so it must parse as a single CREATE
/// FOREIGN TABLE.
fn create_imported_table(tx: Transaction<'_>, sql: &str, import: &ImportForeignSchema) -> PgResult<()> {
    if let [Statement { kind: StatementKind::Utility(utility), .. }] = &redoubt_sql::parse(sql)?[..]
        && let UtilityStatement::Object(statement) = &**utility
        && let ObjectStatement::CreateForeignTable { table, options, .. } = &**statement
    {
        crate::ddl::tables::foreign_table::create_foreign_table(tx, table, &import.server, options)?;
        return tx.txn().advance_command();
    }
    Err(crate::remote::protocol_violation_error())
}

pub(crate) fn find_usable_server(scope: &StatementScope<'_>, name: &Ident) -> PgResult<Oid> {
    let oid = find_row_by_name::<PgForeignServer>(scope, name)?.oid;
    check_usage_or_create_privilege(scope, scope.session_info().user_oid(), class::FOREIGN_SERVER, oid)
        .map(|()| oid)
}

/// Applies and validates changes to the options of a server, or of an object in `catalog` that belongs to the server.
pub(super) fn apply_server_option_changes(
    scope: &StatementScope<'_>,
    server: Oid,
    catalog: Oid,
    before: Options,
    changes: &[ForeignOption],
) -> PgResult<Options> {
    apply_option_changes(
        scope,
        scope.catalog().wrapper_of_server(server)?.fdwvalidator,
        catalog,
        before,
        changes,
    )
}

fn apply_option_changes(
    scope: &StatementScope<'_>,
    validator: Oid,
    catalog: Oid,
    before: Options,
    changes: &[ForeignOption],
) -> PgResult<Options> {
    let mut options = before.unwrap_or_default();
    for ForeignOption { action, name: Ident { name, .. }, value } in changes {
        if name.contains('=') {
            let message = format!("invalid option name \"{name}\": must not contain \"=\"");
            return Err(PgError::new(code::INVALID_PARAMETER_VALUE, message));
        }
        let wrong = |code, what| Err(PgError::new(code, format!("option \"{name}\" {what}")));
        match (action, options.iter().position(|option| option.split('=').next() == Some(name))) {
            (ListAction::Add, None) => options.push(format!("{name}={value}").into()),
            (ListAction::Add, Some(_)) => return wrong(code::DUPLICATE_OBJECT, "provided more than once"),
            (_, None) => return wrong(code::UNDEFINED_OBJECT, "not found"),
            (ListAction::Set, Some(at)) => options[at] = format!("{name}={value}").into(),
            (ListAction::Drop, Some(at)) => drop(options.remove(at)),
        }
    }
    if validator != 0 {
        let list: Vec<_> =
            options.iter().map(|option| redoubt_functions::quote_literal(option).to_string()).collect();
        let arguments = format!("ARRAY[{}]::text[], {catalog}::oid", list.join(","));
        crate::ddl::tables::row_check::call_function(scope.tx, validator, &arguments)?;
    }
    Ok((!options.is_empty()).then_some(options))
}
