//! The session's configuration parameters: their values, their sources, and how changes are rolled back.
//!
//! `SET` inside a transaction is undone if the transaction aborts, and `SET LOCAL` whenever it ends (documentation,
//! "SET"). Each change pushes an undo entry with the nesting level at which it was made. Ending a level applies its
//! entries in reverse order.

mod calls;
mod checks;
mod connections;
pub mod datestyle;
mod definition;
mod derived;
pub mod file;
mod identifiers;
mod libraries;
mod lookup;
mod no_effect_notes;
mod rds;
mod reload;
mod reports;
mod session_move;
mod session_settings;
pub mod table;
mod undo;
pub mod value;
mod versions;

pub use calls::SavedSetting;
use checks::{check_context_allows_set, unrecognized_parameter_error};
pub(crate) use checks::{check_hint_value, invalid_value_error};
pub use checks::{read_write_after_query_error, zone_by_name};
pub use definition::{Context, Definition, Flag, ParameterKind};
pub use identifiers::split_identifiers;
pub(crate) use rds::may_rds_superuser_set;
use redoubt_error::PgResult;
use redoubt_functions::{ByteaOutput, Encoding, IntervalStyle, Settings as FormatSettings};
pub use session_move::MovedSettings;
pub use session_settings::SessionSettings;
use std::collections::BTreeMap;
use std::sync::Arc;
pub use table::{DEFINITIONS, Parameter};
use undo::{UndoEntry, UndoTarget};
use value::Value;

/// Where a value came from (`pg_settings.source`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum SettingSource {
    /// The built-in default.
    Default,
    /// The value was set in `postgresql.conf`.
    ConfigurationFile,
    /// The value was set on the server's command line.
    CommandLine,
    /// The value was set by ALTER ROLE ALL SET.
    Global,
    /// The value was set by ALTER DATABASE ... SET.
    Database,
    /// The value was set by ALTER ROLE ... SET.
    User,
    /// The value was set by ALTER ROLE ... IN DATABASE ... SET.
    DatabaseUser,
    /// The value was set in the connection's startup packet.
    Client,
    /// The value was set by a SET command in the session.
    Session,
}

impl SettingSource {
    /// Returns the source's name, as in `pg_settings.source`.
    pub fn as_str(self) -> &'static str {
        match self {
            SettingSource::Default => "default",
            SettingSource::ConfigurationFile => "configuration file",
            SettingSource::CommandLine => "command line",
            SettingSource::Global => "global",
            SettingSource::Database => "database",
            SettingSource::User => "user",
            SettingSource::DatabaseUser => "database user",
            SettingSource::Client => "client",
            SettingSource::Session => "session",
        }
    }
}

/// The value of a custom parameter that the session knows by name but that is not currently set.
const UNSET_CUSTOM_VALUE: (Value, SettingSource) = (Value::Text(String::new()), SettingSource::Default);

/// All parameters of one session.
#[derive(Clone, Debug)]
pub struct Settings {
    values: Vec<(Value, SettingSource)>,
    reset_values: Vec<(Value, SettingSource)>,
    custom_values: BTreeMap<String, (Value, SettingSource)>,
    /// The values that RESET gives to custom parameters, for those whose reset value is not the empty string.
    custom_reset_values: BTreeMap<String, (Value, SettingSource)>,
    undo_stack: Vec<UndoEntry>,
    formats: Arc<FormatSettings>,
    search_path: Arc<[String]>,
    pending_reports: Vec<Parameter>,
    /// The search path last reported to the client, if known.
    reported_search_path: Option<String>,
    ignored_assignments: Vec<String>,
    /// A cache of the format settings and search path that were derived from recently used combinations of parameter
    /// values, most recent first.
    derived_settings_cache: Vec<Arc<derived::DerivedSettingsEntry>>,
}

