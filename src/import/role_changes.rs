//! Copies, at the cutover, what has changed on the source in the roles that the import has created.
//!
//! The journal has the digest of each role, setting and membership as it was copied. Only what differs from that is
//! copied again, so the user's own changes on the target stay, such as the passwords for a source on RDS.

use super::journal::{self, JournalRowKind};
use super::schema::{Schema, SchemaEntry};
use super::{Import, database, error_with_list, roles};
use crate::error::Result;
use redoubt_commands::remote::quote_remote_name;
use redoubt_version::Behavior;
use std::collections::{BTreeMap, BTreeSet};

/// The setting with which users stop a role's writes to the source. A change of it is not copied.
const READ_ONLY_SETTING: &str = "default_transaction_read_only";
const LOCKED_ROLES_SQL: &str = "SELECT rolname FROM pg_roles WHERE NOT rolcanlogin OR rolconnlimit = 0";
const SETTINGS_IN_DATABASE_SQL: &str = "
    SELECT rolname, unnest(setconfig) FROM pg_db_role_setting JOIN pg_roles r ON r.oid = setrole, pg_database d
    WHERE setdatabase = d.oid AND datname = current_database()";

/// The source's roles, settings and memberships as they are now, each listed after those that it depends on.
struct RoleEntries(Vec<SchemaEntry>);

impl RoleEntries {
    fn of_kind<'a>(&'a self, kind: &'a str) -> impl Iterator<Item = &'a SchemaEntry> {
        self.0.iter().filter(move |entry| entry.kind == kind)
    }

    fn by_name(&self) -> BTreeMap<&str, &SchemaEntry> {
        self.0.iter().map(|entry| (entry.name.as_str(), entry)).collect()
    }
}

