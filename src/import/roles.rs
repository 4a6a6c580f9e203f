//! The source's roles, their settings and memberships. A role that the target already has stays as it is.
//!
//! They are read from the catalogs, because pg_dumpall needs another database and names grantors that 15 does not track.

use super::connection::Connection;
use super::journal::{Journal, Record};
use super::schema::{Entry, Stage};
use crate::error::Result;
use redoubt_commands::remote::quoted;
use redoubt_functions::quote_literal;
use redoubt_session::settings::split_identifiers;
use std::collections::BTreeMap;

pub(super) const READS_PASSWORDS: &str = "has_table_privilege('pg_authid', 'SELECT')";
/// Settings whose elements SET would quote again.
const QUOTED_LISTS: &[&str] =
    &["search_path", "temp_tablespaces", "local_preload_libraries", "session_preload_libraries"];

const SETTINGS: &str = "SELECT rolname, unnest(rolconfig) FROM pg_roles";
/// From 16 on, a membership has options, and a row for each grantor.
const MEMBERSHIPS: &str = "
    SELECT r.rolname, u.rolname, concat_ws(', ', CASE WHEN bool_or(admin_option) THEN 'ADMIN OPTION' END,
        'INHERIT ' || nullif(bool_or((j ->> 'inherit_option')::bool), u.rolinherit),
        'SET ' || nullif(bool_or((j ->> 'set_option')::bool), true))
    FROM pg_auth_members m JOIN pg_roles r ON r.oid = roleid JOIN pg_roles u ON u.oid = member, to_jsonb(m) j
    GROUP BY r.rolname, u.rolname, u.rolinherit ORDER BY 1, 2";

/// Their ids are negative, and so differ from the dump's.
pub(super) fn read(
    source: &mut Connection,
    target: &mut Connection,
    journal: &Journal,
) -> Result<Vec<Entry>> {
    let existing = target.column("SELECT rolname FROM pg_roles")?;
    let (mut entries, mut ids) = (Vec::new(), BTreeMap::new());
    let mut add = |kind: &str, name: &str, stage, sql, dependencies| {
        let id = -1 - entries.len() as i64;
        entries.push(Entry {
            id,
            oid: 0,
            kind: kind.into(),
            name: format!("{kind} {name}"),
            stage,
            sql,
            dependencies,
        });
        id
    };
    for [role, attributes] in definitions(source)? {
        if !existing.contains(&role) || journal.has(Record::Created, &format!("ROLE {role}")) {
            let id = add(
                "ROLE",
                &role,
                Stage::Definition,
                format!("CREATE ROLE {} {attributes}", quoted(&role)),
                Vec::new(),
            );
            ids.insert(role, id);
        }
    }
    for [role, setting] in source.rows(SETTINGS)? {
        let Some((id, (name, value))) = ids.get(&role).zip(setting.split_once('=')) else { continue };
        let list = split_identifiers(value).filter(|list| QUOTED_LISTS.contains(&name) && !list.is_empty());
        let values: Vec<_> =
            list.unwrap_or_else(|| vec![value.into()]).iter().map(|value| quote_literal(value)).collect();
        let sql = format!("ALTER ROLE {} SET {} TO {}", quoted(&role), quoted(name), values.join(", "));
        add("ROLE SETTING", &format!("{role} {name}"), Stage::Privilege, sql, vec![*id]);
    }
    for [role, member, options] in source.rows(MEMBERSHIPS)? {
        let dependencies: Vec<i64> =
            [&role, &member].iter().filter_map(|name| ids.get(*name).copied()).collect();
        if !dependencies.is_empty() {
            let with = if options.is_empty() { "" } else { "WITH" };
            let sql = format!("GRANT {} TO {} {with} {options}", quoted(&role), quoted(&member));
            add("ROLE MEMBERSHIP", &format!("{member} IN {role}"), Stage::Definition, sql, dependencies);
        }
    }
    Ok(entries)
}

/// Names, and what follows them in CREATE ROLE.
fn definitions(source: &mut Connection) -> Result<Vec<[String; 2]>> {
    let (catalog, password) =
        if source.holds(READS_PASSWORDS)? { ("pg_authid", "rolpassword") } else { ("pg_roles", "NULL") };
    source.rows(&format!(
        "SELECT rolname, concat_ws(' ', CASE WHEN rolsuper THEN 'SUPERUSER' END, CASE WHEN NOT rolinherit THEN 'NOINHERIT' END,
            CASE WHEN rolcreaterole THEN 'CREATEROLE' END, CASE WHEN rolcreatedb THEN 'CREATEDB' END,
            CASE WHEN rolcanlogin THEN 'LOGIN' END, CASE WHEN rolreplication THEN 'REPLICATION' END,
            CASE WHEN rolbypassrls THEN 'BYPASSRLS' END, 'CONNECTION LIMIT ' || rolconnlimit,
            'VALID UNTIL ' || quote_literal(rolvaliduntil), 'PASSWORD ' || quote_literal({password}::text),
            format('; COMMENT ON ROLE %I IS %L', rolname, shobj_description(oid, 'pg_authid')))
         FROM {catalog} WHERE rolname !~ '^pg_' ORDER BY 1"
    ))
}
