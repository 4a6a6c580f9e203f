//! Refuses a statement on a branch if the next login would undo its changes to roles.

use super::{NEWEST_ROLES, Role, Roles, is_branch_role, is_harmless, read_roles};
use redoubt_catalog::rows::PgAuthid;
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::Oid;
use redoubt_sql::tree::{ObjectType, UtilityStatement};
use redoubt_statement::branch_mode::BranchMode;
use redoubt_statement::scope::StatementScope;
use redoubt_statement::transaction::Transaction;

/// A branch's roles as they were before a statement. Comparing its effects lets a statement pass that changes nothing.
pub(crate) struct RolesBeforeStatement(Roles);

impl RolesBeforeStatement {
    /// Returns `None` unless this is a branch and the statement can change roles.
    pub(crate) fn read(tx: Transaction<'_>, utility: &UtilityStatement) -> PgResult<Option<Self>> {
        if BranchMode::branch_name().is_none() || !may_change_roles(utility) {
            return Ok(None);
        }
        tx.ensure_transaction()?;
        Ok(Some(Self(read_roles(StatementScope::current(tx)?.catalog())?)))
    }

    /// Fails with `0A000` if the statement has changed what the branch takes from its parent.
    pub(crate) fn check_changes_last(self, tx: Transaction<'_>) -> PgResult<()> {
        tx.txn().advance_command()?;
        let scope = StatementScope::current(tx)?;
        let (before, after) = (&self.0, &read_roles(scope.catalog())?);
        let newest = NEWEST_ROLES.lock().clone();
        let parent = &newest.ok_or_else(|| PgError::internal("the branch has no roles of its parent"))?.roles;
        let rows = scope.catalog().scan::<PgAuthid>()?;
        let with_password =
            Vec::from_iter(rows.iter().filter(|row| row.rolpassword.is_some()).map(|row| row.oid));
        for (oid, role) in before.iter().filter(|(oid, _)| !is_branch_role(**oid, parent)) {
            let now = copied_part(*oid, after, parent);
            // A concurrent login may have made the change, by copying the parent's.
            let is_changed = now != copied_part(*oid, before, parent) && now.as_ref() != parent.get(oid);
            if is_changed || with_password.contains(oid) {
                return Err(refusal(&role.name).hint("Change the role on the parent."));
            }
            let was_harmful = harmful_memberships(*oid, before, parent);
            if let Some(group) =
                harmful_memberships(*oid, after, parent).iter().find(|one| !was_harmful.contains(one))
            {
                return Err(refusal(&role.name).hint(format!(
                    "Role \"{}\" would give it an attribute or a role that it lacks on the parent.",
                    after[group].name
                )));
            }
        }
        Ok(())
    }
}

fn may_change_roles(utility: &UtilityStatement) -> bool {
    use UtilityStatement::{
        AlterGroup, AlterRole, AlterRoleSet, CreateRole, DropOwned, DropRole, GrantRole, Rename,
    };
    match utility {
        Rename(rename) => rename.object == ObjectType::Role,
        AlterGroup { .. } | AlterRole { .. } | AlterRoleSet { .. } | CreateRole { .. } => true,
        other => matches!(other, DropOwned { .. } | DropRole { .. } | GrantRole(_)),
    }
}

/// Returns a role without its memberships in roles that were created on the branch.
fn copied_part(oid: Oid, roles: &Roles, parent: &Roles) -> Option<Role> {
    let mut role = roles.get(&oid)?.clone();
    role.memberships.retain(|group, _| !is_branch_role(*group, parent));
    Some(role)
}

/// Returns the roles of the branch from which the next login would remove `member`.
fn harmful_memberships(member: Oid, roles: &Roles, parent: &Roles) -> Vec<Oid> {
    let groups = roles.get(&member).into_iter().flat_map(|role| role.memberships.keys().copied());
    let is_own = |group: &Oid| is_branch_role(*group, parent) && roles.contains_key(group);
    groups.filter(|group| is_own(group) && !is_harmless(member, *group, parent, roles)).collect()
}

fn refusal(role: &str) -> PgError {
    PgError::new(code::FEATURE_NOT_SUPPORTED, format!("cannot change role \"{role}\" on a branch"))
        .detail("A branch takes the names, passwords, attributes and memberships of its parent's roles at each login.")
}