impl Import<'_> {
    /// Copies the changes, and ends the import's hold on its roles. Must run in a transaction on the target.
    pub(super) fn copy_role_changes(&mut self, schema: &Schema) -> Result<()> {
        let database = database::target_database_name(self.options);
        let mut entries =
            roles::read_role_entries(database, &mut self.source, &mut self.target, &self.journal)?;
        let mut left_out = BTreeSet::new();
        entries.retain(|entry| {
            let is_left_out =
                schema.excluded_object_names.contains(&entry.name) || entry.depends_on(&left_out);
            left_out.extend(is_left_out.then_some(entry.id));
            !is_left_out
        });
        let entries = RoleEntries(entries);
        let altered = self.copy_attributes(&entries)?;
        self.copy_memberships(&entries, &altered)?;
        self.copy_role_settings(&entries)?;
        self.copy_role_settings_in_database(schema)?;
        self.drop_roles()?;
        roles::clear_unfinished_marker(&mut self.source, &mut self.target)
    }

    /// Creates the new roles, and alters those whose attributes or password have changed. Returns the latter.
    fn copy_attributes(&mut self, entries: &RoleEntries) -> Result<BTreeSet<String>> {
        let by_name = entries.by_name();
        let locked_on_source = self.source.query_column(LOCKED_ROLES_SQL)?;
        let locked_on_target = self.target.query_column(LOCKED_ROLES_SQL)?;
        let mut altered = BTreeSet::new();
        let mut locked = Vec::new();
        for [role, attributes, defaults] in roles::role_definitions(&mut self.source)? {
            let Some(entry) = by_name.get(format!("ROLE {role}").as_str()) else { continue };
            if !self.was_copied(&entry.name) {
                entry.create(&mut self.target, &self.target_settings)?;
            } else if entry.is_created(&self.journal) {
                continue;
            } else if locked_on_source.contains(&role) && !locked_on_target.contains(&role) {
                // This either ends somebody's access, or only stops the application's writes to the source.
                locked.push(&entry.name);
            } else {
                let sql = format!("ALTER ROLE {} {defaults} {attributes}", quote_remote_name(&role));
                self.apply_role_change(&entry.name, &sql)?;
                self.target.run(&entry.journal_insert_sql())?;
                altered.insert(role);
            }
        }
        if locked.is_empty() {
            return Ok(altered);
        }
        let reason = "these roles can no longer log in on the source; lock each on the target too, or name it with \
                      --assume to keep its attributes and password there as they are";
        Err(error_with_list(reason, locked))
    }

    /// Revokes the memberships that are gone or have changed, and grants the new and changed ones. The memberships of
    /// an `altered` role are granted again, because a grant takes its INHERIT option from the member.
    fn copy_memberships(&mut self, entries: &RoleEntries, altered: &BTreeSet<String>) -> Result<()> {
        let by_name = entries.by_name();
        let before = self.target_memberships()?;
        for (name, [role, member, grantor, _]) in &before {
            let is_current = by_name.get(name.as_str()).is_some_and(|entry| entry.is_created(&self.journal));
            if self.was_copied(name) && (!is_current || altered.contains(member)) {
                let grantor = match grantor.as_str() {
                    "" => String::new(),
                    grantor => format!("GRANTED BY {}", quote_remote_name(grantor)),
                };
                let [role, member] = [role, member].map(|name| quote_remote_name(name));
                self.apply_role_change(name, &format!("REVOKE {role} FROM {member} {grantor} CASCADE"))?;
            }
        }
        let after = self.target_memberships()?;
        for entry in entries.of_kind("ROLE MEMBERSHIP") {
            let is_revoked = before.contains_key(&entry.name) && !after.contains_key(&entry.name);
            if is_revoked || !entry.is_created(&self.journal) {
                entry.create(&mut self.target, &self.target_settings)?;
            }
        }
        Ok(())
    }

    /// Returns the target's memberships by the names of their entries.
    fn target_memberships(&mut self) -> Result<BTreeMap<String, [String; 4]>> {
        let by_grantor = self.target.has_behavior(Behavior::MembershipsByGrantor);
        let name = |[role, member, grantor, _]: &[String; 4]| match grantor.as_str() {
            "" => format!("ROLE MEMBERSHIP {member} IN {role}"),
            _ => format!("ROLE MEMBERSHIP {member} IN {role} BY {grantor}"),
        };
        let rows = roles::memberships(&mut self.target, by_grantor)?;
        Ok(rows.into_iter().map(|row| (name(&row), row)).collect())
    }

    fn copy_role_settings(&mut self, entries: &RoleEntries) -> Result<()> {
        let by_name = entries.by_name();
        for [role, setting] in self.target.query_rows(roles::ROLE_SETTINGS_SQL)? {
            let setting = setting.split('=').next().unwrap_or_default();
            let name = format!("ROLE SETTING {role} {setting}");
            if self.was_copied(&name) && !by_name.contains_key(name.as_str()) {
                let sql =
                    format!("ALTER ROLE {} RESET {}", quote_remote_name(&role), quote_remote_name(setting));
                self.apply_role_change(&name, &sql)?;
            }
        }
        for entry in entries.of_kind("ROLE SETTING") {
            if !entry.is_created(&self.journal) && !entry.name.ends_with(&format!(" {READ_ONLY_SETTING}")) {
                self.target.run(&journal::delete_sql(JournalRowKind::Created, &entry.name))?;
                entry.create(&mut self.target, &self.target_settings)?;
            }
        }
        Ok(())
    }

    /// Copies the settings that the roles have in this database. The dump has one entry for all of these and the
    /// database's own, so they are all copied if any has changed.
    fn copy_role_settings_in_database(&mut self, schema: &Schema) -> Result<()> {
        let is_properties = |name: &String| name.starts_with("DATABASE PROPERTIES ");
        let has_changed = match schema.entries.iter().find(|entry| is_properties(&entry.name)) {
            Some(entry) => !entry.is_created(&self.journal),
            None => self.journal.names(JournalRowKind::Created).any(is_properties),
        };
        if !has_changed || schema.excluded_object_names.iter().any(is_properties) {
            return Ok(());
        }
        let wanted = self.source.query_rows::<2>(SETTINGS_IN_DATABASE_SQL)?;
        let present = self.target.query_rows::<2>(SETTINGS_IN_DATABASE_SQL)?;
        let database = quote_remote_name(database::target_database_name(self.options));
        for (rows, others, is_wanted) in [(&present, &wanted, false), (&wanted, &present, true)] {
            for [role, setting] in rows.iter().filter(|row| !others.contains(row)) {
                let Some((name, value)) = setting.split_once('=') else { continue };
                if name == READ_ONLY_SETTING || !self.was_copied(&format!("ROLE {role}")) {
                    continue;
                }
                let clause = match is_wanted {
                    true => roles::set_clause(name, value),
                    false => format!("RESET {}", quote_remote_name(name)),
                };
                let sql = format!("ALTER ROLE {} IN DATABASE {database} {clause}", quote_remote_name(role));
                self.apply_role_change(&format!("ROLE {role}"), &sql)?;
            }
        }
        Ok(())
    }

    /// Drops the roles that the source no longer has.
    fn drop_roles(&mut self) -> Result<()> {
        let of_source = self.source.query_column("SELECT rolname FROM pg_roles")?;
        for role in self.target.query_column("SELECT rolname FROM pg_roles")? {
            let name = format!("ROLE {role}");
            if self.was_copied(&name) && !of_source.contains(&role) {
                self.apply_role_change(&name, &format!("DROP ROLE {}", quote_remote_name(&role)))?;
            }
        }
        Ok(())
    }

    fn was_copied(&self, name: &str) -> bool {
        self.journal.contains(JournalRowKind::Created, name)
    }

    /// Runs the statement that brings the named entry up to date.
    fn apply_role_change(&mut self, name: &str, sql: &str) -> Result<()> {
        let Some(error) = self.target.try_run(sql)? else { return Ok(()) };
        let reason = "this has changed on the source, and the change cannot be copied; do the same on the target, \
                      and name it with --assume";
        Err(error_with_list(reason, [format!("{name}: {error}")]))
    }
}
