//! Privilege inquiry functions: `has_*_privilege`, `pg_has_role` and `row_security_active` (PostgreSQL's
//! src/backend/utils/adt/acl.c).

use super::acl::privilege_named;
use super::{FunctionTable, session_functions};
use redoubt_catalog::acl::{Acl, AclObjectKind, PARAMETER_OWNER_OID, Privileges};
use redoubt_catalog::rows::{self, PgForeignDataWrapper, PgForeignServer};
use redoubt_catalog::{RelKind, Relation, index_oids};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{CallContext, Datum, Oid, RegKind};
use redoubt_statement::env::StatementEnv;
use redoubt_version::Behavior;

macro_rules! variants {
    ($($function:ident: $($symbol:literal),*;)*) => {
        session_functions! { $($($symbol: $function;)*)* }
    };
}

pub(super) const BUILTINS: FunctionTable = variants! {
    has_table_privilege: "has_table_privilege_id", "has_table_privilege_id_id", "has_table_privilege_id_name",
        "has_table_privilege_name", "has_table_privilege_name_id", "has_table_privilege_name_name";
    has_sequence_privilege: "has_sequence_privilege_id", "has_sequence_privilege_id_id", "has_sequence_privilege_id_name",
        "has_sequence_privilege_name", "has_sequence_privilege_name_id", "has_sequence_privilege_name_name";
    has_any_column_privilege: "has_any_column_privilege_id", "has_any_column_privilege_id_id",
        "has_any_column_privilege_id_name", "has_any_column_privilege_name",
        "has_any_column_privilege_name_id", "has_any_column_privilege_name_name";
    has_column_privilege: "has_column_privilege_id_attnum", "has_column_privilege_id_id_attnum",
        "has_column_privilege_id_id_name", "has_column_privilege_id_name",
        "has_column_privilege_id_name_attnum", "has_column_privilege_id_name_name",
        "has_column_privilege_name_attnum", "has_column_privilege_name_id_attnum",
        "has_column_privilege_name_id_name", "has_column_privilege_name_name",
        "has_column_privilege_name_name_attnum", "has_column_privilege_name_name_name";
    has_database_privilege: "has_database_privilege_id", "has_database_privilege_id_id", "has_database_privilege_id_name",
        "has_database_privilege_name", "has_database_privilege_name_id", "has_database_privilege_name_name";
    has_schema_privilege: "has_schema_privilege_id", "has_schema_privilege_id_id", "has_schema_privilege_id_name",
        "has_schema_privilege_name", "has_schema_privilege_name_id", "has_schema_privilege_name_name";
    has_function_privilege: "has_function_privilege_id", "has_function_privilege_id_id", "has_function_privilege_id_name",
        "has_function_privilege_name", "has_function_privilege_name_id", "has_function_privilege_name_name";
    has_language_privilege: "has_language_privilege_id", "has_language_privilege_id_id", "has_language_privilege_id_name",
        "has_language_privilege_name", "has_language_privilege_name_id", "has_language_privilege_name_name";
    has_tablespace_privilege: "has_tablespace_privilege_id", "has_tablespace_privilege_id_id",
        "has_tablespace_privilege_id_name", "has_tablespace_privilege_name",
        "has_tablespace_privilege_name_id", "has_tablespace_privilege_name_name";
    has_type_privilege: "has_type_privilege_id", "has_type_privilege_id_id", "has_type_privilege_id_name",
        "has_type_privilege_name", "has_type_privilege_name_id", "has_type_privilege_name_name";
    has_fdw_privilege: "has_foreign_data_wrapper_privilege_id", "has_foreign_data_wrapper_privilege_id_id",
        "has_foreign_data_wrapper_privilege_id_name", "has_foreign_data_wrapper_privilege_name",
        "has_foreign_data_wrapper_privilege_name_id", "has_foreign_data_wrapper_privilege_name_name";
    has_server_privilege: "has_server_privilege_id", "has_server_privilege_id_id", "has_server_privilege_id_name",
        "has_server_privilege_name", "has_server_privilege_name_id", "has_server_privilege_name_name";
    has_parameter_privilege: "has_parameter_privilege_name", "has_parameter_privilege_id_name", "has_parameter_privilege_name_name";
    has_largeobject_privilege: "has_largeobject_privilege_id", "has_largeobject_privilege_id_id", "has_largeobject_privilege_name_id";
    has_role: "pg_has_role_id", "pg_has_role_id_id", "pg_has_role_id_name", "pg_has_role_name",
        "pg_has_role_name_id", "pg_has_role_name_name";
    row_security_active: "row_security_active", "row_security_active_name";
};

