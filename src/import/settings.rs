//! The settings under which user code runs: check constraints, generated columns, indexes, materialized views and event
//! triggers.
//!
//! The import's sessions use fixed settings, so that both servers format values identically. They switch to the source
//! database's settings for statements that may call user code.

use super::connection::Connection;
use crate::error::Result;
use redoubt_commands::remote::ConnectionInfo;
use redoubt_functions::quote_literal;
use redoubt_session::settings::split_identifiers;
use std::collections::{BTreeMap, BTreeSet};

/// The settings that can change a query's result, but do not affect how a dump or copied rows are parsed.
const EVALUATION_SETTINGS: &str = "search_path,timezone,timezone_abbreviations,datestyle,intervalstyle,extra_float_digits,\
    bytea_output,xmlbinary,default_text_search_config,lc_numeric,lc_time";
/// The settings that can change a query's result and that also affect how a dump or a copied row is parsed.
const PARSING_SETTINGS: &str = "array_nulls,xmloption,standard_conforming_strings,transform_null_equals,quote_all_identifiers,lc_monetary";

/// A query for the server's settings. If the import's own role overrides a setting, the query cannot see the server's
/// value, which is then only available from the configuration files.
const SERVER_SETTINGS_SQL: &str = "
    SELECT lower(name), CASE WHEN lower(name) IN (
        SELECT lower(split_part(s, '=', 1)) FROM pg_db_role_setting, unnest(setconfig) s, pg_roles r, pg_database d
        WHERE setrole = r.oid AND rolname = session_user AND setdatabase IN (0, d.oid) AND datname = current_database()
    ) THEN 'hidden' END, reset_val, boot_val FROM pg_settings WHERE context = 'user' AND (name !~ '[.]' OR source <> 'default')";
const CAN_READ_FILE_SETTINGS_SQL: &str = "has_table_privilege('pg_file_settings', 'SELECT')
    AND has_function_privilege('pg_show_all_file_settings()', 'EXECUTE')";
const PRIVILEGED_SETTINGS_SQL: &str = "SELECT lower(name) FROM pg_settings WHERE context <> 'user'";
const FILE_SETTINGS_SQL: &str =
    "SELECT lower(name), setting FROM pg_file_settings WHERE error IS NULL ORDER BY seqno";
/// A query that lists the settings of `$role` in this database. Settings stored for role OID 0 apply to all roles.
const ROLE_SETTINGS_SQL: &str = "
    SELECT lower(split_part(s, '=', 1)), substr(s, strpos(s, '=') + 1) FROM pg_db_role_setting, unnest(setconfig) s, pg_database d
    WHERE setrole = $role AND setdatabase IN (0, d.oid) AND datname = current_database() ORDER BY setdatabase";

/// The values that a new session in a database gets for the settings that can change a query's result. These include
/// custom settings, which have a dot in their names.
#[derive(Clone)]
pub(super) struct Settings {
    pub values: BTreeMap<String, String>,
    /// The settings for which only the built-in default is known, because the server's value could not be read.
    pub unreadable_names: BTreeSet<String>,
}

/// The subset of [`Settings`] that a server accepts.
#[derive(Default)]
pub(super) struct ServerAcceptedSettings {
    values: BTreeMap<String, String>,
    /// The values that the import's session normally has for these settings.
    session_values: BTreeMap<String, String>,
}

impl Settings {
    pub(super) fn read(side: &'static str, info: &ConnectionInfo) -> Result<Settings> {
        let mut server = Connection::open_with_server_settings(side, info)?;
        let (mut values, mut unreadable_names, reads_files) =
            (BTreeMap::new(), BTreeSet::new(), server.is_true(CAN_READ_FILE_SETTINGS_SQL)?);
        if reads_files {
            values.extend(server.query_rows::<2>(FILE_SETTINGS_SQL)?.into_iter().map(<(_, _)>::from));
            // Omit privileged settings: a module may store a key in one, and every role can read the settings given to
            // the subscription's worker.
            let privileged = server.query_column(PRIVILEGED_SETTINGS_SQL)?;
            values.retain(|name, _| !privileged.contains(name));
        }
        for [name, hidden, value, default] in server.query_rows(SERVER_SETTINGS_SQL)? {
            if hidden.is_empty() {
                values.insert(name, value);
            } else {
                unreadable_names.extend((!reads_files).then(|| name.clone()));
                values.entry(name).or_insert(default);
            }
        }
        values.extend(
            server.query_rows::<2>(&ROLE_SETTINGS_SQL.replace("$role", "0"))?.into_iter().map(<(_, _)>::from),
        );
        values.retain(|name, _| affects_results(name));
        Ok(Settings { values, unreadable_names })
    }

