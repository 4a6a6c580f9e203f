//! Statements that define objects: what their texts mean, carried out by the catalogs' primitives. A file for
//! each kind of object.

mod access_method;
mod acl_update;
mod add_constraint;
mod aggregate;
mod alter_actions;
mod alter_column;
mod alter_constraint;
mod alter_function;
mod alter_settings;
mod alter_table;
mod alter_type;
mod attach_partition;
mod base_type;
mod bind_texts;
mod cast;
mod check_constraint;
mod collation;
mod column_storage;
mod comment;
mod concurrent_detach;
mod concurrent_index;
mod create_function;
mod create_index;
mod create_table;
mod create_table_as;
mod database;
mod database_options;
mod database_settings;
mod default_privileges;
mod definition;
mod domain;
mod domain_rows;
mod drop;
pub mod event_trigger;
mod exclusion_constraint;
mod extension;
mod find_object;
pub(crate) mod foreign;
mod foreign_key;
mod foreign_table;
mod function_options;
mod function_parameters;
mod generated;
mod grant;
mod handler;
mod identity;
pub(crate) mod index_build;
mod index_columns;
mod index_gaps;
pub(crate) mod index_nearest;
pub(crate) mod index_pair;
mod index_postings;
mod index_states;
mod inheritance;
mod inherited_columns;
mod inherited_constraints;
mod kept_values;
mod key_constraint;
mod library;
mod like;
pub(crate) mod lookup;
mod major_upgrade;
mod materialized_view;
mod membership;
mod merge_parents;
mod move_object;
mod named_object;
mod new_column;
mod not_null;
mod object_address;
pub mod older_formats;
mod operator;
mod operator_class;
mod owned;
mod owner;
mod partition;
mod partition_bound;
mod partition_foreign_key;
mod partition_index;
mod partition_key;
mod partition_trigger;
mod policy;
mod privilege_names;
mod publication;
mod range_type;
mod recreate;
mod referenced_partition;
mod reindex;
mod rename;
mod replica_identity;
mod reshape;
pub(crate) mod rewrite;
mod role;
mod role_authority;
mod role_grants;
pub(crate) mod row_check;
mod row_type;
mod rule;
mod schema;
mod sequence;
mod sequence_options;
mod serial;
pub(crate) mod statistics;
mod storage_options;
pub mod subscription;
pub mod summarize;
mod tablespace;
mod temporal_key;
mod temporary;
mod text_search;
mod toast;
mod trigger;
pub(crate) mod truncate;
mod type_definition;
mod typed_table;
mod view;

pub use access_method::check_default_table_method;
pub use aggregate::create_aggregate;
pub use alter_function::{alter_function, alter_function_owner, move_function, rename_function};
pub use alter_table::alter_table;
pub use bind_texts::bind_texts;
pub use cast::{create_cast, drop_cast};
pub use comment::comment_on;
pub use concurrent_detach::detach_concurrently;
pub use concurrent_index::{create_index_concurrently, drop_index_concurrently, reindex_concurrently};
pub use create_function::create_function;
pub use create_index::create_index;
pub use create_table::create_table;
pub use create_table_as::{Explained, create_table_as, relation_is_there};
pub use database::{OtherSessions, database_lock};
pub use database::{alter_database, alter_database_owner, create_database, drop_database, rename_database};
pub use database_settings::{alter_database_set, alter_role_set};
pub use default_privileges::alter_default_privileges;
pub use domain::{alter_domain, create_domain};
pub use drop::drop_objects;
pub use extension::{
    Control, Package, RunUtility, Versions, alter_extension, create_extension, mark_configuration_table,
};
pub use grant::grant;
pub use library::{load_library, no_label_provider};
pub use major_upgrade::upgrade_database;
pub use materialized_view::refresh_materialized_view;
pub use membership::{alter_group, grant_role};
pub use move_object::{alter_owner, set_schema};
pub use named_object::object_statement;
pub use object_address::object_address;
pub use operator::{alter_operator, create_operator};
pub use operator_class::define_ordering;
pub use owned::{drop_owned, reassign_owned};
pub use policy::{alter_policy, create_policy};
pub use reindex::{ReindexOptions, reindex};
pub use rename::rename;
pub use role::{alter_role, create_role, drop_roles};
pub use schema::create_schema;
pub use sequence::{alter_sequence, create_sequence};
pub use temporary::{act_on_commit, discard_temporary, sweep_schemas};
pub use text_search::text_search;
pub use trigger::create_trigger;
pub use truncate::truncate;
pub use type_definition::{alter_enum, alter_type_owner, create_type, move_type, rename_in_type};
pub use view::create_view;

use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::Oid;
use redoubt_sql::tree::{ObjectName, Persistence};
use redoubt_statement::scope::{PG_TEMP, StatementScope};
use redoubt_version::Behavior;

/// The schema of an object to be made.
pub(crate) struct Place {
    pub namespace: Oid,
    pub name: String,
    /// `pg_class.relpersistence` of a relation that is made there: `p`, `u` or `t`.
    pub persistence: char,
}

/// Where a new relation goes, and how long it lives: what is made in a temporary schema is temporary.
///
/// # Errors
/// `3F000` when there is no such schema; `42501`; `42P16` when schema and persistence do not go together.
pub(crate) fn place_for(
    scope: &StatementScope<'_>,
    name: &ObjectName,
    persistence: Persistence,
) -> PgResult<Place> {
    let wrong = |message: &str| PgError::new(code::INVALID_TABLE_DEFINITION, message);
    let temporary = persistence == Persistence::Temporary;
    let schema = match name.schema() {
        None if temporary => None,
        None => scope.creation_namespace()?,
        Some(schema) if schema.as_str() == PG_TEMP => None,
        Some(schema) => {
            Some(scope.schema_named(schema.as_str()).map_err(|error| error.at(Some(name.pos())))?)
        }
    };
    let named =
        |persistence| move |namespace| Place { namespace, name: name.last().name.to_string(), persistence };
    let Some(namespace) = schema.filter(|oid| scope.own_temporary_schema() != Some(*oid)) else {
        if persistence == Persistence::Unlogged {
            return Err(wrong("only temporary relations may be created in temporary schemas"));
        }
        return scope.tx.temporary_schema(scope).map(named('t'));
    };
    if scope.is_temporary_schema(namespace)? {
        return Err(wrong("cannot create relations in temporary schemas of other sessions"));
    }
    if temporary {
        return Err(wrong("cannot create temporary relation in non-temporary schema"));
    }
    const PG_CATALOG: Oid = 11;
    if namespace == PG_CATALOG && scope.tx.catalog.extension_script().lock().is_none() {
        let message = format!("permission denied to create \"pg_catalog.{}\"", name.last().name);
        return Err(PgError::new(code::INSUFFICIENT_PRIVILEGE, message)
            .detail("System catalog modifications are currently disallowed."));
    }
    scope.check_may_create_in(namespace)?;
    let letter = if persistence == Persistence::Unlogged { 'u' } else { 'p' };
    Ok(named(letter)(namespace))
}

/// Whether a type is a domain.
pub(crate) fn is_domain(scope: &StatementScope<'_>, type_oid: Oid) -> PgResult<bool> {
    Ok(scope.catalog().type_info_must(type_oid)?.typtype == 'd')
}

/// An error whose position shows only with [`Behavior::DefinitionErrorPositions`].
fn revised_position(error: PgError) -> PgError {
    if Behavior::DefinitionErrorPositions.is_on() { error } else { redoubt_analyze::without_position(error) }
}