type Env<'a> = StatementEnv<'a>;
type Context<'a> = CallContext<'a>;

/// One entry of the privilege list passed to a `has_*_privilege` function.
struct RequestedPrivilege {
    privileges: Privileges,
    grantable: bool,
}

/// Parses a comma-separated list of privileges. A `has_*_privilege` check succeeds if the role holds any one of them.
fn parse_privilege_list(text: &str, kind: AclObjectKind) -> PgResult<Vec<RequestedPrivilege>> {
    let one = |word: &str| {
        let upper = word.trim().to_ascii_uppercase();
        let (name, grantable) = match upper.strip_suffix(" WITH GRANT OPTION") {
            Some(name) => (name.trim_end(), true),
            None => (upper.as_str(), false),
        };
        // RULE is an obsolete privilege that no role has.
        if name == "RULE" && kind == AclObjectKind::Table && !Behavior::NoRulePrivilege.is_enabled() {
            return Ok(RequestedPrivilege { privileges: Privileges::NONE, grantable });
        }
        match privilege_named(name)
            .filter(|privileges| kind.privileges_in_any_version().contains(*privileges))
        {
            Some(privileges) => Ok(RequestedPrivilege { privileges, grantable }),
            None => {
                let message = format!("unrecognized privilege type: \"{}\"", word.trim());
                Err(PgError::new(code::INVALID_PARAMETER_VALUE, message))
            }
        }
    };
    text.split(',').map(one).collect()
}

/// Resolves the role argument, given by name or OID. It defaults to the current user.
fn resolve_role_argument(env: &Env<'_>, arg: Option<&Datum>) -> PgResult<Oid> {
    match arg {
        None => Ok(env.session_info.user_oid()),
        Some(Datum::Oid(oid)) => Ok(*oid),
        Some(name) => {
            let name = name.as_str()?;
            if name == "public" {
                return Ok(0);
            }
            let missing = || PgError::new(code::UNDEFINED_OBJECT, format!("role \"{name}\" does not exist"));
            Ok(env.catalog.role_by_name(name)?.ok_or_else(missing)?.oid)
        }
    }
}

/// Returns the privileges that a role has on an object, and those that it may grant.
fn held_privileges(
    env: &Env<'_>,
    role: Oid,
    kind: AclObjectKind,
    owner: Oid,
    acl: Option<&Acl>,
) -> PgResult<(Privileges, Privileges)> {
    if env.catalog.past_privileges_of(role).is_some() {
        return Ok((env.catalog.privileges_on_object(role, kind, owner, acl)?, Privileges::NONE));
    }
    if role != 0 && env.catalog.has_privileges_of(role, owner)? {
        let own = env.catalog.privileges_on_object(role, kind, owner, acl)?;
        return Ok((own, kind.privileges_in_any_version()));
    }
    let default;
    let acl = match acl {
        Some(acl) => acl,
        None => {
            default = Acl::default_for_kind(kind, owner);
            &default
        }
    };
    let roles = if role == 0 { Vec::new() } else { env.catalog.role_and_memberships(role, true)? };
    let (mut privileges, mut options) = (Privileges::NONE, Privileges::NONE);
    for item in acl.0.iter() {
        if item.grantee == 0 || item.grantee == role || roles.contains(&item.grantee) {
            privileges = privileges.union(item.privileges);
            options = options.union(item.grant_options);
        }
    }
    // Some predefined roles may use every schema.
    if role != 0 && matches!(kind, AclObjectKind::Schema) {
        privileges = privileges.union(env.catalog.privileges_on_object(role, kind, owner, Some(acl))?);
    }
    Ok((privileges, options))
}

