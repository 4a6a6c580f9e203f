//! Access privileges: PostgreSQL's `aclitem` (src/include/utils/acl.h).
//!
//! A datum stores an `aclitem` as text with role OIDs instead of role names (`10=arwd/10`, `=r/10` for PUBLIC), so
//! renaming a role does not rewrite any ACL. The names are substituted on output, by code that has access to the
//! catalogs.

use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::Oid;
use redoubt_version::Behavior;
use std::fmt;
use std::sync::Arc;

/// A set of privileges: one bit each, at PostgreSQL's positions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Privileges(pub u32);

impl Privileges {
    /// INSERT, written `a` in an ACL.
    pub const INSERT: Self = Self(1 << 0);
    /// SELECT, written `r` in an ACL.
    pub const SELECT: Self = Self(1 << 1);
    /// UPDATE, written `w` in an ACL.
    pub const UPDATE: Self = Self(1 << 2);
    /// DELETE, written `d` in an ACL.
    pub const DELETE: Self = Self(1 << 3);
    /// TRUNCATE, written `D` in an ACL.
    pub const TRUNCATE: Self = Self(1 << 4);
    /// REFERENCES, written `x` in an ACL.
    pub const REFERENCES: Self = Self(1 << 5);
    /// TRIGGER, written `t` in an ACL.
    pub const TRIGGER: Self = Self(1 << 6);
    /// EXECUTE, written `X` in an ACL.
    pub const EXECUTE: Self = Self(1 << 7);
    /// USAGE, written `U` in an ACL.
    pub const USAGE: Self = Self(1 << 8);
    /// CREATE, written `C` in an ACL.
    pub const CREATE: Self = Self(1 << 9);
    /// TEMPORARY, written `T` in an ACL.
    pub const TEMPORARY: Self = Self(1 << 10);
    /// CONNECT, written `c` in an ACL.
    pub const CONNECT: Self = Self(1 << 11);
    /// SET, written `s` in an ACL.
    pub const SET: Self = Self(1 << 12);
    /// ALTER SYSTEM, written `A` in an ACL.
    pub const ALTER_SYSTEM: Self = Self(1 << 13);
    /// MAINTAIN (added in PostgreSQL 17), written `m` in an ACL. In a version 15 cluster, ALL does not include it, and
    /// owners have it without an ACL entry.
    pub const MAINTAIN: Self = Self(1 << 14);

    /// The empty set of privileges.
    pub const NONE: Self = Self(0);
    /// All table privileges.
    pub const ALL_TABLE: Self = Self(0x7f);
    /// All column privileges.
    pub const ALL_COLUMN: Self = Self(1 | 2 | 4 | 32);
    /// All sequence privileges.
    pub const ALL_SEQUENCE: Self = Self(2 | 4 | 256);
    /// All database privileges.
    pub const ALL_DATABASE: Self = Self(512 | 1024 | 2048);
    /// All schema privileges.
    pub const ALL_SCHEMA: Self = Self(256 | 512);

    /// Returns the privileges that are in either set.
    pub const fn union(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    /// Returns the privileges that are in both sets.
    pub const fn intersection(self, other: Self) -> Self {
        Self(self.0 & other.0)
    }

    /// Returns the privileges that are in `self` but not in `other`.
    pub const fn minus(self, other: Self) -> Self {
        Self(self.0 & !other.0)
    }

    /// Whether this set includes every privilege in `other`.
    pub const fn contains(self, other: Self) -> bool {
        self.0 & other.0 == other.0
    }

    /// Whether the set is empty.
    pub const fn is_empty(self) -> bool {
        self.0 == 0
    }
}

/// The letters of the privileges, in bit order.
const PRIVILEGE_LETTERS: &[u8; 15] = b"arwdDxtXUCTcsAm";

/// The bootstrap superuser, who counts as the owner of configuration parameters.
pub const PARAMETER_OWNER_OID: Oid = 10;

/// Privileges that one role granted to another.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct AclItem {
    /// The role that holds the privileges; 0 is PUBLIC.
    pub grantee: Oid,
    /// The role that granted the privileges.
    pub grantor: Oid,
    /// The granted privileges.
    pub privileges: Privileges,
    /// The privileges that the grantee may grant to others (WITH GRANT OPTION).
    pub grant_options: Privileges,
}

