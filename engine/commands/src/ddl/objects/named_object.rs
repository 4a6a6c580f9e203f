//! Code shared by event triggers, publications, foreign data wrappers, servers, statistics objects, tablespaces and
//! large objects: statement dispatch, lookup by name, and ownership.

use super::comment::resolve_object_by_name;
use super::move_object::check_can_set_role;
use crate::ddl::data_types::transform;
use crate::ddl::databases::tablespace;
use crate::ddl::roles::role::role_oid;
use crate::ddl::tables::statistics;
use crate::ddl::text_search::lock_owned_object;
use crate::ddl::views::rule;
use crate::ddl::{event_trigger, foreign, publication};
use redoubt_catalog::acl::{AclObjectKind, Privileges};
use redoubt_catalog::ddl::{Ddl, ObjectAddress, class};
use redoubt_catalog::rows::{PgConversion, PgTsParser, PgTsTemplate};
use redoubt_catalog::rows::{PgForeignServer, PgPublication, PgRewrite, PgStatisticExt};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{Oid, types};
use redoubt_sql::tree::{Ident, ObjectName, ObjectRef, ObjectStatement, ObjectType, RoleSpec};
use redoubt_statement::scope::StatementScope;
use redoubt_statement::transaction::Transaction;

/// Executes a DDL statement for a rule, an event trigger, a publication, a foreign data wrapper or one of the other
/// object types that share this module's code.
pub fn execute_object_statement(tx: Transaction<'_>, statement: &ObjectStatement) -> PgResult<()> {
    use ObjectStatement as S;
    tx.ensure_transaction()?;
    match statement {
        S::CreateRule(create) => rule::create_rule(tx, create),
        S::CreateEventTrigger { name, event, filters, function } => {
            event_trigger::create_event_trigger(tx, name, event, filters, function)
        }
        S::AlterEventTrigger { name, state } => event_trigger::set_enabled_state(tx, name, *state),
        S::CreatePublication { name, all_tables, members, options } => {
            publication::create_publication(tx, name, *all_tables, members, options)
        }
        S::AlterPublicationOptions { name, options } => publication::set_options(tx, name, options),
        S::AlterPublication { name, action, members } => {
            publication::alter_publication_members(tx, name, *action, members)
        }
        S::CreateWrapper(wrapper) => foreign::create_wrapper(tx, wrapper).map(drop),
        S::AlterWrapper(wrapper) => foreign::alter_wrapper(tx, wrapper),
        S::CreateServer { if_not_exists, kind, wrapper, server } => {
            foreign::create_server(tx, server, kind.as_deref(), wrapper, *if_not_exists)
        }
        S::AlterServer(server) => foreign::alter_server(tx, server),
        S::UserMapping(mapping) => foreign::execute_user_mapping_statement(tx, mapping),
        S::CreateForeignTable { table, server, options } => {
            crate::ddl::tables::foreign_table::create_foreign_table(tx, table, server, options)
        }
        S::ImportForeignSchema(import) => foreign::import_schema(tx, import),
        S::Subscription { name, action, options } => {
            crate::ddl::subscription::execute_statement(tx, name, action, options)
        }
        S::CreateAccessMethod { name, for_tables, handler } => {
            crate::ddl::indexes::access_method::create_access_method(tx, name, *for_tables, handler)
        }
        S::CreateConversion { name, default, source_and_target_encodings: encodings, function } => {
            crate::ddl::routines::handler::create_conversion(tx, name, *default, encodings, function)
        }
        S::CreateLanguage { name, or_replace, trusted, functions } => {
            crate::ddl::routines::handler::create_language(tx, name, *or_replace, *trusted, functions)
        }
        S::AlterBaseType { name, options } => {
            crate::ddl::data_types::base_type::alter_base_type(tx, name, options)
        }
        S::CreateStatistics(create) => statistics::create_statistics(tx, create).map(drop),
        S::AlterStatistics { name, if_exists, target } => {
            statistics::set_statistics_target(tx, name, *if_exists, *target)
        }
        S::CreateTablespace { name, owner, location, options } => {
            tablespace::create_tablespace(tx, name, owner.as_ref(), location, options)
        }
        S::AlterTablespace { name, options, reset } => tablespace::set_options(tx, name, options, *reset),
        S::DropTablespace { name, if_exists } => tablespace::drop_tablespace(tx, name, *if_exists),
        S::CreateTransform { name, or_replace, functions } => {
            transform::create_transform(tx, name, *or_replace, functions)
        }
        S::DropTransform { name, if_exists, behavior } => {
            transform::drop_transform(tx, name, *if_exists, *behavior)
        }
        S::MoveAllInTablespace { object, from, owners, to, nowait } => {
            tablespace::move_all_relations(tx, *object, [from, to], owners, *nowait)
        }
    }
}

