//! The values that SET and its kin are given, and ALTER SYSTEM.

use crate::access::Access;
use crate::session::Session;
use crate::settings::{Context, Flag, Parameter, Settings, Source};
use redoubt_analyze::resolve_type_name;
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::random::Prng;
use redoubt_functions::{Datum, io};
use redoubt_sql::tree::{SetAction, SetStatement, SetValue, TypeName};

/// What ALTER SYSTEM does to `postgresql.auto.conf`.
#[derive(Debug)]
pub enum SystemChange<'a> {
    /// A parameter gets a value.
    Set(&'a str, &'a str),
    /// A parameter is taken out.
    Reset(&'a str),
    /// All are.
    ResetAll,
}

impl Session {
    /// Several values are a list; identifiers in `search_path` are quoted where they must be.
    pub(crate) fn setting_text(&self, name: &str, values: &[SetValue]) -> PgResult<String> {
        if let [SetValue::Interval { type_name, text }] = values {
            return self.zone_of_interval(type_name, text);
        }
        let list = Parameter::by_name(name).is_some_and(|parameter| parameter.is(Flag::List));
        if values.len() > 1 && !list {
            return Err(PgError::new(
                code::INVALID_PARAMETER_VALUE,
                format!("SET {name} takes only one argument"),
            ));
        }
        let texts: Vec<String> = values
            .iter()
            .map(|value| match Parameter::by_name(name) {
                Some(Parameter::SearchPath) => redoubt_catalog::names::quote_identifier(&value.text()),
                _ => value.text(),
            })
            .collect();
        Ok(texts.join(", "))
    }

    /// SET TIME ZONE INTERVAL: the offset, as a number of hours.
    fn zone_of_interval(&self, type_name: &TypeName, text: &str) -> PgResult<String> {
        const HOUR_US: f64 = 3600e6;
        self.ensure_transaction()?;
        let access = Access::current(self)?;
        let env = access.env();
        let (type_oid, typmod) = resolve_type_name(type_name, crate::prepared::analysis(&access, &env))?;
        let value = io::input(type_oid, typmod, text, &env)?;
        let too_large = match &value {
            Datum::Interval(interval) if interval.months != 0 => "months",
            Datum::Interval(interval) if interval.days == 0 => {
                return Ok((interval.usecs as f64 / HOUR_US).to_string());
            }
            _ => "days",
        };
        let shown = io::output_string(&value, type_oid, &env)?;
        let message = format!("invalid value for parameter \"TimeZone\": \"INTERVAL '{shown}'\"");
        let detail = format!("Cannot specify {too_large} in time zone interval.");
        Err(PgError::new(code::INVALID_PARAMETER_VALUE, message).detail(detail))
    }

    /// SET seed.
    pub(crate) fn seed_random(&self) {
        self.random.replace(Prng::from_double(self.settings.real(Parameter::Seed)));
    }

    /// ALTER SYSTEM. The change counts once the configuration is read again.
    pub(crate) fn alter_system(&self, set: &SetStatement) -> PgResult<()> {
        self.check_outside("ALTER SYSTEM")?;
        let denied = |what: &str| {
            Err(PgError::new(code::INSUFFICIENT_PRIVILEGE, format!("permission denied to {what}")))
        };
        let instance = &self.facts.instance;
        let (name, value) = match &set.action {
            SetAction::Value { name, values } => (name, Some(self.setting_text(name, values)?)),
            SetAction::Default { name } | SetAction::Reset { name } => (name, None),
            SetAction::ResetAll if self.facts.superuser() => {
                return instance.alter_system(&SystemChange::ResetAll);
            }
            SetAction::ResetAll => return denied("perform ALTER SYSTEM RESET ALL"),
            _ => return Err(PgError::new(code::SYNTAX_ERROR, "ALTER SYSTEM takes a parameter and a value")),
        };
        if !self.facts.superuser() {
            return denied(&format!("set parameter \"{name}\""));
        }
        // A custom parameter must be known to the session.
        self.settings.show(name)?;
        if Parameter::by_name(name).is_some_and(|parameter| {
            parameter.definition().context == Context::Internal || parameter.is(Flag::NoResetAll)
        }) {
            let message = format!("parameter \"{name}\" cannot be changed");
            return Err(PgError::new(code::CANT_CHANGE_RUNTIME_PARAM, message));
        }
        let Some(value) = value else { return instance.alter_system(&SystemChange::Reset(name)) };
        Settings::default().set_base(name, &value, Source::ConfigurationFile)?;
        if value.contains('\n') {
            let message = "parameter value for ALTER SYSTEM must not contain a newline";
            return Err(PgError::new(code::INVALID_PARAMETER_VALUE, message));
        }
        instance.alter_system(&SystemChange::Set(name, &value))
    }
}
