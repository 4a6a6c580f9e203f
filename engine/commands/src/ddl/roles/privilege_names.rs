//! The privilege names in GRANT and REVOKE, and which privileges apply to each object type.

use redoubt_catalog::acl::{AclObjectKind, Privileges};
use redoubt_error::{PgError, PgResult, code};
use redoubt_sql::tree::{Grant, Ident, ObjectType};

/// The privileges listed in a GRANT or REVOKE.
pub(crate) struct RequestedPrivileges {
    /// Whether ALL PRIVILEGES was specified.
    pub is_all_privileges: bool,
    /// The privileges on the objects as a whole.
    pub privileges: Privileges,
    /// Column privileges, each with the names of its columns.
    pub column_privileges: Vec<(Privileges, Vec<Ident>)>,
}

const PRIVILEGE_NAMES: &[(&str, Privileges)] = &[
    ("insert", Privileges::INSERT),
    ("select", Privileges::SELECT),
    ("update", Privileges::UPDATE),
    ("delete", Privileges::DELETE),
    ("truncate", Privileges::TRUNCATE),
    ("references", Privileges::REFERENCES),
    ("trigger", Privileges::TRIGGER),
    ("maintain", Privileges::MAINTAIN),
    ("execute", Privileges::EXECUTE),
    ("usage", Privileges::USAGE),
    ("create", Privileges::CREATE),
    ("temporary", Privileges::TEMPORARY),
    ("temp", Privileges::TEMPORARY),
    ("connect", Privileges::CONNECT),
    ("set", Privileges::SET),
    ("alter system", Privileges::ALTER_SYSTEM),
];

/// Parses the privilege list of a statement.
///
/// # Errors
/// `42601` for an unknown privilege, `0LP01` for one that does not apply to the object type.
pub(crate) fn parse_privileges(grant: &Grant) -> PgResult<RequestedPrivileges> {
    let mut wanted = RequestedPrivileges {
        is_all_privileges: grant.privileges.is_empty(),
        privileges: Privileges::NONE,
        column_privileges: Vec::new(),
    };
    let (allowed, word) = applicable_privileges(grant.object)?;
    for privilege in &grant.privileges {
        let invalid = |word: &str, place: &str| {
            let message = format!("invalid privilege type {} for {place}", word.to_uppercase());
            PgError::new(code::INVALID_GRANT_OPERATION, message)
        };
        let one = match &privilege.name {
            None => Privileges::ALL_COLUMN,
            Some(name) => privilege_by_name(name)?,
        };
        let shown = privilege.name.as_ref().map_or("all", Ident::as_str);
        if privilege.columns.is_empty() {
            if !allowed.contains(one) {
                return Err(invalid(shown, word));
            }
            wanted.privileges = wanted.privileges.union(one);
            continue;
        }
        if grant.object != ObjectType::Table {
            let message = "column privileges are only valid for relations";
            return Err(PgError::new(code::INVALID_GRANT_OPERATION, message));
        }
        if !Privileges::ALL_COLUMN.contains(one) {
            return Err(invalid(shown, "column"));
        }
        wanted.column_privileges.push((one, privilege.columns.clone()));
    }
    Ok(wanted)
}

fn privilege_by_name(name: &Ident) -> PgResult<Privileges> {
    let found = PRIVILEGE_NAMES.iter().find(|(word, _)| *word == name.as_str());
    found.map(|(_, privileges)| *privileges).ok_or_else(|| {
        PgError::new(code::SYNTAX_ERROR, format!("unrecognized privilege type \"{}\"", name.name))
    })
}

/// Returns the privileges that apply to an object type, and the type's name for error messages.
fn applicable_privileges(object: ObjectType) -> PgResult<(Privileges, &'static str)> {
    Ok(match object {
        // GRANT ON TABLE also accepts sequences.
        ObjectType::Table => {
            (AclObjectKind::Table.privileges_in_any_version().union(Privileges::ALL_SEQUENCE), "relation")
        }
        ObjectType::Sequence => (Privileges::ALL_SEQUENCE, "sequence"),
        ObjectType::Database => (Privileges::ALL_DATABASE, "database"),
        ObjectType::Domain => (Privileges::USAGE, "domain"),
        ObjectType::Function => (Privileges::EXECUTE, "function"),
        ObjectType::Procedure => (Privileges::EXECUTE, "procedure"),
        ObjectType::Routine => (Privileges::EXECUTE, "routine"),
        ObjectType::Language => (Privileges::USAGE, "language"),
        ObjectType::Parameter => (AclObjectKind::Parameter.all_privileges(), "parameter"),
        ObjectType::Schema => (Privileges::ALL_SCHEMA, "schema"),
        ObjectType::Tablespace => (Privileges::CREATE, "tablespace"),
        ObjectType::Type => (Privileges::USAGE, "type"),
        ObjectType::ForeignDataWrapper => (Privileges::USAGE, "foreign-data wrapper"),
        ObjectType::ForeignServer => (Privileges::USAGE, "foreign server"),
        ObjectType::LargeObject => (AclObjectKind::LargeObject.all_privileges(), "large object"),
        other => return Err(PgError::unsupported(format!("GRANT ON {}", other.tag_name()))),
    })
}

/// Returns the name of an object type for error messages.
pub(crate) fn object_type_name(kind: AclObjectKind) -> &'static str {
    match kind {
        AclObjectKind::Table => "table",
        AclObjectKind::Column => "column",
        AclObjectKind::Sequence => "sequence",
        AclObjectKind::Database => "database",
        AclObjectKind::Function => "function",
        AclObjectKind::Language => "language",
        AclObjectKind::LargeObject => "large object",
        AclObjectKind::Schema => "schema",
        AclObjectKind::Tablespace => "tablespace",
        AclObjectKind::ForeignDataWrapper => "foreign-data wrapper",
        AclObjectKind::ForeignServer => "foreign server",
        AclObjectKind::Type => "type",
        AclObjectKind::Parameter => "parameter",
    }
}
