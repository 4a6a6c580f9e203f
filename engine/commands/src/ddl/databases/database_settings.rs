//! SET and RESET in ALTER DATABASE and ALTER ROLE, which store default settings for new sessions (PostgreSQL's
//! `pg_db_role_setting.c`).

use super::database::{check_database_owner, lock_database, undefined_database_error};
use crate::ddl::roles::role::{may_create_roles, permission_denied_error, role_oid};
use crate::options::setting_text;
use redoubt_catalog::RdsRole;
use redoubt_catalog::ddl::Ddl;
use redoubt_catalog::index_oids as index;
use redoubt_catalog::rows::PgDbRoleSetting;
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{Datum, Oid};
use redoubt_sql::tree::{Ident, RoleSpec, SetAction, SetStatement};
use redoubt_statement::scope::StatementScope;
use redoubt_statement::settings::{Parameter, SettingSource};
use redoubt_statement::transaction::Transaction;
use redoubt_txn::LockMode;
use std::sync::Arc;

/// The name of the setting that marks a role as created by `redoubt import`. The import may recreate such a role with
/// all the privileges that the role of the same name has on the source server. For that reason only a superuser may set
/// it.
pub const UNFINISHED_IMPORT_SETTING: &str = "redoubt_import.unfinished";

/// Implements `ALTER DATABASE ... SET` and `RESET`.
pub fn alter_database_set(tx: Transaction<'_>, name: &Ident, setting: &SetStatement) -> PgResult<()> {
    tx.ensure_transaction()?;
    // The lock prevents a concurrent DROP DATABASE.
    let row = lock_database(tx, name.as_str(), LockMode::AccessShare)?;
    let row = row.ok_or_else(|| undefined_database_error(name.as_str()))?;
    let scope = StatementScope::current(tx)?;
    check_database_owner(&scope, &row)?;
    store_setting(&scope, row.oid, 0, setting)
}

/// Implements `ALTER ROLE ... SET` and `RESET`.
pub fn alter_role_set(
    tx: Transaction<'_>,
    role: Option<&RoleSpec>,
    database: Option<&Ident>,
    setting: &SetStatement,
) -> PgResult<()> {
    tx.ensure_transaction()?;
    let role = {
        let scope = StatementScope::current(tx)?;
        let oid = role.map(|role| role_oid(&scope, role)).transpose()?;
        if let Some(oid) = oid {
            check_may_set_for_role(&scope, oid)?;
        }
        oid
    };
    let database = match database {
        None => None,
        Some(name) => {
            let row = lock_database(tx, name.as_str(), LockMode::AccessShare)?;
            Some(row.ok_or_else(|| undefined_database_error(name.as_str()))?)
        }
    };
    let scope = StatementScope::current(tx)?;
    if role.is_none() {
        match &database {
            Some(row) => check_database_owner(&scope, row)?,
            None if !tx.session_info.is_superuser() => {
                return Err(permission_denied_error("must be superuser to alter settings globally".into()));
            }
            None => {}
        }
    }
    store_setting(&scope, database.map_or(0, |row| row.oid), role.unwrap_or(0), setting)
}

fn check_may_set_for_role(scope: &StatementScope<'_>, role: Oid) -> PgResult<()> {
    let row = scope.tx.role_row(scope, role)?;
    if role != scope.session_info().user_oid() || scope.catalog().has_rds_role_marker(role)? {
        crate::ddl::roles::role_authority::check_may_manage(scope, &row, "alter")?;
    }
    if row.rolsuper {
        return match scope.session_info().is_superuser() {
            true => Ok(()),
            false => Err(permission_denied_error("must be superuser to alter superusers".into())),
        };
    }
    if !may_create_roles(scope)? && role != scope.session_info().user_oid() {
        return Err(permission_denied_error("permission denied".into()));
    }
    Ok(())
}

