//! What Amazon RDS changes about parameters (`docs/aurora.md`).

use super::{Parameter, Settings, UNSET};

/// Beginnings of names. No parameter of superusers that has one names a file or a library, or turns off a check of privileges.
const FOR_ADMINISTRATORS: [&str; 12] = [
    "auto_explain.",
    "compute_query_id",
    "deadlock_timeout",
    "event_triggers",
    "lc_messages",
    "log_",
    "pg_stat_statements.",
    "pgaudit.",
    "redoubt.statement_memory",
    "session_replication_role",
    "temp_file_limit",
    "track_",
];

/// Whether `rds_superuser` may SET a parameter that is for superusers.
pub(crate) fn is_for_administrators(name: &str) -> bool {
    let name = name.to_ascii_lowercase();
    FOR_ADMINISTRATORS.iter().any(|start| name.starts_with(start))
}

impl Parameter {
    /// Whether only the server's configuration gives it its effect, while any session or role may still set the name as a
    /// custom one, as in release 0.4.0.
    pub fn is_custom_in_sessions(self) -> bool {
        matches!(self, Parameter::RdsLogicalReplication | Parameter::RdsRestrictPasswordCommands)
    }
}

impl Settings {
    /// Whether replication slots can be made and read.
    pub fn has_logical_wal(&self) -> bool {
        self.text(Parameter::WalLevel) == "logical" || self.bool(Parameter::RdsLogicalReplication)
    }

    /// The parameter that a session's or a role's value of this name is for, unless that is a custom one.
    pub(super) fn assignable(&self, name: &str) -> Option<Parameter> {
        self.defined(name).filter(|parameter| !parameter.is_custom_in_sessions())
    }

    /// The parameter that SHOW means, unless that is a custom one.
    pub(super) fn shown(&self, name: &str) -> Option<Parameter> {
        self.defined(name).filter(|parameter| {
            !parameter.is_custom_in_sessions()
                || self.custom.get(parameter.definition().name).is_none_or(|(value, _)| *value == UNSET.0)
        })
    }

    /// `wal_level` and `rds.logical_replication` show the same fact, whichever has set it.
    pub(super) fn implied_value(&self, parameter: Parameter) -> Option<&'static str> {
        match parameter {
            Parameter::WalLevel => self.has_logical_wal().then_some("logical"),
            Parameter::RdsLogicalReplication => Some(if self.has_logical_wal() { "on" } else { "off" }),
            _ => None,
        }
    }
}
