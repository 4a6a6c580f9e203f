//! Imports the source's roles, with their settings and memberships. A role that already exists on the target is left
//! unchanged, unless an abandoned import created it. Until the cutover, each role that an import has created carries
//! the setting [`UNFINISHED`], whose value is the target database's name. This is needed because roles outlive that
//! database and its journal.
//!
//! Roles are read from the catalogs, because pg_dumpall needs access to another database, and names grantors that
//! PostgreSQL 15 does not track.

use super::connection::Connection;
use super::journal::{ImportJournal, ImportPhase, JournalRowKind, NAME_PREFIX};
use super::rds::{IS_RDS_SQL, service_roles};
use super::schema::{ImportStage, Schema, SchemaEntry};
use crate::error::Result;
use redoubt_catalog::RdsRole;
use redoubt_commands::ddl::UNFINISHED_IMPORT_SETTING as UNFINISHED;
use redoubt_commands::remote::quote_remote_name;
use redoubt_functions::quote_literal;
use redoubt_session::settings::split_identifiers;
use redoubt_version::Behavior;
use std::collections::BTreeMap;

/// The list-valued settings. Their values need special handling, because SET would quote the elements a second time.
const LIST_QUOTE_SETTINGS: &[&str] =
    &["search_path", "temp_tablespaces", "local_preload_libraries", "session_preload_libraries"];

pub(super) const ROLE_SETTINGS_SQL: &str = "SELECT rolname, unnest(rolconfig) FROM pg_roles";
/// The row `m` of `pg_auth_members` as JSON, including the options that Redoubt's version 15 stores elsewhere.
pub(super) const MEMBERSHIP_JSON_SQL: &str = "jsonb_concat(to_jsonb(m), coalesce((
    SELECT jsonb_object_agg(split_part(provider, ' ', 1) || '_option', label) FROM pg_shseclabel
    WHERE objoid = m.member AND classoid = m.tableoid AND split_part(provider, ' ', 2) = m.roleid::text), '{}'))";
/// A query that lists role memberships. From PostgreSQL 16 on, a membership has options, and one row per grantor. A
/// superuser's grants are recorded under the bootstrap superuser (OID 10).
const MEMBERSHIPS_SQL: &str = "
    SELECT r.rolname, u.rolname, g.rolname, concat_ws(', ', CASE WHEN bool_or(admin_option) THEN 'ADMIN OPTION' END,
        'INHERIT ' || CASE WHEN $by_grantor OR bool_or(inherits) <> u.rolinherit THEN bool_or(inherits) END,
        'SET ' || nullif(bool_or((j ->> 'set_option')::bool), true))
    FROM pg_auth_members m JOIN pg_roles r ON r.oid = roleid JOIN pg_roles u ON u.oid = member
        LEFT JOIN pg_roles g ON g.oid = grantor AND grantor <> 10 AND $by_grantor AND to_jsonb(m) ? 'set_option',
        $membership j, CAST(j ->> 'inherit_option' AS bool) inherits
    GROUP BY r.rolname, u.rolname, g.rolname, u.rolinherit ORDER BY 1, 2, 3";

