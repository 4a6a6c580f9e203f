//! GRANT and REVOKE on objects (PostgreSQL's src/backend/catalog/aclchk.c).

use super::acl_update::{add_privileges, remove_privileges, select_best_grantor};
use super::privilege_names::{RequestedPrivileges, object_type_name, parse_privileges};
use super::role::{permission_denied_error, role_oid};
use crate::ddl::objects::find_object::find_object;
use redoubt_catalog::acl::{Acl, AclItem, AclObjectKind, PARAMETER_OWNER_OID, Privileges};
use redoubt_catalog::ddl::{Ddl, ObjectAddress, class};
use redoubt_catalog::rows::{PgClass, PgParameterAcl, PgProc};
use redoubt_catalog::{RelKind, Relation};
use redoubt_error::{PgError, PgResult, Severity, SqlState, code};
use redoubt_functions::Oid;
use redoubt_sql::tree::{DropBehavior, Grant, GrantTarget, Ident, ObjectRef, ObjectType, RoleSpec};
use redoubt_statement::scope::StatementScope;
use redoubt_statement::settings::Parameter;
use redoubt_statement::transaction::Transaction;
use std::collections::BTreeSet;

/// The parameters of a GRANT or REVOKE, with role names resolved.
struct AclChange {
    is_grant: bool,
    grantees: Vec<Oid>,
    grant_option: bool,
    cascade: bool,
}

/// An object whose ACL is being changed.
struct AclTarget {
    name: String,
    kind: AclObjectKind,
    owner: Oid,
    /// The current ACL; `None` means the default for the object's type.
    acl: Option<Acl>,
}

/// Implements GRANT and REVOKE of privileges on objects.
pub fn grant(tx: Transaction<'_>, grant: &Grant) -> PgResult<()> {
    tx.ensure_transaction()?;
    let scope = StatementScope::current(tx)?;
    if let Some(role) = &grant.granted_by
        && role_oid(&scope, role)? != tx.session_info.user_oid()
    {
        let message = "grantor must be current user";
        return Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message));
    }
    let mut grantees = Vec::with_capacity(grant.grantees.len());
    for grantee in &grant.grantees {
        grantees.push(match grantee {
            RoleSpec::Public => 0,
            role => role_oid(&scope, role)?,
        });
    }
    let change = AclChange {
        is_grant: grant.is_grant,
        grantees,
        grant_option: grant.grant_option,
        cascade: grant.behavior == DropBehavior::Cascade,
    };
    let wanted = parse_privileges(grant)?;
    let addresses = match &grant.target {
        GrantTarget::Objects(objects) if grant.object == ObjectType::Parameter => {
            return objects.iter().try_for_each(|object| grant_on_parameter(tx, object, &wanted, &change));
        }
        GrantTarget::Objects(objects) => {
            let found: PgResult<Vec<ObjectAddress>> =
                objects.iter().map(|object| resolve_grant_target(&scope, grant.object, object)).collect();
            found?
        }
        GrantTarget::AllInSchema(schemas) => all_objects_in_schemas(&scope, grant.object, schemas)?,
    };
    for address in addresses {
        let scope = StatementScope::current(tx)?;
        match address.class {
            class::RELATION => {
                let row: PgClass = scope.catalog().row_by_oid(address.object)?;
                grant_on_relation(&scope, row, grant.object, &wanted, &change)?;
            }
            _ if super::rds_roles::may_grant_as_owner(&scope, address, wanted.privileges)? => {
                let run = || grant_on_object(&StatementScope::current(tx)?, address, &wanted, &change);
                tx.run_as_user(super::role::BOOTSTRAP_SUPERUSER, run)?;
            }
            _ => grant_on_object(&scope, address, &wanted, &change)?,
        }
        tx.txn().advance_command()?;
    }
    Ok(())
}

