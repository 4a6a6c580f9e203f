//! What is known of a configuration parameter.

/// When a parameter may change (`pg_settings.context`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Context {
    /// Never; it tells a fact.
    Internal,
    /// At server start only.
    Postmaster,
    /// When the configuration file is read again.
    Sighup,
    /// By superusers, when they connect.
    SuperuserBackend,
    /// By anyone who connects.
    Backend,
    /// By superusers.
    Superuser,
    /// By anyone, at any time.
    User,
}

impl Context {
    /// The word in `pg_settings.context`.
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
    /// A plain number.
    None,
    /// Milliseconds.
    Ms,
    /// Seconds.
    S,
    /// Minutes.
    Min,
    /// Bytes.
    B,
    /// Kibibytes.
    KB,
    /// Pages of 8 KiB.
    Pages,
    /// Mebibytes.
    MB,
    /// A file's mode, which is shown in octal.
    Mode,
}

/// How a parameter is treated otherwise than others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flag {
    /// Reported to the client when it changes.
    Report,
    /// It bears on plans.
    Explain,
    /// RESET ALL leaves it alone.
    NoResetAll,
    /// Not in SHOW ALL and `pg_settings`.
    NoShowAll,
    /// Not in PostgreSQL's sample configuration.
    NotInSample,
    /// Known only once the server runs.
    RuntimeComputed,
    /// It tells of the machine, which is not for every user to know.
    SuperuserOnly,
    /// SET takes several values.
    List,
    /// It has no meaning here.
    Inert,
    /// It cannot be reset, nor set for the time of a call.
    NoReset,
    /// Clusters before PostgreSQL 18 do not have it.
    AddedIn18,
    /// Clusters from PostgreSQL 18 on do not have it.
    RemovedIn18,
}

impl Flag {
    /// Its name in `pg_settings_get_flags`, if it is shown there.
    pub fn shown(self) -> Option<&'static str> {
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
            | Flag::Inert
            | Flag::AddedIn18
            | Flag::RemovedIn18 => None,
        }
    }
}

/// What values a parameter takes.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Kind {
    /// `on` or `off`.
    Bool,
    /// An integer within limits.
    Int(i64, i64, Unit),
    /// A number within limits.
    Real(f64, f64, Unit),
    /// One of these words.
    Enum(&'static [&'static str]),
    /// Text, checked by the parameter's own hook.
    Text,
    /// Accepted only with these values, because nothing else is built.
    Only(&'static Kind, &'static [&'static str]),
}

impl Kind {
    /// The kind as PostgreSQL has it.
    pub fn unrestricted(self) -> Kind {
        if let Kind::Only(kind, _) = self { *kind } else { self }
    }
}

/// One parameter.
#[derive(Clone, Copy, Debug)]
pub struct Definition {
    /// Its name as `SHOW` prints it.
    pub name: &'static str,
    /// Its values.
    pub kind: Kind,
    /// Its default.
    pub default: &'static str,
    /// When it may change.
    pub context: Context,
    /// How it is treated otherwise than others.
    pub flags: &'static [Flag],
    /// Its heading in `pg_settings`.
    pub category: &'static str,
    /// What it does, in our words.
    pub description: &'static str,
}
