//! Adds privileges to and removes them from an access control list (`aclupdate`, `recursive_revoke` and
//! `select_best_grantor` in PostgreSQL's src/backend/utils/adt/acl.c).

use redoubt_catalog::acl::{Acl, AclItem, Privileges};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::Oid;

/// Adds an item's privileges and grant options to an ACL.
///
/// # Errors
/// `0LP01` if grant options would be granted back to their own grantor.
pub(crate) fn add_privileges(acl: &mut Vec<AclItem>, item: AclItem, owner: Oid) -> PgResult<()> {
    if !item.grant_options.is_empty() {
        check_circularity(acl, &item, owner)?;
    }
    let known = find_or_insert(acl, &item);
    acl[known].privileges = acl[known].privileges.union(item.privileges);
    acl[known].grant_options = acl[known].grant_options.union(item.grant_options);
    remove_if_empty(acl, known);
    Ok(())
}

/// Removes an item's privileges and grant options from an ACL. With `cascade`, also revokes the privileges that were
/// granted using a removed option.
///
/// # Errors
/// `2BP01` if such dependent privileges exist and `cascade` is false.
pub(crate) fn remove_privileges(
    acl: &mut Vec<AclItem>,
    item: AclItem,
    owner: Oid,
    cascade: bool,
) -> PgResult<()> {
    let known = find_or_insert(acl, &item);
    let before = acl[known].grant_options;
    acl[known].privileges = acl[known].privileges.minus(item.privileges);
    acl[known].grant_options = before.minus(item.grant_options);
    let lost = before.minus(acl[known].grant_options);
    remove_if_empty(acl, known);
    if lost.is_empty() { Ok(()) } else { revoke_dependent_grants(acl, item.grantee, lost, owner, cascade) }
}

fn find_or_insert(acl: &mut Vec<AclItem>, item: &AclItem) -> usize {
    let same = |other: &AclItem| (other.grantee, other.grantor) == (item.grantee, item.grantor);
    acl.iter().position(same).unwrap_or_else(|| {
        let none = Privileges::NONE;
        acl.push(AclItem { privileges: none, grant_options: none, ..*item });
        acl.len() - 1
    })
}

fn remove_if_empty(acl: &mut Vec<AclItem>, at: usize) {
    if acl[at].privileges.is_empty() && acl[at].grant_options.is_empty() {
        acl.remove(at);
    }
}

/// Returns the grant options that the ACL gives directly to a role.
fn direct_grant_options(acl: &[AclItem], role: Oid) -> Privileges {
    acl.iter()
        .filter(|item| item.grantee == role)
        .fold(Privileges::NONE, |all, item| all.union(item.grant_options))
}

fn revoke_dependent_grants(
    acl: &mut Vec<AclItem>,
    grantor: Oid,
    lost: Privileges,
    owner: Oid,
    cascade: bool,
) -> PgResult<()> {
    // The owner never loses the right to grant.
    if grantor == owner {
        return Ok(());
    }
    let lost = lost.minus(direct_grant_options(acl, grantor));
    while !lost.is_empty() {
        let depends =
            |item: &AclItem| item.grantor == grantor && !item.privileges.intersection(lost).is_empty();
        let Some(found) = acl.iter().find(|item| depends(item)).copied() else { break };
        if !cascade {
            return Err(PgError::new(code::DEPENDENT_OBJECTS_STILL_EXIST, "dependent privileges exist")
                .hint("Use CASCADE to revoke them too."));
        }
        let item = AclItem { privileges: lost, grant_options: lost, ..found };
        remove_privileges(acl, item, owner, cascade)?;
    }
    Ok(())
}

/// Checks that grant options are not being granted back to a role that the grantor got them from.
fn check_circularity(acl: &[AclItem], item: &AclItem, owner: Oid) -> PgResult<()> {
    if item.grantor == owner {
        return Ok(());
    }
    // Check whether the grantor would still have these options if the grantee had none.
    let mut rest = acl.to_vec();
    while let Some(held) =
        rest.iter().find(|other| other.grantee == item.grantee && !other.grant_options.is_empty())
    {
        let held = AclItem { privileges: held.grant_options, ..*held };
        remove_privileges(&mut rest, held, owner, true)?;
    }
    if item.grant_options.minus(direct_grant_options(&rest, item.grantor)).is_empty() {
        return Ok(());
    }
    Err(PgError::new(
        code::INVALID_GRANT_OPERATION,
        "grant options cannot be granted back to your own grantor",
    ))
}

