//! Types that only the system catalogs have: `aclitem`, `pg_node_tree` and other stored forms.

use crate::io::TypeIo;
use crate::{Datum, Env, Oid, RegKind};
use redoubt_error::{PgError, PgResult, code};
use redoubt_version::Behavior;

/// Defines the I/O functions of a type whose values only the server creates: input is rejected, and output is the
/// stored text.
macro_rules! stored_text {
    ($name:literal) => {
        TypeIo {
            input: |_, _, _| {
                let message = concat!("cannot accept a value of type ", $name);
                Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message))
            },
            output: |datum, _, out| {
                out.extend_from_slice(datum.as_str()?.as_bytes());
                Ok(())
            },
            recv: |_, _, _| {
                let message = concat!("cannot accept a value of type ", $name);
                Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message))
            },
            send: |datum, _, out| {
                out.extend_from_slice(datum.as_str()?.as_bytes());
                Ok(())
            },
        }
    };
}

/// I/O functions of `aclitem`. The datum is the text form with role OIDs instead of names, so that renaming a role
/// rewrites nothing.
pub(crate) static ACLITEM_IO: TypeIo = TypeIo {
    input: |text, _, env| parse_acl_item(text, env).map(Datum::text),
    output: |datum, env, out| write_acl_item(datum.as_str()?, env, out),
    recv: |_, _, _| Err(no_binary_io_error("input", "aclitem")),
    send: |_, _, _| Err(no_binary_io_error("output", "aclitem")),
};

/// I/O functions of `pg_node_tree`, which in Redoubt holds SQL text.
pub(crate) static NODE_TREE_IO: TypeIo = stored_text!("pg_node_tree");
/// I/O functions of `pg_ndistinct`.
pub(crate) static NDISTINCT_IO: TypeIo = stored_text!("pg_ndistinct");
/// I/O functions of `pg_dependencies`.
pub(crate) static DEPENDENCIES_IO: TypeIo = stored_text!("pg_dependencies");
/// I/O functions of `pg_mcv_list`.
pub(crate) static MCV_LIST_IO: TypeIo = TypeIo {
    output: crate::bytea::BYTEA_IO.output,
    send: crate::bytea::BYTEA_IO.send,
    ..stored_text!("pg_mcv_list")
};

#[cold]
fn no_binary_io_error(direction: &str, name: &str) -> PgError {
    let message = format!("no binary {direction} function available for type {name}");
    PgError::new(code::UNDEFINED_FUNCTION, message)
}

/// The privilege letters, in canonical order.
const PRIVILEGE_LETTERS: &str = "arwdDxtXUCTcsAm";
/// The bootstrap superuser, who initially owns all objects and is the default grantor.
const BOOTSTRAP_SUPERUSER: Oid = 10;

fn syntax_error(message: &str) -> PgError {
    PgError::new(code::INVALID_TEXT_REPRESENTATION, message)
}

/// Reads `[group|user] grantee=privileges[/grantor]` into the stored form (PostgreSQL's aclparse).
fn parse_acl_item(text: &str, env: &dyn Env) -> PgResult<String> {
    let (mut grantee, mut rest) = parse_identifier(text)?;
    if !rest.starts_with('=') && !grantee.is_empty() {
        // A keyword may precede the name.
        if grantee != "group" && grantee != "user" {
            return Err(syntax_error(&format!("unrecognized key word: \"{grantee}\""))
                .hint("ACL key word must be \"group\" or \"user\"."));
        }
        (grantee, rest) = parse_identifier(rest)?;
        if grantee.is_empty() {
            return Err(
                syntax_error("missing name").hint("A name must follow the \"group\" or \"user\" key word.")
            );
        }
    }
    let letters = rest.strip_prefix('=').ok_or_else(|| syntax_error("missing \"=\" sign"))?;
    let end = letters.find(|c: char| !c.is_ascii_alphabetic() && c != '*').unwrap_or(letters.len());
    let (letters, rest) = letters.split_at(end);
    if letters.chars().any(|c| c != '*' && !PRIVILEGE_LETTERS.contains(c)) {
        let listed = Behavior::MaintainPrivilege
            .select_if_enabled(PRIVILEGE_LETTERS, PRIVILEGE_LETTERS.trim_end_matches('m'));
        return Err(syntax_error(&format!("invalid mode character: must be one of \"{listed}\"")));
    }
    let (grantor, rest) = match rest.strip_prefix('/') {
        Some(rest) => {
            let (name, rest) = parse_identifier(rest)?;
            if name.is_empty() {
                return Err(syntax_error("a name must follow the \"/\" sign"));
            }
            (lookup_role(&name, env)?, rest)
        }
        None => {
            let message = format!("defaulting grantor to user ID {BOOTSTRAP_SUPERUSER}");
            env.send_notice(PgError::report(
                redoubt_error::Severity::Warning,
                code::INVALID_GRANTOR,
                message,
            ));
            (BOOTSTRAP_SUPERUSER, rest)
        }
    };
    if !rest.trim_start().is_empty() {
        return Err(syntax_error("extra garbage at the end of the ACL specification"));
    }
    let grantee = if grantee.is_empty() { String::new() } else { lookup_role(&grantee, env)?.to_string() };
    Ok(format!("{grantee}={}/{grantor}", normalize_privileges(letters)))
}