const CATALOG_BY_OBJECT_TYPE: &[(ObjectType, Oid)] = &[
    (ObjectType::AccessMethod, class::ACCESS_METHOD),
    (ObjectType::Conversion, class::CONVERSION),
    (ObjectType::EventTrigger, class::EVENT_TRIGGER),
    (ObjectType::ForeignDataWrapper, class::FOREIGN_DATA_WRAPPER),
    (ObjectType::ForeignServer, class::FOREIGN_SERVER),
    (ObjectType::Language, class::LANGUAGE),
    (ObjectType::LargeObject, class::LARGE_OBJECT),
    (ObjectType::Publication, class::PUBLICATION),
    (ObjectType::Statistics, class::STATISTIC_EXT),
    (ObjectType::Subscription, class::SUBSCRIPTION),
    (ObjectType::Tablespace, class::TABLESPACE),
    (ObjectType::TextSearchParser, class::TS_PARSER),
    (ObjectType::TextSearchTemplate, class::TS_TEMPLATE),
];

pub(crate) fn catalog_for_object_type(object: ObjectType) -> Option<Oid> {
    CATALOG_BY_OBJECT_TYPE.iter().find(|(kind, _)| *kind == object).map(|(_, class)| *class)
}

pub(crate) fn find_named_object(
    scope: &StatementScope<'_>,
    object: ObjectType,
    name: &ObjectName,
) -> PgResult<ObjectAddress> {
    match catalog_for_object_type(object) {
        None => Err(PgError::unsupported(format!("{} as the object of a statement", object.tag_name()))),
        Some(class::LARGE_OBJECT) => find_large_object(scope, name.last_part().as_str()),
        Some(class) => resolve_object_by_name(scope, class, name),
    }
}

pub(crate) fn find_large_object(scope: &StatementScope<'_>, number: &str) -> PgResult<ObjectAddress> {
    let oid = redoubt_functions::io::input(types::OID, -1, number, &scope.env())?.as_oid()?;
    Ok(ObjectAddress::new(class::LARGE_OBJECT, scope.catalog().large_object(oid)?.oid))
}

pub(crate) fn unqualified_ref(name: &Ident) -> ObjectRef {
    ObjectRef::from_name(ObjectName { parts: vec![name.clone()] })
}

/// Finds the catalog row of an object that is not in a schema, by name.
pub(crate) fn find_row_by_name<R: redoubt_catalog::rows::CatalogRow>(
    scope: &StatementScope<'_>,
    name: &Ident,
) -> PgResult<R> {
    scope
        .catalog()
        .row_by_oid(resolve_object_by_name(scope, R::CATALOG.oid, &unqualified_ref(name).name)?.object)
}

/// Whether the name is available for a new object. If it is taken, this fails or, with `may_skip`, sends a notice and
/// returns false.
pub(crate) fn check_name_available(
    scope: &StatementScope<'_>,
    class: Oid,
    schema: Option<Oid>,
    name: &Ident,
    may_skip: bool,
) -> PgResult<bool> {
    let (Some(found), word) = scope.catalog().find_object_by_name(class, schema, &[], name.as_str())? else {
        return Ok(true);
    };
    if may_skip {
        crate::ddl::extension::check_if_not_exists_may_skip(scope, class, found)?;
    }
    let error = PgError::new(code::DUPLICATE_OBJECT, format!("{word} \"{}\" already exists", name.name));
    skip_with_notice(scope.tx, may_skip, Err(error)).map(|()| false)
}