impl Default for Settings {
    fn default() -> Self {
        let values: Vec<(Value, SettingSource)> = table::ALL
            .iter()
            .map(|parameter| {
                let definition = parameter.definition();
                let value = value::parse(definition, definition.default).expect("defaults are valid");
                (value, SettingSource::Default)
            })
            .collect();
        let mut settings = Settings {
            reset_values: values.clone(),
            values,
            custom_values: BTreeMap::new(),
            custom_reset_values: BTreeMap::new(),
            undo_stack: Vec::new(),
            formats: Arc::default(),
            search_path: Arc::from([]),
            pending_reports: Vec::new(),
            reported_search_path: None,
            ignored_assignments: Vec::new(),
            derived_settings_cache: Vec::new(),
        };
        settings.refresh_derived();
        settings
    }
}

impl Settings {
    /// Sets a parameter's base value, from the configuration file, command line or startup packet. This becomes the
    /// value that RESET restores.
    pub fn set_base_value(&mut self, name: &str, text: &str, source: SettingSource) -> PgResult<()> {
        let is_the_servers = matches!(source, SettingSource::ConfigurationFile | SettingSource::CommandLine);
        let known = if is_the_servers { Self::defined_parameter } else { Self::assignable_parameter };
        if is_custom_name(name) && known(self, name).is_none() {
            let value = (Value::Text(text.to_string()), source);
            self.custom_reset_values.insert(name.to_ascii_lowercase(), value.clone());
            self.custom_values.insert(name.to_ascii_lowercase(), value);
            // Also set a library's real parameter: the file may no longer preload the library while it is still loaded.
            if Parameter::by_name(name).is_none_or(|parameter| {
                parameter.is_server_config_only() || self.check_value(parameter, text).is_err()
            }) {
                return Ok(());
            }
        }
        let checked = Parameter::by_name(name).ok_or_else(|| unrecognized_parameter_error(name)).and_then(
            |parameter| {
                if parameter.definition().context == Context::Internal {
                    check_context_allows_set(parameter, true)?;
                }
                Ok((parameter, self.check_value(parameter, text)?))
            },
        );
        if checked.is_err() && is_the_servers && self.is_valid_in_some_version(name, text) {
            self.ignored_assignments.push(format!("{name} = '{text}'"));
            return Ok(());
        }
        let (parameter, value) = checked?;
        self.reset_values[parameter as usize] = (value.clone(), source);
        self.values[parameter as usize] = (value, source);
        self.refresh_after_base_change();
        match parameter {
            Parameter::SharedPreloadLibraries => self.check_placeholder_values(),
            Parameter::LogSize => self.derive_log_lazy_size(),
            _ => Ok(()),
        }
    }

    /// Gives `redoubt.log_lazy_size` its default for the size of the log, a quarter up to 512 MB, unless it was set.
    fn derive_log_lazy_size(&mut self) -> PgResult<()> {
        if self.values[Parameter::LogLazySize as usize].1 != SettingSource::Default {
            return Ok(());
        }
        let kilobytes = (self.int(Parameter::LogSize) / 4).min(512 << 10);
        self.set_base_value("redoubt.log_lazy_size", &kilobytes.to_string(), SettingSource::Default)
    }

    /// Sets a parameter's base value, which RESET restores, from a client's startup packet. The client needs the same
    /// privileges as for SET: `is_privileged` is asked about a parameter that is reserved for superusers.
    ///
    /// # Errors
    /// `42501` or `55P02` if the client may not set the parameter, `42704` for an unknown name, `22023` for an invalid
    /// value.
    pub fn set_from_startup_packet(
        &mut self,
        name: &str,
        text: &str,
        is_privileged: &dyn Fn(&str) -> PgResult<bool>,
    ) -> PgResult<()> {
        if let Some(parameter) = self.assignable_parameter(name) {
            match parameter.definition().context {
                Context::Backend => {}
                Context::Superuser | Context::SuperuserBackend
                    if is_privileged(parameter.definition().name)? => {}
                _ => check_context_allows_set(parameter, false)?,
            }
        }
        self.set_base_value(name, text, SettingSource::Client)
    }

