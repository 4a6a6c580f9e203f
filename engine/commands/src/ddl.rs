//! DDL statements, interpreted and executed with the catalog crate's primitives. There is one folder for each kind of
//! object.

pub(crate) mod columns;
pub(crate) mod constraints;
pub(crate) mod data_types;
pub(crate) mod databases;
pub mod event_trigger;
mod extension;
pub(crate) mod foreign;
pub mod index_builds;
pub(crate) mod indexes;
pub(crate) mod objects;
pub(crate) mod online;
pub(crate) mod partitions;
mod publication;
pub(crate) mod roles;
pub(crate) mod routines;
pub(crate) mod sequences;
pub mod subscription;
pub(crate) mod tables;
mod text_search;
pub mod upgrades;
pub(crate) mod views;

pub use data_types::cast::{create_cast, drop_cast};
pub use data_types::domain::{alter_domain, create_domain};
pub use data_types::type_definition::{
    alter_enum, alter_type_owner, create_type, execute_type_or_domain_rename, move_type,
};
pub use databases::database::{OtherSessions, database_lock_tag};
pub use databases::database::{
    alter_database, alter_database_owner, create_database, drop_database, move_database, rename_database,
};
pub use databases::database_settings::{UNFINISHED_IMPORT_SETTING, alter_database_set, alter_role_set};
pub use databases::schema::create_schema;
pub use extension::{
    ControlParameters, ExtensionPackage, RunUtilityFn, VersionGraph, alter_extension, create_extension,
    mark_configuration_table,
};
pub use indexes::access_method::check_default_table_method;
pub use indexes::concurrent_index::{
    create_index_concurrently, drop_index_concurrently, reindex_concurrently,
};
pub use indexes::create_index::create_index;
pub use indexes::hypopg;
pub use indexes::operator_class::execute_collation_or_opclass_ddl;
pub use indexes::reindex::{ReindexOptions, reindex};
pub use objects::comment::comment_on;
pub use objects::drop::drop_objects;
pub use objects::move_object::{alter_owner, set_schema};
pub use objects::named_object::execute_object_statement;
pub use objects::object_address::object_address;
pub use objects::rename::rename;
pub use online::alter::alter_table_concurrently;
pub use partitions::concurrent_detach::detach_concurrently;
pub use partitions::partition_key::replace_mutable_key_expression;
pub use roles::default_privileges::alter_default_privileges;
pub use roles::grant::grant;
pub use roles::membership::{alter_group, grant_role, security_label};
pub use roles::owned::{drop_owned, reassign_owned};
pub use roles::rds_roles::create_missing_rds_roles;
pub use roles::role::{alter_role, create_role, drop_roles};
pub use routines::aggregate::create_aggregate;
pub use routines::alter_function::{alter_function, alter_function_owner, move_function, rename_function};
pub use routines::create_function::create_function;
pub use routines::library::load_library;
pub use routines::operator::{alter_operator, create_operator};
pub use sequences::sequence::{alter_sequence, create_sequence};
pub use tables::alter_table::alter_table;
pub use tables::create_table::create_table;
pub use tables::create_table_as::{ExplainCapture, create_table_as, skip_if_exists};
pub use tables::policy::{alter_policy, create_policy};
pub use tables::temporary::{clean_temporary_schemas, discard_temporary, run_on_commit_actions};
pub use tables::trigger::create_trigger;
pub use tables::truncate::truncate;
pub use text_search::execute_text_search_ddl;
pub use upgrades::bind_texts::bind_sql_definitions;
pub use upgrades::major_upgrade::upgrade_database;
pub use views::materialized_view::refresh_materialized_view;
pub use views::view::create_view;

use redoubt_catalog::RelPersistence;
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::Oid;
use redoubt_sql::tree::{ObjectName, Persistence};
use redoubt_statement::scope::{PG_TEMP, StatementScope};
use redoubt_version::Behavior;

/// The schema and name under which a new object will be created.
pub(crate) struct CreationTarget {
    pub namespace: Oid,
    pub name: String,
    /// The `pg_class.relpersistence` of the relation to be created: `p`, `u` or `t`.
    pub persistence: RelPersistence,
}

/// Resolves the schema and persistence of a new relation. A relation created in a temporary schema is temporary.
///
/// # Errors
/// `3F000` if the schema does not exist, `42501` if permission is denied, `42P16` if the schema and persistence are
/// incompatible.
pub(crate) fn creation_target(
    scope: &StatementScope<'_>,
    name: &ObjectName,
    persistence: Persistence,
) -> PgResult<CreationTarget> {
    let wrong = |message: &str| PgError::new(code::INVALID_TABLE_DEFINITION, message);
    scope.catalog().check_database_qualifier(name.parts.iter().map(|part| part.as_str()), false)?;
    let temporary = persistence == Persistence::Temporary;
    let schema = match name.schema() {
        None if temporary => None,
        None => scope.creation_namespace()?,
        Some(schema) if schema.as_str() == PG_TEMP => None,
        Some(schema) => {
            Some(scope.require_schema_by_name(schema.as_str()).map_err(|error| error.at(Some(name.pos())))?)
        }
    };
    let named = |persistence| {
        move |namespace| CreationTarget { namespace, name: name.last_part().name.to_string(), persistence }
    };
    let Some(namespace) = schema.filter(|oid| scope.session_temp_schema() != Some(*oid)) else {
        if persistence == Persistence::Unlogged {
            return Err(wrong("only temporary relations may be created in temporary schemas"));
        }
        return scope.tx.get_or_create_temp_schema(scope).map(named(RelPersistence::Temporary));
    };
    if scope.is_temporary_schema(namespace)? {
        return Err(wrong("cannot create relations in temporary schemas of other sessions"));
    }
    if temporary {
        return Err(wrong("cannot create temporary relation in non-temporary schema"));
    }
    const PG_CATALOG: Oid = 11;
    if namespace == PG_CATALOG && scope.tx.catalog.extension_script().lock().is_none() {
        let message = format!("permission denied to create \"pg_catalog.{}\"", name.last_part().name);
        return Err(PgError::new(code::INSUFFICIENT_PRIVILEGE, message)
            .detail("System catalog modifications are currently disallowed."));
    }
    scope.check_may_create_in(namespace)?;
    let stored = if persistence == Persistence::Unlogged {
        RelPersistence::Unlogged
    } else {
        RelPersistence::Permanent
    };
    Ok(named(stored)(namespace))
}

/// Whether a type is a domain.
pub(crate) fn is_domain(scope: &StatementScope<'_>, type_oid: Oid) -> PgResult<bool> {
    Ok(scope.catalog().require_type_info(type_oid)?.typtype == 'd')
}

/// Removes an error's position in the statement text, unless [`Behavior::DefinitionErrorPositions`] is on.
fn strip_position_unless_enabled(error: PgError) -> PgError {
    if Behavior::DefinitionErrorPositions.is_enabled() {
        error
    } else {
        redoubt_analyze::without_position(error)
    }
}

/// Resolves the schema and persistence of a new relation like [`creation_target`], but with the error messages for a
/// relation.
pub(crate) fn relation_creation_target(
    scope: &StatementScope<'_>,
    name: &ObjectName,
    persistence: Persistence,
) -> PgResult<CreationTarget> {
    scope.check_database_qualifier(name)?;
    creation_target(scope, name, persistence)
}