fn resolve_grant_target(
    scope: &StatementScope<'_>,
    object: ObjectType,
    target: &ObjectRef,
) -> PgResult<ObjectAddress> {
    let name = target.name.last_part().as_str();
    let catalog = scope.catalog();
    Ok(match object {
        ObjectType::Table | ObjectType::Sequence => {
            let relation = scope.require_relation_by_name(&target.name)?;
            let wrong = |what: &str| {
                let message = format!("\"{}\" is {what}", relation.name);
                Err(PgError::new(code::WRONG_OBJECT_TYPE, message))
            };
            match relation.kind {
                RelKind::Index | RelKind::PartitionedIndex => return wrong("an index"),
                RelKind::CompositeType => return wrong("a composite type"),
                kind if object == ObjectType::Sequence && kind != RelKind::Sequence => {
                    return wrong("not a sequence");
                }
                _ => ObjectAddress::relation(relation.oid),
            }
        }
        ObjectType::Database => {
            let row = catalog.database_by_name(name)?;
            let missing = || {
                let message = format!("database \"{name}\" does not exist");
                PgError::new(code::INVALID_CATALOG_NAME, message)
            };
            ObjectAddress::new(class::DATABASE, row.ok_or_else(missing)?.oid)
        }
        ObjectType::Language => {
            let row = catalog.language_by_name(name)?;
            let missing = || {
                let message = format!("language \"{name}\" does not exist");
                PgError::new(code::UNDEFINED_OBJECT, message)
            };
            ObjectAddress::new(class::LANGUAGE, row.ok_or_else(missing)?.oid)
        }
        other => find_object(scope, other, target)?,
    })
}

fn all_objects_in_schemas(
    scope: &StatementScope<'_>,
    object: ObjectType,
    schemas: &[Ident],
) -> PgResult<Vec<ObjectAddress>> {
    let mut found = Vec::new();
    for schema in schemas {
        let schema = scope.require_schema_by_name(schema.as_str())?;
        match object {
            ObjectType::Table | ObjectType::Sequence => {
                let sequences = object == ObjectType::Sequence;
                let fits = |row: &PgClass| {
                    row.relnamespace == schema
                        && match row.relkind {
                            RelKind::Sequence => sequences,
                            RelKind::Table
                            | RelKind::View
                            | RelKind::MatView
                            | RelKind::ForeignTable
                            | RelKind::PartitionedTable => !sequences,
                            _ => false,
                        }
                };
                let rows = candidate_relations_in_schema(scope, schema)?;
                found.extend(rows.iter().filter(|row| fits(row)).map(|row| ObjectAddress::relation(row.oid)));
            }
            _ => {
                let fits = |row: &PgProc| {
                    row.pronamespace == schema
                        && match object {
                            ObjectType::Function => row.prokind != 'p',
                            ObjectType::Procedure => row.prokind == 'p',
                            _ => true,
                        }
                };
                let rows: Vec<PgProc> = scope.catalog().scan()?;
                found.extend(
                    rows.iter().filter(|row| fits(row)).map(|row| ObjectAddress::new(class::PROC, row.oid)),
                );
            }
        }
    }
    found.sort_unstable();
    Ok(found)
}

/// Returns `pg_class` rows that include all tables, views and sequences of a schema. `pg_class` has no index by schema,
/// so the relations are found through their dependencies on the schema. A built-in schema may have relations without
/// that dependency, so for such a schema all of `pg_class` is returned.
fn candidate_relations_in_schema(scope: &StatementScope<'_>, schema: Oid) -> PgResult<Vec<PgClass>> {
    if redoubt_version::is_built_in(schema) {
        return scope.catalog().scan();
    }
    let ddl = Ddl::new(scope.store(), &scope.search_path);
    let dependents = ddl.find_dependents(ObjectAddress::new(class::NAMESPACE, schema))?;
    let relations = dependents.iter().filter(|row| row.classid == class::RELATION).map(|row| row.objid);
    BTreeSet::from_iter(relations).into_iter().map(|oid| scope.catalog().row_by_oid(oid)).collect()
}