    /// Returns the settings that a role has after logging in.
    pub(super) fn for_role(&self, server: &mut Connection, role_oid: &str) -> Result<Settings> {
        let own = server
            .query_rows::<2>(&ROLE_SETTINGS_SQL.replace("$role", role_oid))?
            .into_iter()
            .map(<(_, _)>::from);
        let mut settings = self.clone();
        settings.values.extend(own.filter(|(name, _)| affects_results(name)));
        Ok(settings)
    }

    /// Returns the statement that sets the search path for reading a table. A path is needed because planning inlines
    /// the functions of the table's indexes. The path omits `$user`, so that it means the same on both servers. Values
    /// such as `regclass` are then formatted identically.
    pub(super) fn search_path_sql(&self) -> String {
        let schemas =
            self.values.get("search_path").and_then(|path| split_identifiers(path)).unwrap_or_default();
        let schemas = schemas.iter().filter(|schema| *schema != "$user").map(|schema| quote_literal(schema));
        schemas.fold("SET LOCAL search_path = pg_catalog".into(), |sql, schema| format!("{sql}, {schema}"))
    }

    /// Tries each setting on `server`, in the caller's transaction, and returns the settings that it accepts. The
    /// cutover's report lists the settings that the target lacks.
    pub(super) fn accepted_by(&self, server: &mut Connection) -> Result<ServerAcceptedSettings> {
        let privileged = server.query_column(PRIVILEGED_SETTINGS_SQL)?;
        let mut environment = ServerAcceptedSettings::default();
        for (name, value) in self.values.iter().filter(|(name, _)| !privileged.contains(name)) {
            let [own] =
                server.query_row(&format!("SELECT current_setting({}, true)", quote_literal(name)))?;
            if server.try_run(&set_local_sql([(name, value), (name, &own)]))?.is_none() {
                environment.values.insert(name.clone(), value.clone());
                environment.session_values.insert(name.clone(), own);
            }
        }
        Ok(environment)
    }
}

impl ServerAcceptedSettings {
    /// Returns the settings for a session that loads a dump's statements or rows. A dump omits the `pg_catalog`
    /// qualifier, so that schema must come first in the search path.
    pub(super) fn values_for_loading(&self) -> BTreeMap<String, String> {
        let mut values = self.values.clone();
        values.retain(|name, _| !list_contains(PARSING_SETTINGS, name));
        values.insert("search_path".into(), self.search_path());
        values
    }

    pub(super) fn search_path(&self) -> String {
        match self.values.get("search_path").filter(|path| !path.trim().is_empty()) {
            Some(path) => format!("pg_catalog, {path}"),
            None => "pg_catalog".into(),
        }
    }

    /// Runs `work` with the settings for loading definitions or rows, in the caller's transaction.
    pub(super) fn with_loading_settings<T>(
        &self,
        server: &mut Connection,
        work: impl FnOnce(&mut Connection) -> Result<T>,
    ) -> Result<T> {
        self.with_settings(&self.values_for_loading(), server, work)
    }

    /// Runs statements with the same settings as an application would have, in the caller's transaction. The statements
    /// must contain no literals, because those settings can change how literals are parsed.
    pub(super) fn run_with_user_settings(&self, server: &mut Connection, sql: &str) -> Result<()> {
        self.with_settings(&self.values, server, |server| server.run(sql))
    }

    fn with_settings<T>(
        &self,
        values: &BTreeMap<String, String>,
        server: &mut Connection,
        work: impl FnOnce(&mut Connection) -> Result<T>,
    ) -> Result<T> {
        let changed = || values.iter().filter(|(name, value)| self.session_values.get(*name) != Some(value));
        server.run(&set_local_sql(changed()))?;
        let result = work(server)?;
        server
            .run(&set_local_sql(changed().filter_map(|(name, _)| self.session_values.get_key_value(name))))?;
        Ok(result)
    }
}

fn set_local_sql<'a>(values: impl IntoIterator<Item = (&'a String, &'a String)>) -> String {
    let call = |(name, value): (&String, &String)| {
        format!("pg_catalog.set_config({}, {}, true)", quote_literal(name), quote_literal(value))
    };
    format!("SELECT {}", values.into_iter().map(call).collect::<Vec<_>>().join(", "))
}

fn affects_results(name: &str) -> bool {
    list_contains(EVALUATION_SETTINGS, name)
        || list_contains(PARSING_SETTINGS, name)
        || name.contains('.') && !name.starts_with("redoubt.")
}

fn list_contains(list: &str, name: &str) -> bool {
    list.split(',').any(|listed| listed == name)
}
