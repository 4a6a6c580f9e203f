//! Support for a source on Amazon RDS or Aurora. The accounts that AWS uses to run the service are not imported, and
//! the roles that AWS predefines for users keep their meaning.

use super::connection::Connection;
use super::dump::TocEntry;
use crate::error::Result;

/// A SQL condition that is true on Amazon RDS. It checks for the `rdsadmin` database and not just the role, because
/// RDS's roles may have been restored on another server.
pub(super) const IS_RDS_SQL: &str = "(EXISTS (SELECT FROM pg_database JOIN pg_roles r ON r.oid = datdba
    WHERE datname = 'rdsadmin' AND rolname = 'rdsadmin' AND rolsuper))";

/// Returns the roles with which AWS operates the server. Empty for other servers.
pub(super) fn service_roles(server: &mut Connection) -> Result<Vec<String>> {
    server.query_column(&format!(
        "SELECT rolname FROM pg_roles WHERE {IS_RDS_SQL}
         AND rolname IN ('rdsadmin', 'rdsproxyadmin', 'rdsrepladmin', 'rdstopmgr', 'rdswriteforwarduser') ORDER BY 1"
    ))
}

/// Returns the RDS-specific notes for the check's report.
pub(super) fn rds_notes(source: &mut Connection) -> Result<Vec<String>> {
    let roles = service_roles(source)?;
    if roles.is_empty() {
        return Ok(Vec::new());
    }
    let mut notes =
        vec![format!("the source is Amazon RDS; skipping the service's own roles: {}", roles.join(", "))];
    notes.extend(source.query_column(
        "SELECT format('ROLE %s has rds_iam; on the target that means a token of `redoubt ctl token`', pg_get_userbyid(member))
         FROM pg_auth_members WHERE roleid = to_regrole('rds_iam') GROUP BY 1 ORDER BY 1",
    )?);
    Ok(notes)
}

/// Reassigns the objects owned by the roles with which AWS runs RDS to the target's bootstrap superuser, and removes
/// those roles' privileges and settings from the dump.
pub(super) fn strip_service_roles(
    dump: &mut Vec<TocEntry>,
    source: &mut Connection,
    target: &mut Connection,
) -> Result<()> {
    let roles = service_roles(source)?;
    if roles.is_empty() {
        return Ok(());
    }
    let [superuser] = target.query_row("SELECT rolname FROM pg_roles WHERE oid = 10")?;
    dump.retain_mut(|entry| {
        let is_theirs = roles.contains(&entry.owner);
        if is_theirs {
            entry.owner.clone_from(&superuser);
        }
        match &*entry.kind {
            "DEFAULT ACL" if is_theirs => false,
            "ACL" | "DEFAULT ACL" | "DATABASE PROPERTIES" => {
                entry.create_sql = strip_role_statements(&entry.create_sql, &roles);
                !entry.create_sql.is_empty()
            }
            _ => true,
        }
    });
    Ok(())
}

/// Removes the statements that concern one of `roles`; pg_dump names one role per statement. SQL that does not parse is
/// left for the target to reject.
fn strip_role_statements(sql: &str, roles: &[String]) -> String {
    let Ok(statements) = redoubt_sql::parse(sql) else { return sql.into() };
    let is_about = |text: &str, role: &String| {
        let text = text.trim_end_matches(" WITH GRANT OPTION");
        text.starts_with(&format!("ALTER ROLE {role} "))
            || ["TO", "FROM", "AUTHORIZATION"].iter().any(|word| text.ends_with(&format!(" {word} {role}")))
    };
    let texts =
        statements.iter().map(|statement| sql[statement.text_range.clone()].trim().trim_end_matches(';'));
    texts
        .filter(|text| !roles.iter().any(|role| is_about(text, role)))
        .flat_map(|text| [text, ";\n"])
        .collect()
}