/// Returns the schema entries that create the source's roles. Their IDs are negative, so that they cannot collide with
/// those of pg_dump's entries.
pub(super) fn read_role_entries(
    database: &str,
    source: &mut Connection,
    target: &mut Connection,
    journal: &ImportJournal,
) -> Result<Vec<SchemaEntry>> {
    let existing = target.query_column("SELECT rolname FROM pg_roles")?;
    let (definitions, by_grantor) =
        (role_definitions(source)?, target.has_behavior(Behavior::MembershipsByGrantor));
    let is_rds = source.is_true(IS_RDS_SQL)?;
    // In later phases, the source's roles may have been locked to stop writes.
    let abandoned = match journal.phase() {
        ImportPhase::New | ImportPhase::Copying => roles_left_by_abandoned_import(target, &definitions)?,
        ImportPhase::Following | ImportPhase::Verified => BTreeMap::new(),
    };
    let (mut entries, mut ids) = (Vec::new(), BTreeMap::new());
    let mut add = |kind: &str, name: &str, stage, sql, override_sql, dependencies| {
        let id = -1 - entries.len() as i64;
        let (kind, name) = (kind.into(), format!("{kind} {name}"));
        entries.push(SchemaEntry { id, oid: 0, kind, name, stage, sql, override_sql, dependencies });
        id
    };
    for [role, attributes, defaults] in definitions {
        let (name, clearing) = (quote_remote_name(&role), abandoned.get(&role));
        if !existing.contains(&role)
            || clearing.is_some()
            || journal.contains(JournalRowKind::Created, &format!("ROLE {role}"))
        {
            let sql = format!("CREATE ROLE {name} {attributes}");
            let making = clearing.map_or_else(
                || sql.clone(),
                |clearing| format!("{clearing} ALTER ROLE {name} {defaults} {attributes}"),
            );
            let mut variant =
                format!("{making}; ALTER ROLE {name} SET {UNFINISHED} TO {}", quote_literal(database));
            if is_rds && RdsRole::from_name(&role).is_some() {
                variant += &format!("; ALTER ROLE {name} SET {} TO on", RdsRole::MARKER_SETTING);
            }
            let id = add("ROLE", &role, ImportStage::Definition, sql, Some(variant), Vec::new());
            ids.insert(role, id);
        }
    }
    for [role, setting] in source.query_rows(ROLE_SETTINGS_SQL)? {
        let setting = setting.split_once('=').filter(|(name, _)| *name != UNFINISHED);
        let Some((id, (name, value))) = ids.get(&role).zip(setting) else { continue };
        let sql = format!("ALTER ROLE {} {}", quote_remote_name(&role), set_clause(name, value));
        add("ROLE SETTING", &format!("{role} {name}"), ImportStage::Privilege, sql, None, vec![*id]);
    }
    let mut memberships = memberships(source, by_grantor)?;
    memberships.retain(|[role, member, _, _]| ids.contains_key(role) || ids.contains_key(member));
    let mut admins = BTreeMap::new();
    while !memberships.is_empty() {
        // A grantor must have ADMIN first. If the import does not grant it that, the target's superuser makes the
        // grant.
        let admin =
            |[role, _, grantor, _]: &[String; 4]| admins.get(&(role.clone(), grantor.clone())).copied();
        let next = memberships.iter().position(|row| row[2].is_empty() || admin(row).is_some()).unwrap_or(0);
        let (needed, [role, member, grantor, options]) =
            (admin(&memberships[next]), memberships.remove(next));
        let (with, mut name) = (if options.is_empty() { "" } else { "WITH" }, format!("{member} IN {role}"));
        let mut sql =
            format!("GRANT {} TO {} {with} {options}", quote_remote_name(&role), quote_remote_name(&member));
        if needed.is_some() {
            sql += &format!(" GRANTED BY {}", quote_remote_name(&grantor));
            name += &format!(" BY {grantor}");
        }
        let dependencies =
            [&role, &member].iter().filter_map(|name| ids.get(*name).copied()).chain(needed).collect();
        let id = add("ROLE MEMBERSHIP", &name, ImportStage::Definition, sql, None, dependencies);
        if options.starts_with("ADMIN") {
            admins.entry((role, member)).or_insert(id);
        }
    }
    Ok(entries)
}

/// Returns whether the role can read passwords from `pg_authid`. RDS denies that even to `pg_read_all_data`.
pub(super) fn can_read_passwords(server: &mut Connection) -> Result<bool> {
    server.is_true(&format!("has_table_privilege('pg_authid', 'SELECT') AND (current_setting('is_superuser')::bool OR NOT {IS_RDS_SQL})"))
}

/// Returns notes on what happens to each source role that already exists on the target.
pub(super) fn existing_role_notes(
    source: &mut Connection,
    target: &mut Connection,
    schema: &Schema,
    journal: &ImportJournal,
) -> Result<Vec<String>> {
    let (existing, mut notes) = (target.query_column("SELECT rolname FROM pg_roles")?, Vec::new());
    for [role, ..] in role_definitions(source)?.iter().filter(|[role, ..]| existing.contains(role)) {
        let name = format!("ROLE {role}");
        if schema.excluded_object_names.contains(&name) || journal.contains(JournalRowKind::Created, &name) {
            continue;
        }
        notes.push(if schema.entries.iter().any(|entry| entry.name == name) {
            format!("{name} is taken over from an unfinished import, and gets the source's attributes, settings and memberships")
        } else {
            format!("{name} is on the target already, and stays as it is")
        });
    }
    Ok(notes)
}

/// Removes the [`UNFINISHED`] marker from roles in the cutover's transaction, so that no later import changes them. It
/// applies to roles that this import created, and to roles that another import created if they also exist on this
/// import's source.
pub(super) fn clear_unfinished_marker(source: &mut Connection, target: &mut Connection) -> Result<()> {
    let names = source.query_column("SELECT rolname FROM pg_roles")?;
    let names = Vec::from_iter(names.iter().map(|name| quote_literal(name))).join(", ");
    let statements = target.query_column(&format!(
        "SELECT format('ALTER ROLE %I RESET {UNFINISHED};', rolname) FROM pg_roles, unnest(rolconfig) setting
         WHERE setting = '{UNFINISHED}=' || current_database()
            OR starts_with(setting, '{UNFINISHED}=') AND rolname = ANY (ARRAY[{names}]::name[])"
    ))?;
    statements.iter().try_for_each(|sql| target.run(sql))
}