fn has_any_privilege(wanted: &[RequestedPrivilege], (privileges, options): (Privileges, Privileges)) -> bool {
    wanted.iter().any(|wanted| {
        let have = if wanted.grantable { options } else { privileges };
        !wanted.privileges.is_empty() && have.contains(wanted.privileges)
    })
}

/// Splits the standard argument list into the optional role, the object and the privileges.
fn split_arguments(args: &[Datum]) -> (Option<&Datum>, &Datum, &Datum) {
    match args {
        [object, privileges] => (None, object, privileges),
        [role, object, privileges, ..] => (Some(role), object, privileges),
        _ => unreachable!("these functions have two or three arguments"),
    }
}

/// Resolves an object argument. An OID is returned unchecked, and a name must exist.
fn resolve_object_argument(env: &Env<'_>, kind: RegKind, arg: &Datum) -> PgResult<Oid> {
    match arg {
        Datum::Oid(oid) => Ok(*oid),
        name => {
            let name = name.as_str()?;
            let found = env.catalog.resolve_reg_name(kind, name, env.search_path)?;
            found.ok_or_else(|| env.catalog.reg_not_found_error(kind, name))
        }
    }
}

fn held_relation_privileges(
    env: &Env<'_>,
    role: Oid,
    relation: &Relation,
) -> PgResult<(Privileges, Privileges)> {
    let kind =
        if relation.kind == RelKind::Sequence { AclObjectKind::Sequence } else { AclObjectKind::Table };
    let (own, options) = held_privileges(env, role, kind, relation.owner, relation.class.relacl.as_ref())?;
    let own = if role == 0 { own } else { env.catalog.privileges_on_relation(role, relation)? };
    // The owner has the privileges that ALL does not include, without needing an ACL entry.
    Ok((own.union(options.minus(kind.all_privileges())), options))
}

fn has_parameter_privilege(env: &Env<'_>, _: &Context<'_>, args: &[Datum]) -> PgResult<Datum> {
    let (who, name, list) = split_arguments(args);
    let acl = env.catalog.parameter_acl(name.as_str()?)?.and_then(|row| row.paracl);
    let held = held_privileges(
        env,
        resolve_role_argument(env, who)?,
        AclObjectKind::Parameter,
        PARAMETER_OWNER_OID,
        acl.as_ref(),
    )?;
    Ok(Datum::Bool(has_any_privilege(&parse_privilege_list(list.as_str()?, AclObjectKind::Parameter)?, held)))
}

fn has_table_privilege(env: &Env<'_>, _: &Context<'_>, args: &[Datum]) -> PgResult<Datum> {
    let (who, object_arg, list) = split_arguments(args);
    let who = resolve_role_argument(env, who)?;
    let oid = resolve_object_argument(env, RegKind::Class, object_arg)?;
    let wanted = parse_privilege_list(list.as_str()?, AclObjectKind::Table)?;
    match env.catalog.relation_by_oid(oid)? {
        Some(_) if who != 0 && env.catalog.is_superuser(who)? => {
            Ok(Datum::Bool(wanted.iter().any(|one| one.privileges != Privileges::NONE)))
        }
        Some(relation) => {
            Ok(Datum::Bool(has_any_privilege(&wanted, held_relation_privileges(env, who, &relation)?)))
        }
        None => Ok(Datum::Null),
    }
}

fn has_sequence_privilege(env: &Env<'_>, _: &Context<'_>, args: &[Datum]) -> PgResult<Datum> {
    let (who, object_arg, list) = split_arguments(args);
    let who = resolve_role_argument(env, who)?;
    let oid = resolve_object_argument(env, RegKind::Class, object_arg)?;
    let wanted = parse_privilege_list(list.as_str()?, AclObjectKind::Sequence)?;
    let Some(relation) = env.catalog.relation_by_oid(oid)? else { return Ok(Datum::Null) };
    if relation.kind != RelKind::Sequence {
        let message = format!("\"{}\" is not a sequence", relation.name);
        return Err(PgError::new(code::WRONG_OBJECT_TYPE, message));
    }
    Ok(Datum::Bool(has_any_privilege(&wanted, held_relation_privileges(env, who, &relation)?)))
}