impl fmt::Display for AclItem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.grantee != 0 {
            write!(f, "{}", self.grantee)?;
        }
        f.write_str("=")?;
        write_privileges(f, self.privileges, self.grant_options)?;
        write!(f, "/{}", self.grantor)
    }
}

fn write_privileges(f: &mut impl fmt::Write, all: Privileges, options: Privileges) -> fmt::Result {
    for (bit, letter) in PRIVILEGE_LETTERS.iter().enumerate() {
        let one = Privileges(1 << bit);
        if all.contains(one) {
            f.write_char(char::from(*letter))?;
            if options.contains(one) {
                f.write_char('*')?;
            }
        }
    }
    Ok(())
}

impl AclItem {
    /// Parses `grantee=privileges/grantor`. `role` resolves the text of a role to its OID.
    ///
    /// # Errors
    /// `22P02` if the text is not a valid `aclitem`, or any error from `role`.
    pub fn parse(text: &str, mut role: impl FnMut(&str) -> PgResult<Oid>) -> PgResult<AclItem> {
        let bad =
            || PgError::new(code::INVALID_TEXT_REPRESENTATION, format!("malformed aclitem: \"{text}\""));
        let (grantee, rest) = text.split_once('=').ok_or_else(bad)?;
        let (letters, grantor) = rest.split_once('/').ok_or_else(bad)?;
        let mut privileges = 0;
        let mut grant_options = 0;
        let mut last = 0;
        for letter in letters.bytes() {
            if letter == b'*' {
                grant_options |= last;
                continue;
            }
            let bit = PRIVILEGE_LETTERS.iter().position(|known| *known == letter).ok_or_else(bad)?;
            last = 1 << bit;
            privileges |= last;
        }
        Ok(AclItem {
            grantee: if grantee.is_empty() { 0 } else { role(grantee)? },
            grantor: role(grantor)?,
            privileges: Privileges(privileges),
            grant_options: Privileges(grant_options),
        })
    }

    /// Parses the stored form, in which roles are written as OIDs.
    ///
    /// # Errors
    /// `22P02` if the text is malformed.
    pub fn from_stored(text: &str) -> PgResult<AclItem> {
        AclItem::parse(text, |role| {
            role.parse().map_err(|_| {
                PgError::new(code::INVALID_TEXT_REPRESENTATION, format!("malformed aclitem: \"{text}\""))
            })
        })
    }

    /// Formats the item as clients see it, with role names instead of OIDs.
    pub fn to_text(&self, mut role_name: impl FnMut(Oid) -> String) -> String {
        let mut text = if self.grantee == 0 { String::new() } else { role_name(self.grantee) };
        text.push('=');
        write_privileges(&mut text, self.privileges, self.grant_options).expect("a String takes all writes");
        text.push('/');
        text.push_str(&role_name(self.grantor));
        text
    }
}

/// An access control list: the privileges granted on one object. Where an ACL column is NULL, the object has the
/// default privileges for its kind.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct Acl(pub Arc<[AclItem]>);

/// The kinds of object that have privileges. Each kind has a default ACL.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AclObjectKind {
    /// A table, view, materialized view or foreign table.
    Table,
    /// A column of a relation. Its default ACL is empty.
    Column,
    /// A sequence (GRANT ... ON SEQUENCE).
    Sequence,
    /// A database (GRANT ... ON DATABASE).
    Database,
    /// A function, procedure or aggregate.
    Function,
    /// A procedural language (GRANT ... ON LANGUAGE).
    Language,
    /// A large object (GRANT ... ON LARGE OBJECT).
    LargeObject,
    /// A schema (GRANT ... ON SCHEMA).
    Schema,
    /// A tablespace (GRANT ... ON TABLESPACE).
    Tablespace,
    /// A foreign-data wrapper (GRANT ... ON FOREIGN DATA WRAPPER).
    ForeignDataWrapper,
    /// A foreign server (GRANT ... ON FOREIGN SERVER).
    ForeignServer,
    /// A data type or a domain.
    Type,
    /// A configuration parameter (GRANT ... ON PARAMETER).
    Parameter,
}