fn grant_on_relation(
    scope: &StatementScope<'_>,
    row: PgClass,
    object_type: ObjectType,
    wanted: &RequestedPrivileges,
    change: &AclChange,
) -> PgResult<()> {
    let is_sequence = row.relkind == RelKind::Sequence;
    let kind = if is_sequence { AclObjectKind::Sequence } else { AclObjectKind::Table };
    let mut privileges = if wanted.is_all_privileges {
        kind.privileges_for_all_keyword(change.is_grant)
    } else {
        wanted.privileges
    };
    if object_type == ObjectType::Table && !wanted.is_all_privileges {
        if is_sequence && !kind.all_privileges().contains(privileges) {
            let message =
                format!("sequence \"{}\" only supports USAGE, SELECT, and UPDATE privileges", row.relname);
            send_privilege_warning(scope.tx, code::INVALID_GRANT_OPERATION, message);
            privileges = privileges.intersection(kind.all_privileges());
        } else if !is_sequence && !kind.privileges_in_any_version().contains(privileges) {
            let message = "invalid privilege type USAGE for table";
            return Err(PgError::new(code::INVALID_GRANT_OPERATION, message));
        }
    }
    let target = AclTarget { name: row.relname.to_string(), kind, owner: row.relowner, acl: row.relacl };
    let ddl = Ddl::new(scope.store(), &scope.search_path);
    if !privileges.is_empty() {
        let new = updated_acl(scope, &target, None, privileges, wanted.is_all_privileges, change)?;
        ddl.set_relation_acl(row.oid, Some(new))?;
        ddl.record_extension_privileges(ObjectAddress::relation(row.oid))?;
    }
    if change.is_grant && wanted.column_privileges.is_empty() {
        return Ok(());
    }
    let relation = scope.relation_by_oid(row.oid)?;
    let system = scope.catalog().system_columns(relation.oid)?;
    for column in system.iter().chain(&relation.attributes).filter(|column| !column.attisdropped) {
        let mut on_column = Privileges::NONE;
        for (privilege, names) in &wanted.column_privileges {
            if names.iter().any(|name| *name.name == *column.attname) {
                on_column = on_column.union(*privilege);
            }
        }
        // Privileges revoked from a table are also revoked from its columns.
        if !change.is_grant && column.attacl.is_some() {
            on_column = on_column.union(privileges.intersection(Privileges::ALL_COLUMN));
        }
        if on_column.is_empty() {
            continue;
        }
        let own = AclTarget {
            name: column.attname.to_string(),
            kind: AclObjectKind::Column,
            owner: relation.owner,
            acl: column.attacl.clone(),
        };
        let new = updated_acl(scope, &own, Some(&target), on_column, wanted.is_all_privileges, change)?;
        ddl.set_column_acl(relation.oid, column.attnum, (!new.0.is_empty()).then_some(new))?;
        ddl.record_extension_privileges(ObjectAddress::column(relation.oid, column.attnum))?;
    }
    check_columns_exist(&relation, &system, wanted)
}

