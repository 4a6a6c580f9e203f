//! Reports all differences between the two servers, apart from the rows that the cutover synchronises.
//!
//! A difference may be intended, such as an object that the user substituted on the target, or a role that the target
//! had before. So a difference is only reported, and is not an error.

use super::connection::Connection;
use super::journal::ImportJournal;
use super::schema::Schema;
use super::settings::Settings;
use super::{Import, equivalence, roles, tables};
use crate::error::Result;
use redoubt_functions::quote_literal;
use std::collections::{BTreeMap, BTreeSet};

/// A query for the objects that are never migrated: those that belong to the server as a whole, and those that pg_dump
/// silently skips.
const UNMIGRATED_OBJECTS_SQL: &str = "
    SELECT format('subscription %I', subname) FROM pg_subscription, pg_database d
    WHERE subdbid = d.oid AND datname = current_database() AND subname !~ '^redoubt_import_';
    SELECT 'replication slot ' || slot_name FROM pg_replication_slots
    WHERE database = current_database() AND slot_name !~ '^redoubt_import_';
    SELECT format('tablespace %I (what it holds is moved)', spcname) FROM pg_tablespace WHERE spcname !~ '^pg_';
    SELECT format('the options of the user mapping for %I on %I, which are empty or hidden', usename, srvname)
    FROM pg_user_mappings WHERE umoptions IS NULL;
    SELECT format('index %s, which is invalid', oid::regclass) FROM pg_index JOIN pg_class ON oid = indexrelid
    WHERE NOT indisvalid AND relkind = 'i';
    SELECT format('the access method %I of %s (its rows are moved)', amname, c.oid::regclass)
    FROM pg_class c JOIN pg_am a ON a.oid = relam WHERE relkind IN ('r', 'p', 'm') AND amname <> 'heap';
    SELECT 'the security label of ' || pg_describe_object(classoid, objoid, 0) FROM pg_shseclabel
    WHERE provider <> 'redoubt' AND classoid <> 'pg_auth_members'::regclass";
/// A query that lists the objects that a dump omits because of their schema or extension, each with its description and
/// its extension's name. Extensions' C functions are not listed, because the two servers implement them differently.
const OBJECTS_NOT_IN_DUMP_SQL: &str = "
    SELECT pg_describe_object(o.class, o.oid, 0), extname FROM (
        SELECT tableoid, oid, relnamespace FROM pg_class WHERE relkind IN ('r', 'p', 'S', 'v', 'm', 'f') AND oid >= 16384
        UNION ALL SELECT tableoid, oid, pronamespace FROM pg_proc WHERE prolang > 13 AND oid >= 16384
        UNION ALL SELECT tableoid, oid, typnamespace FROM pg_type WHERE typtype IN ('d', 'e', 'r') AND oid >= 16384
    ) o (class, oid, namespace) LEFT JOIN pg_depend ON classid = o.class AND objid = o.oid AND deptype = 'e'
        LEFT JOIN pg_extension e ON e.oid = refobjid
    WHERE extname IS NOT NULL OR namespace IN (11, to_regnamespace('information_schema')) ORDER BY 1";
const USER_OBJECTS_SQL: &str = "
    SELECT pg_describe_object(tableoid, oid, 0) FROM pg_class WHERE oid >= 16384 AND relkind NOT IN ('i', 't')
    UNION ALL SELECT pg_describe_object(tableoid, oid, 0) FROM pg_proc WHERE oid >= 16384
    UNION ALL SELECT pg_describe_object(tableoid, oid, 0) FROM pg_type WHERE oid >= 16384 AND typtype IN ('d', 'e', 'r')";