/// Updates the stored `name=value` list for a database and a role. An OID of 0 means all databases or all roles.
fn store_setting(
    scope: &StatementScope<'_>,
    database: Oid,
    role: Oid,
    setting: &SetStatement,
) -> PgResult<()> {
    let key = [Datum::Oid(database), Datum::Oid(role)];
    let rows: Vec<PgDbRoleSetting> = scope.catalog().probe(index::DB_ROLE_SETTING, &key)?;
    let kept = rows.into_iter().find_map(|row| row.setconfig).unwrap_or_default();
    if kept.is_empty() && matches!(setting.action, SetAction::Default { .. } | SetAction::Reset { .. }) {
        // As in PostgreSQL, the parameter's name is not validated in this case.
        return Ok(());
    }
    let kept = apply_to_settings_list(scope.tx, kept, setting)?;
    if database == 0 && !RdsRole::has_marker_setting(&kept) {
        crate::ddl::roles::rds_roles::check_may_remove_rds_role(scope, role)?;
    }
    Ddl::new(scope.store(), &scope.search_path).store_db_role_settings(database, role, &kept)
}

/// Applies a SET or RESET to a `name=value` list, as stored in `pg_db_role_setting` and `pg_proc.proconfig`, and
/// returns the new list.
pub(crate) fn apply_to_settings_list(
    tx: Transaction<'_>,
    mut list: Vec<Arc<str>>,
    setting: &SetStatement,
) -> PgResult<Vec<Arc<str>>> {
    let (name, value) = match &setting.action {
        SetAction::Value { name, values } => (name, Some(setting_text(tx, name, values)?)),
        SetAction::FromCurrent { name } => (name, Some(tx.settings.show(name)?)),
        SetAction::Default { name } | SetAction::Reset { name } => (name, None),
        SetAction::ResetAll => {
            // Keep the settings that the current role may not set, because it may not reset them either.
            let stays = |assignment: &Arc<str>| {
                let name = assignment.split_once('=').map_or(&**assignment, |(name, _)| name);
                tx.is_superuser_for_parameter(name)
                    .and_then(|may| tx.settings.check_may_set(name, may))
                    .is_err()
            };
            list.retain(stays);
            return Ok(list);
        }
        SetAction::Transaction(_) => {
            return Err(PgError::unsupported("SET TRANSACTION for later sessions"));
        }
        SetAction::SessionCharacteristics(_) => {
            return Err(PgError::unsupported("SET SESSION CHARACTERISTICS for later sessions"));
        }
        SetAction::TransactionSnapshot(_) => {
            let message = "SET TRANSACTION SNAPSHOT cannot be kept";
            return Err(PgError::new(code::SYNTAX_ERROR, message));
        }
    };
    if name.contains('=') {
        // The text before the `=` would be read back as the parameter's name, and the role may not be allowed to set
        // that parameter.
        return Err(PgError::new(
            code::INVALID_NAME,
            format!("invalid configuration parameter name \"{name}\""),
        ));
    }
    tx.settings.check_may_set(name, tx.is_superuser_for_parameter(name)?)?;
    let known = Parameter::by_name(name);
    if let Some(value) = &value {
        known.map_or_else(
            || tx.check_custom_setting_name(name),
            |parameter| tx.check_setting_to_store(parameter, value),
        )?;
        tx.settings.borrow().clone().set_base_value(name, value, SettingSource::Database)?;
        crate::unknown_settings::unknown_setting_warning(name)
            .into_iter()
            .for_each(|warning| tx.notice(warning));
    }
    let name = known.map_or(name.as_str(), |parameter| parameter.definition().name);
    if value.is_some()
        && name.eq_ignore_ascii_case(UNFINISHED_IMPORT_SETTING)
        && !tx.session_info.is_superuser()
    {
        return Err(permission_denied_error(format!("permission denied to set parameter \"{name}\"")));
    }
    let is_it = |assignment: &Arc<str>| {
        // The parameter may be stored under the name that it had before an upgrade.
        assignment.split_once('=').is_some_and(|(stored, _)| {
            stored.eq_ignore_ascii_case(name) || known.is_some() && Parameter::by_name(stored) == known
        })
    };
    let at = list.iter().position(is_it);
    match (at, value) {
        (Some(at), Some(value)) => list[at] = format!("{name}={value}").into(),
        (None, Some(value)) => list.push(format!("{name}={value}").into()),
        (Some(at), None) => drop(list.remove(at)),
        (None, None) => {}
    }
    Ok(list)
}