/// Chooses the role to record as the grantor. Returns that role, and the subset of the requested privileges that it may
/// grant. `roles` is the current role followed by the roles it is a member of. If `acts_as_owner` is set, the grantor
/// is the object's owner. Otherwise it is the first of `roles` that can grant the most privileges.
pub(crate) fn select_best_grantor(
    acl: &Acl,
    owner: Oid,
    roles: &[Oid],
    acts_as_owner: bool,
    requested: Privileges,
) -> (Oid, Privileges) {
    if acts_as_owner {
        return (owner, requested);
    }
    let mut best = (roles[0], Privileges::NONE);
    for role in roles {
        let may = direct_grant_options(&acl.0, *role).intersection(requested);
        if may == requested {
            return (*role, may);
        }
        if may.0.count_ones() > best.1.0.count_ones() {
            best = (*role, may);
        }
    }
    best
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse_items(text: &str) -> Vec<AclItem> {
        text.split_whitespace().map(|item| AclItem::from_stored(item).unwrap()).collect()
    }

    fn format_acl(acl: &[AclItem]) -> String {
        acl.iter().map(ToString::to_string).collect::<Vec<_>>().join(" ")
    }

    fn assert_acl_change(
        change: fn(&mut Vec<AclItem>, AclItem) -> PgResult<()>,
        before: &str,
        item: &str,
        expect: &str,
    ) {
        let mut acl = parse_items(before);
        let change = change(&mut acl, parse_items(item)[0]);
        let found = match change {
            Ok(()) => format_acl(&acl),
            Err(error) => error.message().to_string(),
        };
        assert_eq!(found, expect, "{before} with {item}");
    }

    #[test]
    fn privileges_are_added_to_the_grantees_item() {
        let add_owned = |acl: &mut Vec<AclItem>, item| add_privileges(acl, item, 10);
        assert_acl_change(add_owned, "10=arwdDxt/10", "11=r/10", "10=arwdDxt/10 11=r/10");
        assert_acl_change(add_owned, "10=r/10 11=r/10", "11=w/10", "10=r/10 11=rw/10");
        assert_acl_change(add_owned, "10=r/10 11=r/10", "11=r*/10", "10=r/10 11=r*/10");
        assert_acl_change(
            add_owned,
            "11=r*/10 12=r*/11",
            "11=r*/12",
            "grant options cannot be granted back to your own grantor",
        );
    }

    #[test]
    fn revoking_a_grant_option_revokes_dependent_grants() {
        let restrict = |acl: &mut Vec<AclItem>, item| remove_privileges(acl, item, 10, false);
        let cascade = |acl: &mut Vec<AclItem>, item| remove_privileges(acl, item, 10, true);
        assert_acl_change(restrict, "10=r/10 11=rw/10", "11=w/10", "10=r/10 11=r/10");
        assert_acl_change(restrict, "10=r/10 11=r/10", "11=r/10", "10=r/10");
        assert_acl_change(restrict, "11=r*/10 12=r/11", "11=r*/10", "dependent privileges exist");
        assert_acl_change(cascade, "11=r*/10 12=r*/11 13=r/12", "11=r*/10", "");
        assert_acl_change(cascade, "11=r*w/10 12=r/11", "11=r*/10", "11=w/10");
    }

    #[test]
    fn members_of_the_owning_role_grant_as_the_owner() {
        let acl = Acl(parse_items("10=rw/10 11=r*/10 12=r*w*/10").into());
        let wanted = Privileges::SELECT.union(Privileges::UPDATE);
        assert_eq!(select_best_grantor(&acl, 10, &[13, 11], true, wanted), (10, wanted));
        assert_eq!(select_best_grantor(&acl, 10, &[13, 11], false, wanted), (11, Privileges::SELECT));
        assert_eq!(select_best_grantor(&acl, 10, &[13, 11, 12], false, wanted), (12, wanted));
        assert_eq!(select_best_grantor(&acl, 10, &[13], false, wanted), (13, Privileges::NONE));
    }
}