    /// Sets a parameter that reflects session state, such as `is_superuser`, bypassing the checks of SET.
    pub fn set_internal(&mut self, parameter: Parameter, text: &str) {
        // Fast path: each transaction sets its modes, which are nearly always those of the previous one.
        let says_so = |value: &Value| match value {
            Value::Bool(on) => text == if *on { "on" } else { "off" },
            Value::Text(known) => text == known,
            Value::Int(_) | Value::Real(_) => false,
        };
        if says_so(&self.values[parameter as usize].0) && says_so(&self.reset_values[parameter as usize].0) {
            return;
        }
        let value = value::parse(parameter.definition(), text).expect("facts are valid values");
        self.reset_values[parameter as usize].0 = value.clone();
        self.values[parameter as usize].0 = value;
        self.queue_report(parameter);
    }

    /// Whether the current transaction's modes already equal the defaults with which the next transaction will begin.
    #[inline]
    pub(crate) fn has_default_transaction_modes(&self) -> bool {
        use Parameter as P;
        let both = |mode: P| (&self.values[mode as usize].0, &self.reset_values[mode as usize].0);
        let isolation = self.text(P::DefaultTransactionIsolation);
        let read_only = self.bool(P::DefaultTransactionReadOnly) || self.bool(P::InHotStandby);
        matches!(both(P::TransactionIsolation), (Value::Text(now), Value::Text(reset)) if now == isolation && reset == now)
            && matches!(both(P::TransactionReadOnly), (Value::Bool(now), Value::Bool(reset)) if *now == read_only && reset == now)
            && self.bool(P::TransactionDeferrable) == self.bool(P::DefaultTransactionDeferrable)
    }

    /// Sets the locale parameters and default collation from the session's database.
    pub fn set_locale(
        &mut self,
        collate: &str,
        ctype: &str,
        collation: redoubt_functions::collation::Collation,
    ) {
        Arc::make_mut(&mut self.formats).collation = collation;
        self.set_internal(Parameter::LcCollate, collate);
        self.set_internal(Parameter::LcCtype, ctype);
        self.refresh_after_base_change();
    }

    /// Implements SET or SET LOCAL at a transaction nesting level (0 outside a block, 1 inside one, and so on). A
    /// `text` of `None` means DEFAULT or RESET.
    pub fn set(
        &mut self,
        name: &str,
        text: Option<&str>,
        is_set_local: bool,
        nesting_level: u32,
        superuser: bool,
    ) -> PgResult<()> {
        let Some(parameter) = self.assignable_parameter(name) else {
            return self.set_custom(name, text, is_set_local, nesting_level);
        };
        check_context_allows_set(parameter, superuser)?;
        let new = match text {
            Some(text) => (self.check_value(parameter, text)?, SettingSource::Session),
            None => self.reset_values[parameter as usize].clone(),
        };
        let previous = std::mem::replace(&mut self.values[parameter as usize], new);
        self.undo_stack.push(UndoEntry {
            nesting_level,
            is_set_local,
            target: UndoTarget::Builtin(parameter),
            previous: Some(previous),
        });
        self.queue_report(parameter);
        if derived::may_affect_plans(parameter) {
            self.refresh_derived();
        }
        Ok(())
    }

    fn set_custom(
        &mut self,
        name: &str,
        text: Option<&str>,
        is_set_local: bool,
        nesting_level: u32,
    ) -> PgResult<()> {
        if !is_custom_name(name) {
            return Err(unrecognized_parameter_error(name));
        }
        let key = name.to_ascii_lowercase();
        let previous = match text {
            Some(text) => self
                .custom_values
                .insert(key.clone(), (Value::Text(text.to_string()), SettingSource::Session)),
            None => self.custom_values.insert(
                key.clone(),
                self.custom_reset_values.get(&key).cloned().unwrap_or(UNSET_CUSTOM_VALUE),
            ),
        };
        self.undo_stack.push(UndoEntry {
            nesting_level,
            is_set_local,
            target: UndoTarget::Custom(key),
            previous,
        });
        Ok(())
    }