impl AclObjectKind {
    /// Returns every privilege that applies to this kind of object in any supported PostgreSQL version.
    pub fn privileges_in_any_version(self) -> Privileges {
        if self == AclObjectKind::Table {
            self.all_privileges().union(Privileges::MAINTAIN)
        } else {
            self.all_privileges()
        }
    }

    /// Returns the privileges that GRANT ALL grants or, if `is_grant` is false, that REVOKE ALL revokes.
    pub fn privileges_for_all_keyword(self, is_grant: bool) -> Privileges {
        if is_grant { self.all_privileges() } else { self.privileges_in_any_version() }
    }

    /// Returns the privileges that apply to this kind of object in the cluster's PostgreSQL version.
    pub fn all_privileges(self) -> Privileges {
        match self {
            AclObjectKind::Table if Behavior::MaintainPrivilege.is_enabled() => {
                Privileges::ALL_TABLE.union(Privileges::MAINTAIN)
            }
            AclObjectKind::Table => Privileges::ALL_TABLE,
            AclObjectKind::Column => Privileges::ALL_COLUMN,
            AclObjectKind::Sequence => Privileges::ALL_SEQUENCE,
            AclObjectKind::Database => Privileges::ALL_DATABASE,
            AclObjectKind::Schema => Privileges::ALL_SCHEMA,
            AclObjectKind::Function => Privileges::EXECUTE,
            AclObjectKind::LargeObject => Privileges::SELECT.union(Privileges::UPDATE),
            AclObjectKind::Tablespace => Privileges::CREATE,
            AclObjectKind::Parameter => Privileges::SET.union(Privileges::ALTER_SYSTEM),
            AclObjectKind::Language
            | AclObjectKind::ForeignDataWrapper
            | AclObjectKind::ForeignServer
            | AclObjectKind::Type => Privileges::USAGE,
        }
    }

    /// Returns the privileges that PUBLIC has by default on a new object of this kind.
    pub fn default_public_privileges(self) -> Privileges {
        match self {
            AclObjectKind::Database => Privileges::TEMPORARY.union(Privileges::CONNECT),
            AclObjectKind::Function => Privileges::EXECUTE,
            AclObjectKind::Language | AclObjectKind::Type => Privileges::USAGE,
            _ => Privileges::NONE,
        }
    }
}

impl Acl {
    /// Returns the default ACL, which applies when an object's ACL column is NULL: PUBLIC's default privileges, and all
    /// privileges for the owner.
    pub fn default_for_kind(kind: AclObjectKind, owner: Oid) -> Acl {
        let item = |grantee, privileges| AclItem {
            grantee,
            grantor: owner,
            privileges,
            grant_options: Privileges::NONE,
        };
        let mut items = Vec::new();
        if !kind.default_public_privileges().is_empty() {
            items.push(item(0, kind.default_public_privileges()));
        }
        if kind != AclObjectKind::Column {
            items.push(item(owner, kind.all_privileges()));
        }
        Acl(items.into())
    }

    /// Returns this ACL after an ownership change: `new` replaces `old` as both grantee and grantor.
    pub fn with_owner(&self, old: Oid, new: Oid) -> Acl {
        let moved = |role| if role == old { new } else { role };
        self.with_roles(|item| (moved(item.grantee), moved(item.grantor)))
    }

    /// Returns this ACL of a column, with `owner` in the place of each grantor that has no grant option for its entry,
    /// here or in the table's ACL.
    pub fn with_valid_grantors(&self, of_table: Option<&Acl>, owner: Oid) -> Acl {
        self.with_roles(|item| {
            let all = self.0.iter().chain(of_table.into_iter().flat_map(|acl| acl.0.iter()));
            let held = all.filter(|held| held.grantee == item.grantor);
            let options = held.fold(Privileges::NONE, |options, held| options.union(held.grant_options));
            (item.grantee, if options.contains(item.privileges) { item.grantor } else { owner })
        })
    }

