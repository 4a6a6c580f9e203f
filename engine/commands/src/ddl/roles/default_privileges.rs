//! ALTER DEFAULT PRIVILEGES.

use super::acl_update::{add_privileges, remove_privileges};
use super::privilege_names::parse_privileges;
use super::role::role_oid;
use crate::ddl::objects::move_object::check_can_set_role;
use redoubt_catalog::acl::{Acl, AclItem, AclObjectKind, Privileges};
use redoubt_catalog::ddl::{Ddl, have_same_items};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::Oid;
use redoubt_sql::tree::{AlterDefaultPrivileges, DropBehavior, ObjectType, RoleSpec};
use redoubt_statement::scope::StatementScope;
use redoubt_statement::transaction::Transaction;
use redoubt_version::Behavior;

/// Changes the default privileges for objects that the given roles create in the future.
pub fn alter_default_privileges(tx: Transaction<'_>, alter: &AlterDefaultPrivileges) -> PgResult<()> {
    tx.ensure_transaction()?;
    let scope = StatementScope::current(tx)?;
    let invalid = |message: &str| PgError::new(code::INVALID_GRANT_OPERATION, message);
    let grant = &alter.action;
    let (letter, kind) = match grant.object {
        ObjectType::Table => ('r', AclObjectKind::Table),
        ObjectType::Sequence => ('S', AclObjectKind::Sequence),
        ObjectType::LargeObject => ('L', AclObjectKind::LargeObject),
        ObjectType::Type => ('T', AclObjectKind::Type),
        ObjectType::Schema => ('n', AclObjectKind::Schema),
        ObjectType::Function | ObjectType::Routine => ('f', AclObjectKind::Function),
        other => {
            let what = format!("ALTER DEFAULT PRIVILEGES ON {}S", other.tag_name());
            return Err(PgError::unsupported(what));
        }
    };
    if matches!(letter, 'n' | 'L') && !alter.schemas.is_empty() {
        let kind = grant.object.tag_name();
        return Err(invalid(&format!("cannot use IN SCHEMA clause when using GRANT/REVOKE ON {kind}S")));
    }
    let wanted = parse_privileges(grant)?;
    if !wanted.column_privileges.is_empty() {
        return Err(invalid("default privileges cannot be set for columns"));
    }
    let privileges = if wanted.is_all_privileges {
        kind.privileges_for_all_keyword(grant.is_grant)
    } else {
        wanted.privileges
    };
    if !kind.privileges_in_any_version().contains(privileges) {
        return Err(invalid("invalid privilege type USAGE for relation"));
    }
    let mut grantees = Vec::with_capacity(grant.grantees.len());
    for grantee in &grant.grantees {
        grantees.push(match grantee {
            RoleSpec::Public => 0,
            role => role_oid(&scope, role)?,
        });
    }
    let mut roles = Vec::new();
    for role in &alter.roles {
        let role = role_oid(&scope, role)?;
        if !Behavior::MembershipsByGrantor.is_enabled() {
            check_can_set_role(&scope, role)?;
        } else if !scope.catalog().has_privileges_of(tx.session_info.user_oid(), role)? {
            return Err(super::role::permission_denied_error(
                "permission denied to change default privileges".into(),
            ));
        }
        roles.push(role);
    }
    if roles.is_empty() {
        roles.push(tx.session_info.user_oid());
    }
    let mut schemas = Vec::new();
    for schema in &alter.schemas {
        schemas.push(scope.require_schema_by_name(schema.as_str())?);
    }
    if schemas.is_empty() {
        schemas.push(0);
    }
    for role in roles {
        for schema in &schemas {
            let scope = StatementScope::current(tx)?;
            let ddl = Ddl::new(scope.store(), &scope.search_path);
            let default = match schema {
                0 => Acl::default_for_kind(kind, role),
                _ => Acl(Vec::new().into()),
            };
            let known = ddl.find_default_acl(role, *schema, letter)?;
            let old = known.map_or_else(|| default.clone(), |(_, row)| row.defaclacl);
            let new = updated_default_acl(&old, role, privileges, &grantees, alter)?;
            let kept = (!have_same_items(&new, &default)).then_some(new);
            ddl.set_default_acl(role, *schema, letter, kept)?;
        }
    }
    Ok(())
}

/// Returns the default ACL after applying the change. The grantor is the role that will own the future objects.
fn updated_default_acl(
    old: &Acl,
    role: Oid,
    privileges: Privileges,
    grantees: &[Oid],
    alter: &AlterDefaultPrivileges,
) -> PgResult<Acl> {
    let grant = &alter.action;
    let mut items = old.0.to_vec();
    for grantee in grantees {
        if grant.is_grant && grant.grant_option && *grantee == 0 {
            let message = "grant options can only be granted to roles";
            return Err(PgError::new(code::INVALID_GRANT_OPERATION, message));
        }
        let only = |yes: bool| if yes { privileges } else { Privileges::NONE };
        let item = AclItem {
            grantee: *grantee,
            grantor: role,
            privileges: only(grant.is_grant || !grant.grant_option),
            grant_options: only(!grant.is_grant || grant.grant_option),
        };
        match grant.is_grant {
            true => add_privileges(&mut items, item, role)?,
            false => remove_privileges(&mut items, item, role, grant.behavior == DropBehavior::Cascade)?,
        }
    }
    items.sort_by_key(|item| (item.grantee, item.grantor));
    Ok(Acl(items.into()))
}
