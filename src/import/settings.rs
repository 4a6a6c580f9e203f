//! The settings under which users' code runs: checks, generated columns, indexes, materialized views and event triggers.
//!
//! The import's sessions have fixed settings, so that both servers write values alike. They take on the source
//! database's for the statements that may call such code.

use super::connection::Connection;
use crate::error::Result;
use redoubt_commands::remote::ConnectionInfo;
use redoubt_functions::quote_literal;
use redoubt_session::settings::split_identifiers;
use std::collections::{BTreeMap, BTreeSet};

/// They can change a result, and leave the meaning of a dump and of copied rows alone.
const EVALUATION: &str = "search_path,timezone,timezone_abbreviations,datestyle,intervalstyle,extra_float_digits,\
    bytea_output,xmlbinary,default_text_search_config,lc_numeric,lc_time";
/// They also change how a dump or a row is read.
const PARSING: &str = "array_nulls,xmloption,standard_conforming_strings,transform_null_equals,quote_all_identifiers,lc_monetary";

/// What the import's own role has set hides the server's value, unless the files can be read.
const OF_SERVER: &str = "
    SELECT lower(name), CASE WHEN lower(name) IN (
        SELECT lower(split_part(s, '=', 1)) FROM pg_db_role_setting, unnest(setconfig) s, pg_roles r, pg_database d
        WHERE setrole = r.oid AND rolname = session_user AND setdatabase IN (0, d.oid) AND datname = current_database()
    ) THEN 'hidden' END, reset_val, boot_val FROM pg_settings WHERE context = 'user' AND (name !~ '[.]' OR source <> 'default')";
const READS_FILES: &str = "has_table_privilege('pg_file_settings', 'SELECT')
    AND has_function_privilege('pg_show_all_file_settings()', 'EXECUTE')";
const PRIVILEGED: &str = "SELECT lower(name) FROM pg_settings WHERE context <> 'user'";
const OF_FILES: &str = "SELECT lower(name), setting FROM pg_file_settings WHERE error IS NULL ORDER BY seqno";
/// Those of the role 0 hold for all.
const OF_ROLE: &str = "
    SELECT lower(split_part(s, '=', 1)), substr(s, strpos(s, '=') + 1) FROM pg_db_role_setting, unnest(setconfig) s, pg_database d
    WHERE setrole = $role AND setdatabase IN (0, d.oid) AND datname = current_database() ORDER BY setdatabase";

/// What a new session in a database has, of the settings above and of those with a dot in their names.
#[derive(Clone)]
pub(super) struct Settings {
    pub values: BTreeMap<String, String>,
    /// Those whose values are only the built-in defaults, because the server's could not be read.
    pub unknown: BTreeSet<String>,
}

/// Those of them that a server accepts.
#[derive(Default)]
pub(super) struct Environment {
    wanted: BTreeMap<String, String>,
    /// What the import's session has otherwise.
    own: BTreeMap<String, String>,
}

impl Settings {
    pub(super) fn read(side: &'static str, info: &ConnectionInfo) -> Result<Settings> {
        let mut server = Connection::with_own_settings(side, info)?;
        let (mut values, mut unknown, reads_files) =
            (BTreeMap::new(), BTreeSet::new(), server.holds(READS_FILES)?);
        if reads_files {
            values.extend(server.rows::<2>(OF_FILES)?.into_iter().map(<(_, _)>::from));
            // A module may keep a key there, and every role can read what the subscription's worker is given.
            let privileged = server.column(PRIVILEGED)?;
            values.retain(|name, _| !privileged.contains(name));
        }
        for [name, hidden, value, default] in server.rows(OF_SERVER)? {
            if hidden.is_empty() {
                values.insert(name, value);
            } else {
                unknown.extend((!reads_files).then(|| name.clone()));
                values.entry(name).or_insert(default);
            }
        }
        values.extend(server.rows::<2>(&OF_ROLE.replace("$role", "0"))?.into_iter().map(<(_, _)>::from));
        values.retain(|name, _| affects_results(name));
        Ok(Settings { values, unknown })
    }