    /// Checks that a value may be stored for a parameter. A parameter of a library that is not preloaded is checked as
    /// if it were, since the library may be preloaded by the time the value is used.
    ///
    /// # Errors
    /// `42704` for an unknown name, or an error if the parameter cannot be set now or by this user.
    pub fn check_may_set(&self, name: &str, superuser: bool) -> PgResult<()> {
        match Parameter::by_name(name).filter(|parameter| !parameter.is_server_config_only()) {
            Some(parameter) => check_context_allows_set(parameter, superuser),
            None if is_custom_name(name) => Ok(()),
            None => Err(unrecognized_parameter_error(name)),
        }
    }

    /// Implements RESET ALL: restores the reset value and source of every parameter that a session can set, except
    /// those in `kept`.
    pub fn reset_all(&mut self, nesting_level: u32, kept: &[Parameter]) {
        for (name, value) in &mut self.custom_values {
            let previous = Some(std::mem::replace(
                value,
                self.custom_reset_values.get(name).cloned().unwrap_or(UNSET_CUSTOM_VALUE),
            ));
            self.undo_stack.push(UndoEntry {
                nesting_level,
                is_set_local: false,
                target: UndoTarget::Custom(name.clone()),
                previous,
            });
        }
        for parameter in table::ALL {
            let index = *parameter as usize;
            if !parameter.has_flag(Flag::NoResetAll)
                && self.values[index] != self.reset_values[index]
                && matches!(parameter.definition().context, Context::User | Context::Superuser)
                && !kept.contains(parameter)
            {
                let previous = std::mem::replace(&mut self.values[index], self.reset_values[index].clone());
                let target = UndoTarget::Builtin(*parameter);
                self.undo_stack.push(UndoEntry {
                    nesting_level,
                    is_set_local: false,
                    target,
                    previous: Some(previous),
                });
                self.queue_report(*parameter);
            }
        }
        self.refresh_derived();
    }

    /// Returns the text that `SHOW` prints. Fails for an unknown name.
    pub fn show(&self, name: &str) -> PgResult<String> {
        match self.parameter_for_show(name) {
            Some(parameter) => Ok(self.show_parameter(parameter)),
            None => match self.custom_values.get(&name.to_ascii_lowercase()) {
                Some((value, _)) => Ok(value::show_without_unit(value)),
                None => Err(unrecognized_parameter_error(name)),
            },
        }
    }

    /// The text `SHOW` prints for a known parameter.
    pub fn show_parameter(&self, parameter: Parameter) -> String {
        let stored = || value::show(parameter.definition(), &self.values[parameter as usize].0);
        self.implied_logical_wal_value(parameter).map_or_else(stored, String::from)
    }

    /// The value of a Boolean parameter.
    #[inline]
    pub fn bool(&self, parameter: Parameter) -> bool {
        match &self.values[parameter as usize].0 {
            Value::Bool(on) => *on,
            other => panic_wrong_value_kind(parameter, other),
        }
    }

    /// The value of an integer parameter, in its own unit.
    #[inline]
    pub fn int(&self, parameter: Parameter) -> i64 {
        match &self.values[parameter as usize].0 {
            Value::Int(number) => *number,
            other => panic_wrong_value_kind(parameter, other),
        }
    }

    /// The value of a floating-point parameter.
    #[inline]
    pub fn real(&self, parameter: Parameter) -> f64 {
        match &self.values[parameter as usize].0 {
            Value::Real(number) => *number,
            other => panic_wrong_value_kind(parameter, other),
        }
    }