/// Returns the roles on the target that an abandoned import created. An import is abandoned if it is unfinished and no
/// longer replicating. Each role comes with SQL that clears its settings, its expiry and its memberships among the
/// source's roles.
fn roles_left_by_abandoned_import(
    target: &mut Connection,
    of_source: &[[String; 3]],
) -> Result<BTreeMap<String, String>> {
    let names = Vec::from_iter(of_source.iter().map(|[name, ..]| quote_literal(name))).join(", ");
    let grantor = match target.has_behavior(Behavior::MembershipsByGrantor) {
        true => "format('GRANTED BY %I CASCADE', pg_get_userbyid(grantor))",
        false => "''",
    };
    let rows = target.query_rows::<2>(&format!(
        "WITH shared AS (SELECT oid FROM pg_roles WHERE rolname ~ '^pg_' OR rolname = ANY (ARRAY[{names}]::name[]))
         SELECT rolname, concat(format('ALTER ROLE %I RESET ALL;', rolname),
            CASE WHEN rolvaliduntil IS NOT NULL THEN format('ALTER ROLE %I VALID UNTIL ''infinity'';', rolname) END,
            (SELECT string_agg(format('REVOKE %I FROM %I %s;', pg_get_userbyid(roleid), pg_get_userbyid(member), {grantor}), '')
             FROM pg_auth_members WHERE r.oid IN (roleid, member) AND roleid IN (TABLE shared) AND member IN (TABLE shared)))
         FROM pg_roles r, unnest(rolconfig) setting
         WHERE starts_with(setting, '{UNFINISHED}=') AND setting NOT IN (
            SELECT '{UNFINISHED}=' || datname FROM pg_subscription JOIN pg_database d ON d.oid = subdbid
            WHERE starts_with(subname, '{NAME_PREFIX}'))"
    ))?;
    Ok(rows.into_iter().map(<(_, _)>::from).collect())
}

/// Returns three strings for each role on the source: its name, its non-default CREATE ROLE options, and its remaining
/// options, which have their default values.
pub(super) fn role_definitions(source: &mut Connection) -> Result<Vec<[String; 3]>> {
    let (catalog, password) =
        if can_read_passwords(source)? { ("pg_authid", "rolpassword") } else { ("pg_roles", "NULL") };
    let lacks_password = if catalog == "pg_authid" { "rolpassword IS NULL" } else { "false" };
    let passed_over = service_roles(source)?.join(",");
    source.query_rows(&format!(
        "SELECT rolname, concat_ws(' ', CASE WHEN rolsuper THEN 'SUPERUSER' END, CASE WHEN NOT rolinherit THEN 'NOINHERIT' END,
            CASE WHEN rolcreaterole THEN 'CREATEROLE' END, CASE WHEN rolcreatedb THEN 'CREATEDB' END,
            CASE WHEN rolcanlogin THEN 'LOGIN' END, CASE WHEN rolreplication THEN 'REPLICATION' END,
            CASE WHEN rolbypassrls THEN 'BYPASSRLS' END, 'CONNECTION LIMIT ' || rolconnlimit,
            'VALID UNTIL ' || quote_literal(rolvaliduntil), 'PASSWORD ' || quote_literal({password}::text),
            format('; COMMENT ON ROLE %I IS %L', rolname, shobj_description(oid, 'pg_authid'))),
            concat_ws(' ', CASE WHEN NOT rolsuper THEN 'NOSUPERUSER' END, CASE WHEN rolinherit THEN 'INHERIT' END,
            CASE WHEN NOT rolcreaterole THEN 'NOCREATEROLE' END, CASE WHEN NOT rolcreatedb THEN 'NOCREATEDB' END,
            CASE WHEN NOT rolcanlogin THEN 'NOLOGIN' END, CASE WHEN NOT rolreplication THEN 'NOREPLICATION' END,
            CASE WHEN NOT rolbypassrls THEN 'NOBYPASSRLS' END, CASE WHEN {lacks_password} THEN 'PASSWORD NULL' END)
         FROM {catalog} WHERE rolname !~ '^pg_' AND rolname <> ALL ('{{{passed_over}}}') ORDER BY 1"
    ))
}

/// Returns the SET clause of ALTER ROLE.
pub(super) fn set_clause(name: &str, value: &str) -> String {
    let list =
        split_identifiers(value).filter(|list| LIST_QUOTE_SETTINGS.contains(&name) && !list.is_empty());
    let values: Vec<_> =
        list.unwrap_or_else(|| vec![value.into()]).iter().map(|value| quote_literal(value)).collect();
    format!("SET {} TO {}", quote_remote_name(name), values.join(", "))
}

/// Returns each membership as its role, member, grantor and options.
pub(super) fn memberships(source: &mut Connection, by_grantor: bool) -> Result<Vec<[String; 4]>> {
    let passed_over = service_roles(source)?;
    let sql = MEMBERSHIPS_SQL.replace("$membership", MEMBERSHIP_JSON_SQL);
    let mut rows = source.query_rows(&sql.replace("$by_grantor", &by_grantor.to_string()))?;
    rows.retain(|[role, member, _, _]| !passed_over.contains(role) && !passed_over.contains(member));
    Ok(rows)
}