/// Returns the privilege letters without duplicates, in the order of [`PRIVILEGE_LETTERS`].
fn normalize_privileges(letters: &str) -> String {
    let mut out = String::new();
    for letter in PRIVILEGE_LETTERS.chars() {
        let Some(_) = letters.find(letter) else { continue };
        out.push(letter);
        let starred = letters.char_indices().any(|(at, c)| c == letter && letters[at + 1..].starts_with('*'));
        if starred {
            out.push('*');
        }
    }
    out
}

/// Parses a quoted or unquoted name. Returns it and the remaining text.
fn parse_identifier(text: &str) -> PgResult<(String, &str)> {
    const MAX_IDENTIFIER_BYTES: usize = 63;
    let text = text.trim_start();
    let mut name = String::new();
    let mut quoted = false;
    let mut chars = text.char_indices().peekable();
    let mut end = text.len();
    while let Some((at, c)) = chars.next() {
        if c == '"' {
            if quoted && chars.peek().is_some_and(|(_, next)| *next == '"') {
                name.push('"');
                chars.next();
            } else {
                quoted = !quoted;
            }
        } else if quoted || c.is_alphanumeric() || c == '_' {
            name.push(c);
        } else {
            end = at;
            break;
        }
    }
    if name.len() > MAX_IDENTIFIER_BYTES {
        let message = "identifier too long";
        return Err(
            PgError::new(code::NAME_TOO_LONG, message).detail("Identifier must be less than 64 characters.")
        );
    }
    Ok((name, text[end..].trim_start()))
}

fn lookup_role(name: &str, env: &dyn Env) -> PgResult<Oid> {
    let quoted = format!("\"{}\"", name.replace('"', "\"\""));
    env.reg_lookup(RegKind::Role, &quoted)?
        .ok_or_else(|| PgError::new(code::UNDEFINED_OBJECT, format!("role \"{name}\" does not exist")))
}

/// Writes a stored `aclitem` as text, replacing role OIDs with names.
fn write_acl_item(stored: &str, env: &dyn Env, out: &mut Vec<u8>) -> PgResult<()> {
    let damaged = || PgError::data_corrupted(format!("damaged aclitem: {stored}"));
    let (grantee, rest) = stored.split_once('=').ok_or_else(damaged)?;
    let (letters, grantor) = rest.split_once('/').ok_or_else(damaged)?;
    if !grantee.is_empty() {
        write_role_name(grantee.parse().map_err(|_| damaged())?, env, out)?;
    }
    out.push(b'=');
    out.extend_from_slice(letters.as_bytes());
    out.push(b'/');
    write_role_name(grantor.parse().map_err(|_| damaged())?, env, out)
}

/// Returns the input of PostgreSQL's `aclitem` hash: the sum of the privilege bits, the grantee and the grantor. Each
/// privilege has one bit, in the order of [`PRIVILEGE_LETTERS`], and its grant option is 16 bits higher.
pub(crate) fn acl_hash_input(stored: &str) -> PgResult<u32> {
    let damaged = || PgError::data_corrupted(format!("damaged aclitem: {stored}"));
    let (grantee, rest) = stored.split_once('=').ok_or_else(damaged)?;
    let (letters, grantor) = rest.split_once('/').ok_or_else(damaged)?;
    let role = |text: &str| if text.is_empty() { Ok(0) } else { text.parse::<Oid>().map_err(|_| damaged()) };
    let mut privileges = 0_u32;
    let mut last = 0;
    for letter in letters.chars() {
        last = match PRIVILEGE_LETTERS.find(letter) {
            Some(bit) => 1 << bit,
            None => last << 16,
        };
        privileges |= last;
    }
    Ok(privileges.wrapping_add(role(grantee)?).wrapping_add(role(grantor)?))
}

/// Writes a role's name, quoted if necessary, or its OID if the role no longer exists.
fn write_role_name(oid: Oid, env: &dyn Env, out: &mut Vec<u8>) -> PgResult<()> {
    let Some(quoted) = env.reg_name(RegKind::Role, oid)? else {
        out.extend_from_slice(oid.to_string().as_bytes());
        return Ok(());
    };
    let name = match quoted.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')) {
        Some(inner) => inner.replace("\"\"", "\""),
        None => quoted,
    };
    if name.chars().all(|c| c.is_alphanumeric() || c == '_') {
        out.extend_from_slice(name.as_bytes());
    } else {
        out.extend_from_slice(format!("\"{}\"", name.replace('"', "\"\"")).as_bytes());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::PlainEnv;

    /// Checks the errors for malformed `aclitem` values. The expected results were taken from PostgreSQL 15.18.
    #[test]
    fn malformed_aclitems_are_rejected() {
        let check = |text: &str, expect: &str| {
            let error = parse_acl_item(text, &PlainEnv::default()).expect_err(text);
            assert_eq!(error.message(), expect, "{text}");
        };
        check("x y", "unrecognized key word: \"x\"");
        check("group =r", "role \"group\" does not exist");
        check("=q/postgres", "invalid mode character: must be one of \"arwdDxtXUCTcsA\"");
        check("=r/", "a name must follow the \"/\" sign");
    }

    /// Checks the hash values of `aclitem`s. The expected results were taken from PostgreSQL 15.18.
    #[test]
    fn acl_hash_sums_match_postgres() {
        for (stored, expect) in [("=r/10", 12), ("10=ar*w/10", 131_099), ("=/10", 10)] {
            assert_eq!(acl_hash_input(stored).unwrap(), expect, "{stored}");
        }
    }

    #[test]
    fn privileges_are_sorted() {
        assert_eq!(normalize_privileges("wr*a"), "ar*w");
        assert_eq!(normalize_privileges(""), "");
    }
}