fn grant_on_object(
    scope: &StatementScope<'_>,
    address: ObjectAddress,
    wanted: &RequestedPrivileges,
    change: &AclChange,
) -> PgResult<()> {
    let catalog = scope.catalog();
    let oid = address.object;
    let gone = || PgError::internal(format!("cache lookup failed for object {oid}"));
    let (kind, name, owner, acl) = match address.class {
        class::DATABASE => {
            let row = catalog.database_by_oid(oid)?.ok_or_else(gone)?;
            (AclObjectKind::Database, row.datname.to_string(), row.datdba, row.datacl.clone())
        }
        class::NAMESPACE => {
            let row = catalog.namespace_by_oid(oid)?.ok_or_else(gone)?;
            (AclObjectKind::Schema, row.nspname.to_string(), row.nspowner, row.nspacl.clone())
        }
        class::PROC => {
            let row = catalog.proc_by_oid(oid)?.ok_or_else(gone)?;
            (AclObjectKind::Function, row.proname.to_string(), row.proowner, row.proacl.clone())
        }
        class::LANGUAGE => {
            let row = catalog.language_by_oid(oid)?.ok_or_else(gone)?;
            if !row.lanpltrusted {
                let message = format!("language \"{}\" is not trusted", row.lanname);
                let detail = "GRANT and REVOKE are not allowed on untrusted languages, \
                              because only superusers can use untrusted languages.";
                return Err(PgError::new(code::WRONG_OBJECT_TYPE, message).detail(detail));
            }
            (AclObjectKind::Language, row.lanname.to_string(), row.lanowner, row.lanacl.clone())
        }
        class::TYPE => {
            let row = catalog.type_by_oid(oid)?.ok_or_else(gone)?;
            if row.row.typelem != 0 && row.row.typlen == -1 && row.row.typcategory == 'A' {
                return Err(PgError::new(
                    code::INVALID_GRANT_OPERATION,
                    "cannot set privileges of array types",
                )
                .hint("Set the privileges of the element type instead."));
            }
            if catalog.owning_range_type(oid)?.is_some() {
                let message = "cannot set privileges of multirange types";
                return Err(PgError::new(code::INVALID_GRANT_OPERATION, message)
                    .hint("Set the privileges of the range type instead."));
            }
            (AclObjectKind::Type, row.row.typname.to_string(), row.row.typowner, row.row.typacl.clone())
        }
        class => {
            let kind = crate::ddl::objects::named_object::acl_kind(class)
                .ok_or_else(|| PgError::unsupported("privileges on objects of this kind"))?;
            let name = catalog.identify_object(address)?.ok_or_else(gone)?.object_names.concat();
            (kind, name, catalog.object_owner(address)?.ok_or_else(gone)?, catalog.object_acl(address)?)
        }
    };
    let privileges = if wanted.is_all_privileges { kind.all_privileges() } else { wanted.privileges };
    let target = AclTarget { name, kind, owner, acl };
    let new = updated_acl(scope, &target, None, privileges, wanted.is_all_privileges, change)?;
    let ddl = Ddl::new(scope.store(), &scope.search_path);
    match address.class {
        class::DATABASE => ddl.set_database_acl(oid, Some(new)),
        class::NAMESPACE => ddl.set_schema_acl(oid, Some(new)),
        class::TYPE => ddl.set_type_acl(oid, Some(new)),
        _ => ddl.set_object_acl(address, Some(new)),
    }?;
    ddl.record_extension_privileges(address)
}

fn grant_on_parameter(
    tx: Transaction<'_>,
    object: &ObjectRef,
    wanted: &RequestedPrivileges,
    change: &AclChange,
) -> PgResult<()> {
    let name = Vec::from_iter(object.name.parts.iter().map(Ident::as_str)).join(".").to_ascii_lowercase();
    let scope = StatementScope::current(tx)?;
    let ddl = Ddl::new(scope.store(), &scope.search_path);
    let row = match scope.catalog().parameter_acl(&name)? {
        Some(row) => row,
        None if !change.is_grant => return Ok(()),
        None if Parameter::by_name(&name).is_none() && !name.contains('.') => {
            return Err(PgError::new(code::INVALID_NAME, format!("invalid parameter name \"{name}\"")));
        }
        None => {
            let row =
                PgParameterAcl { oid: ddl.allocate_oid()?, parname: name.as_str().into(), paracl: None };
            ddl.insert(&row)?;
            row
        }
    };
    let target =
        AclTarget { name, kind: AclObjectKind::Parameter, owner: PARAMETER_OWNER_OID, acl: row.paracl };
    let privileges = if wanted.is_all_privileges { target.kind.all_privileges() } else { wanted.privileges };
    let new = updated_acl(&scope, &target, None, privileges, wanted.is_all_privileges, change)?;
    ddl.set_object_acl(ObjectAddress::new(class::PARAMETER_ACL, row.oid), Some(new))?;
    tx.txn().advance_command()
}