    /// What a role has once it has logged in.
    pub(super) fn of_role(&self, server: &mut Connection, role_oid: &str) -> Result<Settings> {
        let own = server.rows::<2>(&OF_ROLE.replace("$role", role_oid))?.into_iter().map(<(_, _)>::from);
        let mut settings = self.clone();
        settings.values.extend(own.filter(|(name, _)| affects_results(name)));
        Ok(settings)
    }

    /// The statement that sets the search path for reading a table: planning that inlines the functions of its indexes.
    /// Without `$user` the path means the same on both servers, so values such as `regclass` are written alike.
    pub(super) fn for_reading(&self) -> String {
        let schemas =
            self.values.get("search_path").and_then(|path| split_identifiers(path)).unwrap_or_default();
        let schemas = schemas.iter().filter(|schema| *schema != "$user").map(|schema| quote_literal(schema));
        schemas.fold("SET LOCAL search_path = pg_catalog".into(), |sql, schema| format!("{sql}, {schema}"))
    }

    /// Tries each in the caller's transaction. The cutover's report names those that the target lacks.
    pub(super) fn on(&self, server: &mut Connection) -> Result<Environment> {
        let privileged = server.column(PRIVILEGED)?;
        let mut environment = Environment::default();
        for (name, value) in self.values.iter().filter(|(name, _)| !privileged.contains(name)) {
            let [own] = server.row(&format!("SELECT current_setting({}, true)", quote_literal(name)))?;
            if server.attempt(&set_locally([(name, value), (name, &own)]))?.is_none() {
                environment.wanted.insert(name.clone(), value.clone());
                environment.own.insert(name.clone(), own);
            }
        }
        Ok(environment)
    }
}

impl Environment {
    /// For a session that reads a dump's statements or rows. These leave out `pg_catalog`, so it must come first.
    pub(super) fn for_loading(&self) -> BTreeMap<String, String> {
        let mut values = self.wanted.clone();
        values.retain(|name, _| !is_in(PARSING, name));
        values.insert("search_path".into(), self.search_path());
        values
    }

    pub(super) fn search_path(&self) -> String {
        match self.wanted.get("search_path").filter(|path| !path.trim().is_empty()) {
            Some(path) => format!("pg_catalog, {path}"),
            None => "pg_catalog".into(),
        }
    }

    /// Loads definitions or rows, in the caller's transaction.
    pub(super) fn load<T>(
        &self,
        server: &mut Connection,
        work: impl FnOnce(&mut Connection) -> Result<T>,
    ) -> Result<T> {
        self.under(&self.for_loading(), server, work)
    }

    /// Runs statements without literals just as an application would, in the caller's transaction.
    pub(super) fn evaluate(&self, server: &mut Connection, sql: &str) -> Result<()> {
        self.under(&self.wanted, server, |server| server.run(sql))
    }

    fn under<T>(
        &self,
        values: &BTreeMap<String, String>,
        server: &mut Connection,
        work: impl FnOnce(&mut Connection) -> Result<T>,
    ) -> Result<T> {
        let changed = || values.iter().filter(|(name, value)| self.own.get(*name) != Some(value));
        server.run(&set_locally(changed()))?;
        let result = work(server)?;
        server.run(&set_locally(changed().filter_map(|(name, _)| self.own.get_key_value(name))))?;
        Ok(result)
    }
}

fn set_locally<'a>(values: impl IntoIterator<Item = (&'a String, &'a String)>) -> String {
    let call = |(name, value): (&String, &String)| {
        format!("pg_catalog.set_config({}, {}, true)", quote_literal(name), quote_literal(value))
    };
    format!("SELECT {}", values.into_iter().map(call).collect::<Vec<_>>().join(", "))
}

fn affects_results(name: &str) -> bool {
    is_in(EVALUATION, name) || is_in(PARSING, name) || name.contains('.') && !name.starts_with("redoubt.")
}

fn is_in(list: &str, name: &str) -> bool {
    list.split(',').any(|listed| listed == name)
}