/// Implements IF EXISTS and IF NOT EXISTS: with `may_skip`, turns an undefined-object or duplicate-object error into a
/// notice.
pub(crate) fn skip_with_notice(tx: Transaction<'_>, may_skip: bool, result: PgResult<()>) -> PgResult<()> {
    match result {
        Err(error)
            if may_skip && [code::UNDEFINED_OBJECT, code::DUPLICATE_OBJECT].contains(&error.code()) =>
        {
            let state = if error.code() == code::DUPLICATE_OBJECT {
                error.code()
            } else {
                code::SUCCESSFUL_COMPLETION
            };
            tx.send_notice(state, format!("{}, skipping", error.message()));
            Ok(())
        }
        other => other,
    }
}

/// Checks that the current role is a superuser. `what` is the object type with its article, such as "an event trigger".
pub(crate) fn check_superuser(tx: Transaction<'_>, verb: &str, what: &str, name: &Ident) -> PgResult<()> {
    if tx.session_info.is_superuser() {
        return Ok(());
    }
    let word = what.split_once(' ').map_or(what, |(_, word)| word);
    let message = format!("permission denied to {verb} {word} \"{}\"", name.name);
    Err(PgError::new(code::INSUFFICIENT_PRIVILEGE, message)
        .hint(format!("Must be superuser to {verb} {what}.")))
}

/// Checks that the current role is a superuser or has the privileges of `rds_superuser`. `what` is the object type with
/// its article.
pub(crate) fn check_administrator(tx: Transaction<'_>, verb: &str, what: &str, name: &Ident) -> PgResult<()> {
    if tx.is_rds_administrator()? { Ok(()) } else { check_superuser(tx, verb, what, name) }
}

/// Returns the owner, schema and description of a rule, an event trigger, a publication or one of the other object
/// types that share this module's code.
pub(crate) fn object_owner_info(
    scope: &StatementScope<'_>,
    address: ObjectAddress,
) -> PgResult<Option<(Oid, Oid, String)>> {
    let catalog = scope.catalog();
    if address.class == class::REWRITE {
        let table = scope.relation(catalog.row_by_oid::<PgRewrite>(address.object)?.ev_class)?;
        return Ok(Some((table.owner, 0, format!("relation {}", table.name))));
    }
    if CATALOG_BY_OBJECT_TYPE.iter().all(|(_, class)| *class != address.class) {
        return Ok(None);
    }
    // Only superusers may change objects that have no owner.
    let nobody =
        matches!(address.class, class::ACCESS_METHOD | class::TS_PARSER | class::TS_TEMPLATE).then_some(0);
    let Some(owner) = catalog.object_owner(address)?.or(nobody) else { return Ok(None) };
    let words = catalog.describe_object(address, &scope.search_path)?;
    Ok(Some(match address.class {
        class::STATISTIC_EXT => {
            (owner, catalog.row_by_oid::<PgStatisticExt>(address.object)?.stxnamespace, words)
        }
        class::CONVERSION => (owner, catalog.row_by_oid::<PgConversion>(address.object)?.connamespace, words),
        class::TS_PARSER => (owner, catalog.row_by_oid::<PgTsParser>(address.object)?.prsnamespace, words),
        class::TS_TEMPLATE => {
            (owner, catalog.row_by_oid::<PgTsTemplate>(address.object)?.tmplnamespace, words)
        }
        class::FOREIGN_SERVER => (owner, 0, format!("foreign {words}")),
        _ => (owner, 0, words),
    }))
}

/// Checks that a role has USAGE on a foreign data wrapper or server, or CREATE on a tablespace.
pub(crate) fn check_usage_or_create_privilege(
    scope: &StatementScope<'_>,
    role: Oid,
    class: Oid,
    oid: Oid,
) -> PgResult<()> {
    let (catalog, address) = (scope.catalog(), ObjectAddress::new(class, oid));
    let (Some((owner, _, words)), Some(kind)) = (object_owner_info(scope, address)?, acl_kind(class)) else {
        return Err(PgError::internal(format!("cache lookup failed for object {oid}")));
    };
    if catalog.is_superuser(role)?
        || catalog
            .privileges_on_object(role, kind, owner, catalog.object_acl(address)?.as_ref())?
            .contains(kind.all_privileges())
    {
        return Ok(());
    }
    Err(PgError::new(code::INSUFFICIENT_PRIVILEGE, format!("permission denied for {words}")))
}