    /// The value of a text or enum parameter.
    #[inline]
    pub fn text(&self, parameter: Parameter) -> &str {
        match &self.values[parameter as usize].0 {
            Value::Text(text) => text,
            other => panic_wrong_value_kind(parameter, other),
        }
    }

    /// Whether a list-valued parameter includes `word`. The values `all` and `on` include every word.
    pub fn list_includes(&self, parameter: Parameter, word: &str) -> bool {
        let words = split_identifiers(&self.show_parameter(parameter)).unwrap_or_default();
        words.iter().any(|listed| [word, "all", "on"].iter().any(|word| listed.eq_ignore_ascii_case(word)))
    }

    /// Returns the current value, the reset value and the source, for `pg_settings`.
    pub fn pg_settings_values(&self, parameter: Parameter) -> (String, String, SettingSource) {
        let index = parameter as usize;
        let (value, source) = &self.values[index];
        let show = |value| {
            self.implied_logical_wal_value(parameter)
                .map_or_else(|| value::show_without_unit(value), String::from)
        };
        (show(value), show(&self.reset_values[index].0), *source)
    }

    /// Returns the settings that type input and output functions depend on.
    pub fn formats(&self) -> &Arc<FormatSettings> {
        &self.formats
    }

    /// Returns the schemas of `search_path` as written, with `$user` unresolved.
    pub fn search_path(&self) -> &Arc<[String]> {
        &self.search_path
    }

    /// Returns the value of `client_encoding`.
    #[inline]
    pub fn client_encoding(&self) -> Encoding {
        self.formats.client_encoding
    }

    /// Returns the names of the custom (dotted) parameters that have been set and that the server does not define.
    pub fn custom_names(&self) -> impl Iterator<Item = &str> {
        self.custom_values.keys().map(String::as_str).filter(|name| self.parameter_for_show(name).is_none())
    }

    /// Recomputes the format settings and the search path from the parameter values.
    fn recompute_derived(&mut self) {
        let (date_format, date_order) = datestyle::parse(
            self.text(Parameter::DateStyle),
            self.formats.date_format,
            self.formats.date_order,
        )
        .expect("checked when it was set");
        let interval_style = match self.text(Parameter::IntervalStyle) {
            "postgres" => IntervalStyle::Postgres,
            "postgres_verbose" => IntervalStyle::PostgresVerbose,
            "sql_standard" => IntervalStyle::SqlStandard,
            _ => IntervalStyle::Iso8601,
        };
        let bytea_output =
            if self.text(Parameter::ByteaOutput) == "hex" { ByteaOutput::Hex } else { ByteaOutput::Escape };
        self.formats = Arc::new(FormatSettings {
            date_format,
            date_order,
            interval_style,
            timezone: zone_by_name(self.text(Parameter::TimeZone)).expect("checked when it was set"),
            extra_float_digits: self.int(Parameter::ExtraFloatDigits) as i32,
            bytea_output,
            locales: self.locales(),
            array_nulls: self.bool(Parameter::ArrayNulls),
            standard_strings: self.bool(Parameter::StandardConformingStrings),
            quote_all_identifiers: self.bool(Parameter::QuoteAllIdentifiers),
            client_encoding: Encoding::from_name(self.text(Parameter::ClientEncoding))
                .expect("checked when it was set"),
            collation: self.formats.collation,
        });
        self.search_path =
            split_identifiers(self.text(Parameter::SearchPath)).expect("checked when it was set").into();
    }
}

#[cold]
#[inline(never)]
fn panic_wrong_value_kind(parameter: Parameter, value: &Value) -> ! {
    unreachable!("{parameter:?} is of another kind: {value:?}")
}

fn is_custom_name(name: &str) -> bool {
    name.contains('.')
}

#[cfg(test)]
mod tests {
    use super::*;

    fn work_mem(settings: &Settings) -> String {
        settings.show("work_mem").expect("known")
    }