fn held_column_privileges(
    env: &Env<'_>,
    role: Oid,
    relation: &Relation,
    at: usize,
) -> PgResult<(Privileges, Privileges)> {
    if let (Some(column), Some(_)) = (relation.attributes.get(at), env.catalog.past_privileges_of(role)) {
        return Ok((env.catalog.privileges_on_column(role, relation, column.attnum)?, Privileges::NONE));
    }
    let (table, table_options) = held_relation_privileges(env, role, relation)?;
    let Some(acl) = relation.attributes.get(at).and_then(|row| row.attacl.as_ref()) else {
        return Ok((table, table_options));
    };
    let (own, options) = held_privileges(env, role, AclObjectKind::Column, relation.owner, Some(acl))?;
    Ok((table.union(own), table_options.union(options)))
}

fn has_any_column_privilege(env: &Env<'_>, _: &Context<'_>, args: &[Datum]) -> PgResult<Datum> {
    let (who, object_arg, list) = split_arguments(args);
    let who = resolve_role_argument(env, who)?;
    let oid = resolve_object_argument(env, RegKind::Class, object_arg)?;
    let wanted = parse_privilege_list(list.as_str()?, AclObjectKind::Column)?;
    let Some(relation) = env.catalog.relation_by_oid(oid)? else { return Ok(Datum::Null) };
    if has_any_privilege(&wanted, held_relation_privileges(env, who, &relation)?) {
        return Ok(Datum::Bool(true));
    }
    for (at, attribute) in relation.desc.attrs.iter().enumerate() {
        if !attribute.dropped && has_any_privilege(&wanted, held_column_privileges(env, who, &relation, at)?)
        {
            return Ok(Datum::Bool(true));
        }
    }
    Ok(Datum::Bool(false))
}

fn has_column_privilege(env: &Env<'_>, _: &Context<'_>, args: &[Datum]) -> PgResult<Datum> {
    let (who, rest) = if args.len() == 4 { (Some(&args[0]), &args[1..]) } else { (None, args) };
    let who = resolve_role_argument(env, who)?;
    let oid = resolve_object_argument(env, RegKind::Class, &rest[0])?;
    let wanted = parse_privilege_list(rest[2].as_str()?, AclObjectKind::Column)?;
    let Some(relation) = env.catalog.relation_by_oid(oid)? else { return Ok(Datum::Null) };
    let is_system = redoubt_analyze::SYSTEM_COLUMNS.iter().any(|(name, attno, _)| match &rest[1] {
        Datum::Int2(number) => number == attno,
        given => given.as_str().is_ok_and(|given| given == *name),
    });
    if is_system
        && !matches!(
            relation.kind,
            RelKind::View | RelKind::CompositeType | RelKind::Index | RelKind::PartitionedIndex
        )
    {
        return Ok(Datum::Bool(has_any_privilege(&wanted, held_relation_privileges(env, who, &relation)?)));
    }
    let at = match &rest[1] {
        Datum::Int2(number) => usize::try_from(*number).ok().and_then(|number| number.checked_sub(1)),
        name => {
            let name = name.as_str()?;
            let found = relation.attributes.iter().position(|row| *row.attname == *name);
            let message = || format!("column \"{name}\" of relation \"{}\" does not exist", relation.name);
            Some(found.ok_or_else(|| PgError::new(code::UNDEFINED_COLUMN, message()))?)
        }
    };
    match at.filter(|at| relation.desc.attrs.get(*at).is_some_and(|attribute| !attribute.dropped)) {
        Some(at) => {
            Ok(Datum::Bool(has_any_privilege(&wanted, held_column_privileges(env, who, &relation, at)?)))
        }
        None => Ok(Datum::Null),
    }
}

/// An object's owner and ACL.
type OwnerAndAcl = (Oid, Option<Acl>);

fn has_object_privilege(
    env: &Env<'_>,
    args: &[Datum],
    kind: AclObjectKind,
    find: impl FnOnce(&Datum) -> PgResult<Option<OwnerAndAcl>>,
) -> PgResult<Datum> {
    let (who, object_arg, list) = split_arguments(args);
    let who = resolve_role_argument(env, who)?;
    let found = find(object_arg)?;
    let wanted = parse_privilege_list(list.as_str()?, kind)?;
    match found {
        Some((owner, acl)) => {
            Ok(Datum::Bool(has_any_privilege(&wanted, held_privileges(env, who, kind, owner, acl.as_ref())?)))
        }
        None => Ok(Datum::Null),
    }
}

