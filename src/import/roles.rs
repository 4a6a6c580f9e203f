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
use redoubt_version::Behavior;
use std::collections::BTreeMap;

pub(super) const READS_PASSWORDS: &str = "has_table_privilege('pg_authid', 'SELECT')";
/// Settings whose elements SET would quote again.
const QUOTED_LISTS: &[&str] =
    &["search_path", "temp_tablespaces", "local_preload_libraries", "session_preload_libraries"];

const SETTINGS: &str = "SELECT rolname, unnest(rolconfig) FROM pg_roles";
/// From 16 on, a membership has options, and a row for each grantor. Superusers grant in the name of role 10.
const MEMBERSHIPS: &str = "
    SELECT r.rolname, u.rolname, g.rolname, concat_ws(', ', CASE WHEN bool_or(admin_option) THEN 'ADMIN OPTION' END,
        'INHERIT ' || CASE WHEN $by_grantor OR bool_or(inherits) <> u.rolinherit THEN bool_or(inherits) END,
        'SET ' || nullif(bool_or((j ->> 'set_option')::bool), true))
    FROM pg_auth_members m JOIN pg_roles r ON r.oid = roleid JOIN pg_roles u ON u.oid = member
        LEFT JOIN pg_roles g ON g.oid = grantor AND grantor <> 10 AND $by_grantor AND to_jsonb(m) ? 'set_option',
        to_jsonb(m) j, CAST(j ->> 'inherit_option' AS bool) inherits
    GROUP BY r.rolname, u.rolname, g.rolname, u.rolinherit ORDER BY 1, 2, 3";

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
    let by_grantor = target.has(Behavior::MembershipsByGrantor).to_string();
    let mut memberships = source.rows(&MEMBERSHIPS.replace("$by_grantor", &by_grantor))?;
    memberships.retain(|[role, member, _, _]| ids.contains_key(role) || ids.contains_key(member));
    let mut admins = BTreeMap::new();
    while !memberships.is_empty() {
        // A grantor needs ADMIN first. If the import does not give it that, the target's superuser grants.
        let admin =
            |[role, _, grantor, _]: &[String; 4]| admins.get(&(role.clone(), grantor.clone())).copied();
        let next = memberships.iter().position(|row| row[2].is_empty() || admin(row).is_some()).unwrap_or(0);
        let (needed, [role, member, grantor, options]) =
            (admin(&memberships[next]), memberships.remove(next));
        let (with, mut name) = (if options.is_empty() { "" } else { "WITH" }, format!("{member} IN {role}"));
        let mut sql = format!("GRANT {} TO {} {with} {options}", quoted(&role), quoted(&member));
        if needed.is_some() {
            sql += &format!(" GRANTED BY {}", quoted(&grantor));
            name += &format!(" BY {grantor}");
        }
        let dependencies =
            [&role, &member].iter().filter_map(|name| ids.get(*name).copied()).chain(needed).collect();
        let id = add("ROLE MEMBERSHIP", &name, Stage::Definition, sql, dependencies);
        if options.starts_with("ADMIN") {
            admins.entry((role, member)).or_insert(id);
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
