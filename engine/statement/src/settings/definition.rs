//! The definition of a configuration parameter: its type, limits, context and flags.

/// When a parameter may change (`pg_settings.context`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Context {
    /// Read-only; the parameter reports a property of the server or session.
    Internal,
    /// The parameter can be set only at server start.
    Postmaster,
    /// The parameter can be changed by reloading the configuration file.
    Sighup,
    /// The parameter can be set only by superusers, at connection start.
    SuperuserBackend,
    /// The parameter can be set by any user, but only at connection start.
    Backend,
    /// The parameter can be set only by superusers, at any time.
    Superuser,
    /// The parameter can be set by any user, at any time.
    User,
}

impl Context {
    /// Returns the context's name, as in `pg_settings.context`.
    pub fn as_str(self) -> &'static str {
        match self {
            Context::Internal => "internal",
            Context::Postmaster => "postmaster",
            Context::Sighup => "sighup",
            Context::SuperuserBackend => "superuser-backend",
            Context::Backend => "backend",
            Context::Superuser => "superuser",
            Context::User => "user",
        }
    }
}

/// The unit an integer is stored in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unit {
    /// The value is a plain number, without a unit.
    None,
    /// The value is in milliseconds.
    Ms,
    /// The value is in seconds.
    S,
    /// The value is in minutes.
    Min,
    /// The value is in bytes.
    B,
    /// The value is in kibibytes.
    KB,
    /// The value is in pages of 8 KiB.
    Pages,
    /// The value is in mebibytes.
    MB,
    /// A file's mode, which is shown in octal.
    FileMode,
}

/// A flag that gives a parameter special treatment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flag {
    /// The parameter is reported to the client when it changes.
    Report,
    /// The parameter affects plans, and is shown by EXPLAIN (SETTINGS).
    Explain,
    /// RESET ALL does not reset the parameter.
    NoResetAll,
    /// The parameter is not listed by SHOW ALL or `pg_settings`.
    NoShowAll,
    /// The parameter is not in PostgreSQL's sample configuration file.
    NotInSample,
    /// The value is known only once the server is running.
    RuntimeComputed,
    /// The value reveals details of the host, so not every user may read it.
    SuperuserOnly,
    /// SET accepts a list of values.
    List,
    /// The parameter is accepted but has no effect in Redoubt.
    NoEffect,
    /// The parameter cannot be reset, or set in a function's SET clause.
    NoReset,
    /// The parameter does not exist before PostgreSQL 18.
    AddedIn18,
    /// The parameter does not exist in PostgreSQL 18 and later.
    RemovedIn18,
}

impl Flag {
    /// Returns the flag's name in `pg_settings_get_flags`, if it is shown there.
    pub fn display_name(self) -> Option<&'static str> {
        match self {
            Flag::Explain => Some("EXPLAIN"),
            Flag::NoReset => Some("NO_RESET"),
            Flag::NoResetAll => Some("NO_RESET_ALL"),
            Flag::NoShowAll => Some("NO_SHOW_ALL"),
            Flag::NotInSample => Some("NOT_IN_SAMPLE"),
            Flag::RuntimeComputed => Some("RUNTIME_COMPUTED"),
            Flag::Report
            | Flag::SuperuserOnly
            | Flag::List
            | Flag::NoEffect
            | Flag::AddedIn18
            | Flag::RemovedIn18 => None,
        }
    }
}

/// The type and allowed values of a parameter.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum ParameterKind {
    /// A Boolean parameter: `on` or `off`.
    Bool,
    /// An integer within limits.
    Int(i64, i64, Unit),
    /// A floating-point number within limits.
    Real(f64, f64, Unit),
    /// An enum parameter, whose value is one of the listed words.
    Enum(&'static [&'static str]),
    /// Text, checked by the parameter's own hook.
    Text,
    /// A parameter of the given kind that accepts only these values, because other behaviors are not implemented.
    RestrictedTo(&'static ParameterKind, &'static [&'static str]),
}

impl ParameterKind {
    /// Returns the parameter's kind as PostgreSQL defines it, without Redoubt's restriction to the implemented values.
    pub fn without_value_restriction(self) -> ParameterKind {
        if let ParameterKind::RestrictedTo(kind, _) = self { *kind } else { self }
    }
}

/// The definition of one configuration parameter.
#[derive(Clone, Copy, Debug)]
pub struct Definition {
    /// The parameter's name, as `SHOW` prints it.
    pub name: &'static str,
    /// The parameter's type and allowed values.
    pub kind: ParameterKind,
    /// The default value.
    pub default: &'static str,
    /// When, and by whom, the parameter may be changed.
    pub context: Context,
    /// The parameter's flags.
    pub flags: &'static [Flag],
    /// The parameter's category in `pg_settings`.
    pub category: &'static str,
    /// Redoubt's own description of the parameter.
    pub description: &'static str,
}