    #[test]
    fn rollback_undoes_set_and_commit_undoes_only_set_local() {
        let mut settings = Settings::default();
        let set = |s: &mut Settings, text, local, level| {
            s.set("work_mem", Some(text), local, level, false).expect(text)
        };
        set(&mut settings, "1MB", false, 1);
        settings.end_nesting_level(1, false);
        assert_eq!(work_mem(&settings), "4MB");
        set(&mut settings, "1MB", false, 1);
        set(&mut settings, "2MB", true, 1);
        assert_eq!(work_mem(&settings), "2MB");
        settings.end_nesting_level(1, true);
        assert_eq!(work_mem(&settings), "1MB");
        set(&mut settings, "2MB", true, 1);
        set(&mut settings, "3MB", false, 1);
        settings.end_nesting_level(1, true);
        assert_eq!(work_mem(&settings), "3MB");
        set(&mut settings, "5MB", false, 1);
        set(&mut settings, "6MB", false, 2);
        settings.end_nesting_level(2, false);
        assert_eq!(work_mem(&settings), "5MB");
        set(&mut settings, "7MB", false, 2);
        settings.end_nesting_level(2, true);
        settings.end_nesting_level(1, false);
        assert_eq!(work_mem(&settings), "3MB");
        settings.reset_all(0, &[]);
        settings.end_nesting_level(0, true);
        assert_eq!(work_mem(&settings), "4MB");
    }

    /// Checks that invalid assignments fail with the same errors as in PostgreSQL 15.18.
    #[test]
    fn invalid_assignments_are_rejected() {
        let check = |name: &str, text: &str, superuser: bool, expect: &str| {
            let error = Settings::default().set(name, Some(text), false, 0, superuser).expect_err(name);
            assert_eq!(format!("{} {}", error.code(), error.message()), expect);
        };
        check("foo", "1", true, "42704 unrecognized configuration parameter \"foo\"");
        check("port", "1", true, "55P02 parameter \"port\" cannot be changed without restarting the server");
        check("server_version", "1", true, "55P02 parameter \"server_version\" cannot be changed");
        check("fsync", "off", true, "55P02 parameter \"fsync\" cannot be changed now");
        check(
            "deadlock_timeout",
            "1",
            false,
            "42501 permission denied to set parameter \"deadlock_timeout\"",
        );
        check("datestyle", "foo", false, "22023 invalid value for parameter \"DateStyle\": \"foo\"");
        check("timezone", "foo/bar", false, "22023 invalid value for parameter \"TimeZone\": \"foo/bar\"");
        check("search_path", "a,,b", false, "22023 invalid value for parameter \"search_path\": \"a,,b\"");
    }

    /// Checks that time zone names are canonicalized as in PostgreSQL 15.18.
    #[test]
    fn time_zone_names_are_canonicalized() {
        let check = |text: &str, expect: &str| {
            let mut settings = Settings::default();
            settings.set("timezone", Some(text), false, 0, false).expect(text);
            assert_eq!(settings.show("timezone").expect("known"), expect);
        };
        check("europe/berlin", "Europe/Berlin");
        check("UTC", "UTC");
        check("-7", "<-07>+07");
        check("<-07>+07", "<-07>+07");
        check("5.5", "<+05:30>-05:30");
    }

    #[test]
    fn custom_parameters_can_be_set_and_changed_settings_are_reported() {
        let mut settings = Settings::default();
        settings.set("a.b", Some("x"), false, 0, false).expect("custom");
        assert_eq!(settings.show("A.B").expect("set"), "x");
        settings.set("application_name", Some("me"), false, 0, false).expect("set");
        settings.set("datestyle", Some("german"), false, 0, false).expect("set");
        assert_eq!(
            settings.take_changed_reported_settings(),
            vec![("application_name", "me".to_string()), ("DateStyle", "German, DMY".to_string())]
        );
    }
}