/// A query that lists the properties of roles and of the database. Each row has the role concerned, a name and a value.
const PROPERTIES_SQL: &str = "
    SELECT rolname, 'ROLE ' || rolname, concat_ws(' ', 'CONNECTION LIMIT ' || rolconnlimit, CASE WHEN rolcanlogin THEN 'LOGIN' END,
        CASE WHEN rolsuper THEN 'SUPERUSER' END, CASE WHEN NOT rolinherit THEN 'NOINHERIT' END,
        CASE WHEN rolcreaterole THEN 'CREATEROLE' END, CASE WHEN rolcreatedb THEN 'CREATEDB' END,
        CASE WHEN rolreplication THEN 'REPLICATION' END, CASE WHEN rolbypassrls THEN 'BYPASSRLS' END,
        'VALID UNTIL ' || rolvaliduntil::text, 'COMMENT ' || shobj_description(oid, 'pg_authid'))
    FROM pg_roles WHERE rolname !~ '^pg_';
    SELECT u.rolname, format('ROLE MEMBERSHIP %s IN %s', u.rolname, pg_get_userbyid(roleid)),
        format('ADMIN %s, INHERIT %s, SET %s', bool_or(admin_option),
            bool_or(coalesce((j ->> 'inherit_option')::bool, rolinherit)), bool_or(coalesce((j ->> 'set_option')::bool, true)))
    FROM pg_auth_members m JOIN pg_roles u ON u.oid = member, $membership j WHERE rolname !~ '^pg_' GROUP BY 1, 2;
    SELECT rolname, concat(CASE setrole WHEN 0 THEN 'SETTING ' ELSE 'ROLE SETTING ' || rolname || ' ' END,
        lower(split_part(s, '=', 1)), CASE WHEN setdatabase <> 0 THEN ' in the database' END), substr(s, strpos(s, '=') + 1)
    FROM pg_db_role_setting LEFT JOIN pg_roles r ON r.oid = setrole, unnest(setconfig) s, pg_database d
    WHERE setdatabase IN (0, d.oid) AND datname = current_database() AND s !~ '^redoubt((_import)?[.]|_rds_role=)';
    SELECT '', 'the database', concat_ws(' ', 'OWNER', pg_get_userbyid(datdba), 'CONNECTION LIMIT', datconnlimit,
        'ENCODING', pg_encoding_to_char(encoding), 'COMMENT ' || shobj_description(oid, 'pg_database'))
    FROM pg_database WHERE datname = current_database();
    SELECT '', 'the privileges on the database', string_agg(item::text, ' ' ORDER BY item::text COLLATE \"C\")
    FROM pg_database, unnest(coalesce(datacl, acldefault('d', datdba))) item WHERE datname = current_database();
    SELECT '', 'the version of EXTENSION ' || extname, extversion FROM pg_extension;
    SELECT '', 'the owner of EXTENSION ' || extname, rolname FROM pg_extension JOIN pg_roles r ON r.oid = extowner WHERE NOT rolsuper;
    SELECT '', format('the disabled triggers of CONSTRAINT %I on %s', conname, tgrelid::regclass), ''
    FROM pg_trigger JOIN pg_constraint c ON c.oid = tgconstraint WHERE tgisinternal AND tgenabled IN ('D', 'R')";
const PASSWORDS_SQL: &str = "SELECT rolname, 'the password of ROLE ' || rolname, rolpassword FROM pg_authid WHERE rolpassword IS NOT NULL";
const PARAMETER_PRIVILEGES_SQL: &str =
    "SELECT '', 'the privileges on parameter ' || parname, paracl::text FROM pg_parameter_acl";
/// A query for the settings that the server's configuration changes. It also checks settings whose source is `session`,
/// because once the import's session has SET a setting, `pg_settings` no longer shows its original source.
const CONFIGURED_SETTINGS_SQL: &str = "
    SELECT lower(name), reset_val FROM pg_settings
    WHERE (source IN ('configuration file', 'command line') OR source = 'session' AND reset_val <> boot_val)
      AND category !~ 'File Locations|Preset' AND name !~ '^(redoubt[.]|port$|transaction_)' ORDER BY 1";

/// The results of comparing the two servers.
#[derive(Default)]
pub(super) struct ComparisonReport {
    /// The number of objects found equal, by kind.
    pub equal_counts_by_kind: BTreeMap<&'static str, usize>,
    pub lines: Vec<String>,
    /// The names that messages use for the two servers: first the one being copied from, then the one being copied to.
    server_labels: [&'static str; 2],
}

impl ComparisonReport {
    fn compare(&mut self, kind: &'static str, name: &str, [old, new]: [Option<&String>; 2]) {
        let [source, target] = self.server_labels;
        let line = match (old, new) {
            _ if old == new => return *self.equal_counts_by_kind.entry(kind).or_default() += 1,
            (_, None) => format!("Not moved: {name}"),
            (None, _) => format!("Only on the {target}: {name}"),
            _ if may_be_secret(name) => format!("Differs: {name}"),
            (Some(old), Some(new)) => {
                format!(
                    "Differs: {name}{}{}",
                    lines_only_in(source, old, new),
                    lines_only_in(target, new, old)
                )
            }
        };
        self.lines.push(line);
    }

    fn compare_all(&mut self, kind: &'static str, [old, new]: &[BTreeMap<String, String>; 2]) {
        for name in old.keys().chain(new.keys()).collect::<BTreeSet<_>>() {
            self.compare(kind, name, [old.get(name), new.get(name)]);
        }
    }
}

impl Import<'_> {
    /// Compares the two servers at the end of a migration.
    pub(super) fn compare_servers(&mut self, schema: &Schema) -> Result<ComparisonReport> {
        tracing::info!("comparing schemas, roles and settings");
        let mut report = self.new_report(schema);
        self.compare_definitions(schema, &mut report);
        if !self.options.is_reverse_replication {
            let notes =
                roles::existing_role_notes(&mut self.source, &mut self.target, schema, &self.journal)?;
            report.lines.extend(notes);
        }
        self.compare_properties(schema, &mut report)?;
        self.compare_server_settings(&mut report)?;
        self.target.run("BEGIN")?;
        self.compare_objects_not_in_dump(schema, &mut report)?;
        let views = format!("oid = ANY ({}) AND relispopulated", schema.oid_array_sql("MATERIALIZED VIEW"));
        self.compare_rows(schema, ("materialized views", "MATERIALIZED VIEW"), &views, &mut report)?;
        self.target.run("ROLLBACK").map(|()| report)
    }

    pub(super) fn new_report(&self, schema: &Schema) -> ComparisonReport {
        let lines = schema
            .excluded_object_names
            .iter()
            .map(|name| format!("Left out: {name}{}", schema.exclusion_reason(name)))
            .collect();
        ComparisonReport {
            equal_counts_by_kind: BTreeMap::new(),
            lines,
            server_labels: self.options.source_and_target_labels(),
        }
    }

    /// Compares the schemas by dumping both servers with the same pg_dump. Objects that have yet to be created are
    /// skipped.
    pub(super) fn compare_definitions(&mut self, schema: &Schema, report: &mut ComparisonReport) {
        let version = self.source.major_version().max(self.target.major_version());
        let (journal, reversed) =
            (ImportJournal::in_memory("", &schema.excluded_object_names), self.options.reversed());
        let (source, target) = (&mut self.source, &mut self.target);
        let dumps = Schema::read_with_pg_dump_version(version, self.options, source, target, &self.journal)
            .and_then(|old| {
                Ok([old, Schema::read_with_pg_dump_version(version, &reversed, target, source, &journal)?])
            });
        let mut texts = match dumps {
            Ok(dumps) => dumps.map(|dump| dump.statements_by_name()),
            Err(error) => return report.lines.push(format!("Not compared: the schemas: {error}")),
        };
        if !self.options.is_reverse_replication {
            for entry in schema.pending_entries(&self.journal, ..) {
                texts.iter_mut().for_each(|texts| drop(texts.remove(&entry.name)));
            }
        }
        let [old, new] = &mut texts;
        for (name, text) in new {
            if let Some(same) = old.get(name).filter(|old| equivalence::are_equivalent(old, text)) {
                text.clone_from(same);
            }
        }
        report.compare_all("definitions", &texts);
    }

    /// Compares the properties of roles and of the database. Roles that exist only on the target are ignored.
    pub(super) fn compare_properties(
        &mut self,
        schema: &Schema,
        report: &mut ComparisonReport,
    ) -> Result<()> {
        let mut query = PROPERTIES_SQL.replace("$membership", roles::MEMBERSHIP_JSON_SQL);
        if roles::can_read_passwords(&mut self.source)? && roles::can_read_passwords(&mut self.target)? {
            query = format!("{query}; {PASSWORDS_SQL}");
        } else {
            let mut users =
                self.source.query_column("SELECT rolname FROM pg_roles WHERE rolcanlogin ORDER BY 1")?;
            let passed_over = super::rds::service_roles(&mut self.source)?;
            users.retain(|user| !passed_over.contains(user));
            let users = users.join(", ");
            report
                .lines
                .push(format!("Not moved: the roles' passwords, which the role may not read: {users}"));
        }
        if self.source.major_version().min(self.target.major_version()) >= 15 {
            query = format!("{query}; {PARAMETER_PRIVILEGES_SQL}");
        }
        let mut roles =
            BTreeSet::from_iter(self.source.query_column("SELECT rolname FROM pg_roles UNION SELECT ''")?);
        for role in super::rds::service_roles(&mut self.source)? {
            roles.remove(&role);
        }
        let read = |server: &mut Connection| -> Result<BTreeMap<String, String>> {
            let mut rows = server.query_rows(&query)?;
            rows.retain(|[role, name, _]| {
                roles.contains(role)
                    && !schema.excluded_object_names.contains(
                        name.trim_start_matches("the version of ").trim_start_matches("the owner of "),
                    )
            });
            let locale = (
                "the database's locale".into(),
                super::database::Locale::read(server)?.options_for_create_database(),
            );
            Ok(rows.into_iter().map(|[_, name, value]| (name, value)).chain([locale]).collect())
        };
        report.compare_all(
            "properties of roles and the database",
            &[read(&mut self.source)?, read(&mut self.target)?],
        );
        Ok(())
    }

    /// Compares the servers' settings. Each differing setting that can change a query result gets its own line in the
    /// report, and all others share one line.
    pub(super) fn compare_server_settings(&mut self, report: &mut ComparisonReport) -> Result<()> {
        let ([source, target], mut info) = (report.server_labels, self.options.target.clone());
        // A check may run in another database. PostgreSQL's results would be garbled if its databases have different
        // encodings.
        if !self.options.is_reverse_replication {
            info.set("dbname", &self.target.query_row::<1>("SELECT current_database()")?[0]);
        }
        let present = Settings::read(target, &info)?;
        let of_database = self.source.query_column(
            "SELECT lower(split_part(s, '=', 1)) FROM pg_db_role_setting, unnest(setconfig) s, pg_database d
             WHERE setrole = 0 AND setdatabase = d.oid AND datname = current_database()",
        )?;
        for (name, value) in self.settings.values.iter().filter(|(name, _)| !of_database.contains(name)) {
            if self.settings.unreadable_names.contains(name) || present.unreadable_names.contains(name) {
                report.lines.push(format!(
                    "Not compared: the server's SETTING {name}, which the role's own setting hides"
                ));
                continue;
            }
            let values = [Some(value), present.values.get(name)]
                .map(|value| value.map(|value| canonical_setting_value(value)));
            report.compare(
                "settings",
                &format!("the server's SETTING {name}"),
                values.each_ref().map(Option::as_ref),
            );
        }
        let all = Connection::open_with_server_settings(target, &info)?
            .query_rows("SELECT lower(name), reset_val FROM pg_settings")?;
        let mut others = Connection::open_with_server_settings(source, &self.options.source)?
            .query_rows::<2>(CONFIGURED_SETTINGS_SQL)?;
        others.retain(|row| {
            !all.contains(row)
                && !self.settings.values.contains_key(&row[0])
                && !of_database.contains(&row[0])
        });
        let names: Vec<_> =
            ["pg_hba.conf".into()].into_iter().chain(others.into_iter().map(|[name, _]| name)).collect();
        report.lines.push(format!("Not moved: the server's {}", names.join(", ")));
        Ok(())
    }

    /// Compares the objects that the dump omits. Must run in a transaction on the target.
    pub(super) fn compare_objects_not_in_dump(
        &mut self,
        schema: &Schema,
        report: &mut ComparisonReport,
    ) -> Result<()> {
        report.lines.extend(
            self.source.query_column(UNMIGRATED_OBJECTS_SQL)?.iter().map(|what| format!("Not moved: {what}")),
        );
        let undumped = self.source.query_rows(OBJECTS_NOT_IN_DUMP_SQL)?;
        if undumped.is_empty() {
            return Ok(());
        }
        let present = BTreeSet::from_iter(self.target.query_column(USER_OBJECTS_SQL)?);
        for [object, extension] in undumped.iter().filter(|[object, _]| !present.contains(object)) {
            let name = format!("EXTENSION {extension}");
            if extension.is_empty() {
                report.lines.push(format!("Not moved: {object}, which is in a system schema"));
            } else if object.starts_with("table ") && !schema.unused_extensions.contains(&name)
                || !schema.excluded_object_names.contains(&name)
            {
                report.lines.push(format!("Not moved: {object}, which belongs to extension {extension}"));
            }
        }
        let members = format!(
            "c.oid IN (SELECT objid FROM pg_depend, pg_extension e
                       WHERE classid = 'pg_class'::regclass AND deptype = 'e' AND refobjid = e.oid AND e.oid = ANY ({})
                         AND extcondition[array_position(extconfig, objid)] IS DISTINCT FROM '')
             AND relkind IN ('r', 'm', 'S') AND relispopulated",
            schema.oid_array_sql("EXTENSION")
        );
        self.compare_rows(schema, ("tables of extensions", "the extension's"), &members, report)
    }

    /// Compares rows between the source and the target, for each relation that satisfies the SQL `condition` on the
    /// source and also exists on the target.
    fn compare_rows(
        &mut self,
        schema: &Schema,
        (kind, label): (&'static str, &str),
        condition: &str,
        report: &mut ComparisonReport,
    ) -> Result<()> {
        let relations = format!("pg_class c, CAST(NULL AS text) condition WHERE {condition}");
        for table in tables::read_tables(&mut self.source, schema, &relations)? {
            if self.target.is_true(&format!("to_regclass({}) IS NULL", quote_literal(&table.name)))? {
                continue;
            }
            let name = format!("the rows of {label} {}", table.name);
            match (
                table.compute_checksum(&mut self.source),
                self.target.with_savepoint(|target| table.compute_checksum(target))?,
            ) {
                (Ok(old), Ok(new)) => {
                    report.compare(kind, &name, [Some(&old.to_string()), Some(&new.to_string())])
                }
                (Err(error), _) | (_, Err(error)) => {
                    report.lines.push(format!("Not compared: {name}: {error}"))
                }
            }
        }
        Ok(())
    }
}

/// Returns whether the named item's value may be secret. Applications store keys in custom settings, which have a dot
/// in their names.
fn may_be_secret(name: &str) -> bool {
    ["the password ", "USER MAPPING ", "SERVER "].iter().any(|start| name.starts_with(start))
        || name.contains("SETTING ") && name.contains('.')
}

/// Returns the first few lines of `text` that are not in `other`.
fn lines_only_in(side: &str, text: &str, other: &str) -> String {
    const MAX_SHOWN_LINES: usize = 4;
    fn trimmed_lines(text: &str) -> impl Iterator<Item = &str> {
        text.lines().map(|line| line.trim().trim_end_matches(','))
    }
    let shared: BTreeSet<_> = trimmed_lines(other).collect();
    let own = trimmed_lines(text).filter(|line| !shared.contains(line)).take(MAX_SHOWN_LINES);
    own.flat_map(|line| ["\n  ", side, ": ", line]).collect()
}

fn canonical_setting_value(value: &str) -> String {
    match value {
        "GMT" | "Etc/UTC" | "Etc/GMT" => "UTC",
        "POSIX" | "C.UTF-8" | "C.utf8" => "C",
        other => other,
    }
    .into()
}