/// Returns the ACL after applying the change, using the best grantor that the current role can act as. For a column,
/// the grant options on its `table` also count.
fn updated_acl(
    scope: &StatementScope<'_>,
    target: &AclTarget,
    table: Option<&AclTarget>,
    wanted: Privileges,
    all: bool,
    change: &AclChange,
) -> PgResult<Acl> {
    let current = |target: &AclTarget| {
        target.acl.clone().unwrap_or_else(|| Acl::default_for_kind(target.kind, target.owner))
    };
    let old = current(target);
    let mut considered = old.0.to_vec();
    if let Some(table) = table {
        considered.extend(current(table).0.iter().copied());
    }
    let considered = Acl(considered.into());
    let catalog = scope.catalog();
    let roles = catalog.role_and_memberships(scope.session_info().user_oid(), true)?;
    let as_owner = catalog.has_privileges_of(scope.session_info().user_oid(), target.owner)?;
    let (grantor, may) = select_best_grantor(&considered, target.owner, &roles, as_owner, wanted);
    if may.is_empty() {
        let mut held = Privileges::NONE;
        for item in considered.0.iter().filter(|item| item.grantee == 0 || roles.contains(&item.grantee)) {
            held = held.union(item.privileges).union(item.grant_options);
        }
        if held.intersection(target.kind.privileges_in_any_version()).is_empty() {
            let name = match table {
                Some(table) => format!("column \"{}\" of relation \"{}\"", target.name, table.name),
                None => format!("{} {}", object_type_name(target.kind), target.name),
            };
            return Err(permission_denied_error(format!("permission denied for {name}")));
        }
    }
    let name = &target.name;
    let (code, none, some) = match change.is_grant {
        true => (
            code::WARNING_PRIVILEGE_NOT_GRANTED,
            "no privileges were granted",
            "not all privileges were granted",
        ),
        false => (
            code::WARNING_PRIVILEGE_NOT_REVOKED,
            "no privileges could be revoked",
            "not all privileges could be revoked",
        ),
    };
    if may.is_empty() {
        send_privilege_warning(scope.tx, code, format!("{none} for {}", describe_target(table, name)));
    } else if !all && may != wanted {
        send_privilege_warning(scope.tx, code, format!("{some} for {}", describe_target(table, name)));
    }
    let mut items = old.0.to_vec();
    for grantee in &change.grantees {
        if change.is_grant && change.grant_option && *grantee == 0 {
            let message = "grant options can only be granted to roles";
            return Err(PgError::new(code::INVALID_GRANT_OPERATION, message));
        }
        let only = |yes: bool| if yes { may } else { Privileges::NONE };
        let item = AclItem {
            grantee: *grantee,
            grantor,
            privileges: only(change.is_grant || !change.grant_option),
            grant_options: only(!change.is_grant || change.grant_option),
        };
        if change.is_grant {
            add_privileges(&mut items, item, target.owner)?;
        } else {
            remove_privileges(&mut items, item, target.owner, change.cascade)?;
        }
    }
    Ok(Acl(items.into()))
}

fn send_privilege_warning(tx: Transaction<'_>, code: SqlState, message: String) {
    tx.notice(PgError::report(Severity::Warning, code, message));
}

fn describe_target(table: Option<&AclTarget>, name: &str) -> String {
    match table {
        Some(table) => format!("column \"{name}\" of relation \"{}\"", table.name),
        None => format!("\"{name}\""),
    }
}

fn check_columns_exist(
    relation: &Relation,
    system: &[redoubt_catalog::rows::PgAttribute],
    wanted: &RequestedPrivileges,
) -> PgResult<()> {
    for name in wanted.column_privileges.iter().flat_map(|(_, names)| names) {
        let known =
            |row: &&redoubt_catalog::rows::PgAttribute| !row.attisdropped && *row.attname == *name.name;
        if relation.attributes.iter().chain(system).find(known).is_none() {
            let message =
                format!("column \"{}\" of relation \"{}\" does not exist", name.name, relation.name);
            return Err(PgError::new(code::UNDEFINED_COLUMN, message));
        }
    }
    Ok(())
}