    /// Gives each entry a new grantee and grantor, and merges the entries that then have the same.
    fn with_roles(&self, grantee_and_grantor: impl Fn(&AclItem) -> (Oid, Oid)) -> Acl {
        let mut items: Vec<AclItem> = Vec::with_capacity(self.0.len());
        for item in self.0.iter() {
            let (grantee, grantor) = grantee_and_grantor(item);
            match items.iter_mut().find(|known| (known.grantee, known.grantor) == (grantee, grantor)) {
                Some(known) => {
                    known.privileges = known.privileges.union(item.privileges);
                    known.grant_options = known.grant_options.union(item.grant_options);
                }
                None => items.push(AclItem { grantee, grantor, ..*item }),
            }
        }
        Acl(items.into())
    }

    /// Returns the union of the privileges of PUBLIC and of every role for which `is_member` is true. The caller must
    /// handle the owner's implicit grant options.
    pub fn effective_privileges(&self, mut is_member: impl FnMut(Oid) -> bool) -> Privileges {
        let mut held = Privileges::NONE;
        for item in self.0.iter() {
            if !held.contains(item.privileges) && (item.grantee == 0 || is_member(item.grantee)) {
                held = held.union(item.privileges);
            }
        }
        held
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check_parse(text: &str, expect: Option<AclItem>) {
        let found = AclItem::from_stored(text);
        assert_eq!(found.as_ref().ok(), expect.as_ref(), "{text}");
        if let Ok(item) = found {
            assert_eq!(item.to_string(), text);
        }
    }

    #[test]
    fn acl_items_are_parsed_and_printed() {
        let item = |grantee, grantor, privileges, grant_options| {
            Some(AclItem {
                grantee,
                grantor,
                privileges: Privileges(privileges),
                grant_options: Privileges(grant_options),
            })
        };
        check_parse("10=arwdDxt/10", item(10, 10, 0x7f, 0));
        check_parse("=r/10", item(0, 10, 2, 0));
        check_parse("11=r*w/10", item(11, 10, 6, 2));
        check_parse("11=/10", item(11, 10, 0, 0));
        check_parse("11=q/10", None);
        check_parse("11", None);
        check_parse("x=r/10", None);
        check_parse("11=r/", None);
    }

    #[test]
    fn effective_privileges_combine_public_and_role_grants() {
        let acl = Acl(["=r/10", "11=w/10", "12=d/10"].map(|t| AclItem::from_stored(t).unwrap()).into());
        assert_eq!(acl.effective_privileges(|_| false), Privileges::SELECT);
        assert_eq!(acl.effective_privileges(|role| role == 12), Privileges::SELECT.union(Privileges::DELETE));
    }

    #[test]
    fn the_owner_replaces_only_grantors_without_a_grant_option() {
        let acl =
            |items: &[&str]| Acl(items.iter().map(|item| AclItem::from_stored(item).unwrap()).collect());
        let column = acl(&["12=r*/11", "12=w/10", "13=r/12", "14=w/15", "11=a/11"]);
        let mended = column.with_valid_grantors(Some(&acl(&["15=w*/10"])), 10);
        assert_eq!(mended.0, acl(&["12=r*w/10", "13=r/12", "14=w/15", "11=a/10"]).0);
    }

    #[test]
    fn default_acls_match_postgresql() {
        let shown = |kind| {
            let acl = Acl::default_for_kind(kind, 10);
            acl.0.iter().map(ToString::to_string).collect::<Vec<_>>().join(",")
        };
        assert_eq!(shown(AclObjectKind::Database), "=Tc/10,10=CTc/10");
        assert_eq!(shown(AclObjectKind::Function), "=X/10,10=X/10");
        assert_eq!(shown(AclObjectKind::Table), "10=arwdDxt/10");
        assert_eq!(shown(AclObjectKind::Schema), "10=UC/10");
        assert_eq!(shown(AclObjectKind::Column), "");
    }
}