fn not_found_error(code: redoubt_error::SqlState, what: &str, name: &str) -> PgError {
    PgError::new(code, format!("{what} \"{name}\" does not exist"))
}

fn has_database_privilege(env: &Env<'_>, _: &Context<'_>, args: &[Datum]) -> PgResult<Datum> {
    has_object_privilege(env, args, AclObjectKind::Database, |arg| {
        let row = match arg {
            Datum::Oid(oid) => env.catalog.database_by_oid(*oid)?,
            name => {
                let name = name.as_str()?;
                let row = env.catalog.database_by_name(name)?;
                Some(row.ok_or_else(|| not_found_error(code::UNDEFINED_DATABASE, "database", name))?)
            }
        };
        Ok(row.map(|row| (row.datdba, row.datacl.clone())))
    })
}

fn has_schema_privilege(env: &Env<'_>, _: &Context<'_>, args: &[Datum]) -> PgResult<Datum> {
    has_object_privilege(env, args, AclObjectKind::Schema, |arg| {
        let row = match arg {
            Datum::Oid(oid) => env.catalog.namespace_by_oid(*oid)?,
            name => {
                let name = name.as_str()?;
                let row = env.catalog.namespace_by_name(name)?;
                Some(row.ok_or_else(|| not_found_error(code::INVALID_SCHEMA_NAME, "schema", name))?)
            }
        };
        Ok(row.map(|row| (row.nspowner, row.nspacl.clone())))
    })
}

fn has_function_privilege(env: &Env<'_>, _: &Context<'_>, args: &[Datum]) -> PgResult<Datum> {
    has_object_privilege(env, args, AclObjectKind::Function, |arg| {
        let row = env.catalog.proc_by_oid(resolve_object_argument(env, RegKind::Procedure, arg)?)?;
        row.map(|row| Ok((row.proowner, env.catalog.function_acl(&row)?.map(|acl| acl.into_owned()))))
            .transpose()
    })
}

fn has_language_privilege(env: &Env<'_>, _: &Context<'_>, args: &[Datum]) -> PgResult<Datum> {
    has_object_privilege(env, args, AclObjectKind::Language, |arg| {
        let row = match arg {
            Datum::Oid(oid) => env.catalog.language_by_oid(*oid)?,
            name => {
                let name = name.as_str()?;
                let row = env.catalog.language_by_name(name)?;
                Some(row.ok_or_else(|| not_found_error(code::UNDEFINED_OBJECT, "language", name))?)
            }
        };
        Ok(row.map(|row| (row.lanowner, row.lanacl.clone())))
    })
}

fn has_tablespace_privilege(env: &Env<'_>, _: &Context<'_>, args: &[Datum]) -> PgResult<Datum> {
    has_object_privilege(env, args, AclObjectKind::Tablespace, |arg| {
        let row = match arg {
            Datum::Oid(oid) => env.catalog.tablespace_by_oid(*oid)?,
            name => {
                let name = name.as_str()?;
                let row = env.catalog.tablespace_by_name(name)?;
                Some(row.ok_or_else(|| not_found_error(code::UNDEFINED_OBJECT, "tablespace", name))?)
            }
        };
        Ok(row.map(|row| (row.spcowner, row.spcacl.clone())))
    })
}

fn has_type_privilege(env: &Env<'_>, _: &Context<'_>, args: &[Datum]) -> PgResult<Datum> {
    has_object_privilege(env, args, AclObjectKind::Type, |arg| {
        let oid = resolve_object_argument(env, RegKind::Type, arg)?;
        let Some(mut row) = env.catalog.type_by_oid(oid)? else { return Ok(None) };
        // An array type has the privileges of its element type.
        if let Some(element) = env.catalog.array_element(oid)? {
            row = env.catalog.require_type(element)?;
        }
        if let Some(range) = env.catalog.owning_range_type(row.row.oid)? {
            row = env.catalog.require_type(range)?;
        }
        Ok(Some((row.typowner, row.typacl.clone())))
    })
}