pub(crate) fn acl_kind(class: Oid) -> Option<AclObjectKind> {
    match class {
        class::FOREIGN_DATA_WRAPPER => Some(AclObjectKind::ForeignDataWrapper),
        class::FOREIGN_SERVER => Some(AclObjectKind::ForeignServer),
        class::LARGE_OBJECT => Some(AclObjectKind::LargeObject),
        class::TABLESPACE => Some(AclObjectKind::Tablespace),
        _ => None,
    }
}

pub(crate) fn set_owner(
    tx: Transaction<'_>,
    object: ObjectType,
    target: &ObjectRef,
    owner: &RoleSpec,
) -> PgResult<()> {
    if object == ObjectType::ForeignDataWrapper {
        check_superuser(tx, "change owner of", "a foreign-data wrapper", target.name.last_part())?;
    }
    let (scope, address) = lock_owned_object(tx, object, target)?;
    let new = role_oid(&scope, owner)?;
    let Some((_, schema, _)) = object_owner_info(&scope, address)?.filter(|(old, ..)| *old != new) else {
        return Ok(());
    };
    check_can_set_role(&scope, new)?;
    crate::ddl::data_types::type_definition::check_owner_may_create(&scope, new, schema)?;
    transfer_ownership(&scope, address, new)
}

/// Changes an object's owner, after checking that the new owner would be allowed to create it.
pub(crate) fn transfer_ownership(
    scope: &StatementScope<'_>,
    address: ObjectAddress,
    owner: Oid,
) -> PgResult<()> {
    let catalog = scope.catalog();
    let reserved = match address.class {
        class::SUBSCRIPTION if redoubt_version::Behavior::UnprivilegedSubscriptions.is_enabled() => {
            crate::ddl::subscription::check_may_set_expression(scope, address.object).map(|()| None)?
        }
        class::SUBSCRIPTION => Some("a subscription"),
        class::EVENT_TRIGGER => Some("an event trigger"),
        class::FOREIGN_DATA_WRAPPER => Some("a foreign-data wrapper"),
        _ if scope.session_info().is_superuser() => None,
        class::FOREIGN_SERVER => {
            let wrapper = catalog.row_by_oid::<PgForeignServer>(address.object)?.srvfdw;
            check_usage_or_create_privilege(scope, owner, class::FOREIGN_DATA_WRAPPER, wrapper)
                .map(|()| None)?
        }
        class::PUBLICATION => {
            let database =
                catalog.row_by_oid::<redoubt_catalog::rows::PgDatabase>(scope.session_info().database)?;
            let held = catalog.privileges_on_object(
                owner,
                AclObjectKind::Database,
                database.datdba,
                database.datacl.as_ref(),
            )?;
            if !held.contains(Privileges::CREATE) {
                let message = format!("permission denied for database {}", database.datname);
                return Err(PgError::new(code::INSUFFICIENT_PRIVILEGE, message));
            }
            let all = catalog
                .row_by_oid::<PgPublication>(address.object)?
                .puballtables
                .then_some("a FOR ALL TABLES publication");
            all.or(publication::publication_schemas(scope, address.object)?
                .first()
                .map(|_| "a FOR TABLES IN SCHEMA publication"))
        }
        _ => None,
    };
    if let Some(what) = reserved
        && !catalog.is_superuser(owner)?
        && (address.class == class::FOREIGN_DATA_WRAPPER || !catalog.is_rds_administrator(owner)?)
    {
        let identity = catalog.identify_object(address)?.unwrap_or_default();
        let message = format!(
            "permission denied to change owner of {} \"{}\"",
            identity.kind,
            identity.object_names.concat()
        );
        return Err(PgError::new(code::INSUFFICIENT_PRIVILEGE, message)
            .hint(format!("The owner of {what} must be a superuser.")));
    }
    Ddl::new(scope.store(), &scope.search_path).change_object_owner(address, owner)
}