fn has_fdw_privilege(env: &Env<'_>, _: &Context<'_>, args: &[Datum]) -> PgResult<Datum> {
    has_object_privilege(env, args, AclObjectKind::ForeignDataWrapper, |arg| {
        let rows: Vec<PgForeignDataWrapper> = env.catalog.scan()?;
        let row = match arg {
            Datum::Oid(oid) => rows.into_iter().find(|row| row.oid == *oid),
            name => {
                let name = name.as_str()?;
                let row = rows.into_iter().find(|row| &*row.fdwname == name);
                Some(
                    row.ok_or_else(|| not_found_error(code::UNDEFINED_OBJECT, "foreign-data wrapper", name))?,
                )
            }
        };
        Ok(row.map(|row| (row.fdwowner, row.fdwacl)))
    })
}

fn has_server_privilege(env: &Env<'_>, _: &Context<'_>, args: &[Datum]) -> PgResult<Datum> {
    has_object_privilege(env, args, AclObjectKind::ForeignServer, |arg| {
        let rows: Vec<PgForeignServer> = env.catalog.scan()?;
        let row = match arg {
            Datum::Oid(oid) => rows.into_iter().find(|row| row.oid == *oid),
            name => {
                let name = name.as_str()?;
                let row = rows.into_iter().find(|row| &*row.srvname == name);
                Some(row.ok_or_else(|| not_found_error(code::UNDEFINED_OBJECT, "server", name))?)
            }
        };
        Ok(row.map(|row| (row.srvowner, row.srvacl)))
    })
}

fn has_largeobject_privilege(env: &Env<'_>, _: &Context<'_>, args: &[Datum]) -> PgResult<Datum> {
    let answer = has_object_privilege(env, args, AclObjectKind::LargeObject, |arg| {
        let row: Option<rows::PgLargeobjectMetadata> =
            env.catalog.probe(index_oids::LARGEOBJECT_METADATA_OID, std::slice::from_ref(arg))?.pop();
        Ok(row.map(|row| (row.lomowner, row.lomacl)))
    })?;
    let is_open = env.tx.settings.bool(redoubt_statement::settings::Parameter::LoCompatPrivileges);
    Ok(if is_open && !answer.is_null() { Datum::Bool(true) } else { answer })
}

/// `pg_has_role`. `MEMBER` tests membership, `SET` tests the right to SET ROLE, `USAGE` tests whether privileges are
/// inherited, and `WITH ADMIN OPTION` tests the right to grant the role.
fn has_role(env: &Env<'_>, _: &Context<'_>, args: &[Datum]) -> PgResult<Datum> {
    let (who, of, list) = split_arguments(args);
    let (who, of) = (resolve_role_argument(env, who)?, resolve_role_argument(env, Some(of))?);
    for word in list.as_str()?.split(',') {
        let word = word.trim();
        let granted = match word.to_ascii_uppercase().as_str() {
            "USAGE" => env.catalog.has_privileges_of(who, of)?,
            "SET" => env.catalog.may_set_role(who, of)?,
            "MEMBER" => env.catalog.is_member_of(who, of)?,
            "USAGE WITH GRANT OPTION"
            | "USAGE WITH ADMIN OPTION"
            | "MEMBER WITH GRANT OPTION"
            | "MEMBER WITH ADMIN OPTION"
            | "SET WITH GRANT OPTION"
            | "SET WITH ADMIN OPTION" => env.catalog.is_admin_of_role(who, of)?,
            _ => {
                let message = format!("unrecognized privilege type: \"{word}\"");
                return Err(PgError::new(code::INVALID_PARAMETER_VALUE, message));
            }
        };
        if granted {
            return Ok(Datum::Bool(true));
        }
    }
    Ok(Datum::Bool(false))
}

/// Whether a table's row-level security policies apply to the current role.
fn row_security_active(env: &Env<'_>, _: &Context<'_>, args: &[Datum]) -> PgResult<Datum> {
    let oid = resolve_object_argument(env, RegKind::Class, &args[0])?;
    let Some(relation) = env.catalog.relation_by_oid(oid)? else { return Ok(Datum::Bool(false)) };
    redoubt_analyze::policies_apply_to(&env.catalog, env.session_info.user_oid(), &relation).map(Datum::Bool)
}
