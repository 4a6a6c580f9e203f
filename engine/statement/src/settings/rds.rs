//! The ways in which Amazon RDS changes the behavior of parameters (`docs/sql.md`).

use super::{Parameter, Settings, UNSET_CUSTOM_VALUE};

/// The name prefixes of the superuser-only parameters that members of `rds_superuser` may set. None of these parameters
/// names a file or library, or disables a privilege check.
const RDS_SUPERUSER_PARAMETER_PREFIXES: [&str; 12] = [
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

/// Whether `rds_superuser` may SET this superuser-only parameter.
pub(crate) fn may_rds_superuser_set(name: &str) -> bool {
    let name = name.to_ascii_lowercase();
    RDS_SUPERUSER_PARAMETER_PREFIXES.iter().any(|start| name.starts_with(start))
}

impl Parameter {
    /// Whether the parameter takes effect only when it is set in the server's configuration. A session or role may
    /// still set the same name, but only as a custom parameter, as in release 0.4.0.
    pub fn is_server_config_only(self) -> bool {
        matches!(self, Parameter::RdsLogicalReplication | Parameter::RdsRestrictPasswordCommands)
    }
}

impl Settings {
    /// Whether logical replication slots can be created and read.
    pub fn has_logical_wal(&self) -> bool {
        self.text(Parameter::WalLevel) == "logical" || self.bool(Parameter::RdsLogicalReplication)
    }

    /// Returns the built-in parameter that a session or a role setting changes by assigning to `name`. Returns `None`
    /// if the assignment would set a custom parameter instead.
    pub(super) fn assignable_parameter(&self, name: &str) -> Option<Parameter> {
        self.defined_parameter(name).filter(|parameter| !parameter.is_server_config_only())
    }

    /// Returns the built-in parameter that `SHOW name` displays, or `None` if it displays a custom parameter instead.
    pub(super) fn parameter_for_show(&self, name: &str) -> Option<Parameter> {
        self.defined_parameter(name).filter(|parameter| {
            !parameter.is_server_config_only()
                || self
                    .custom_values
                    .get(parameter.definition().name)
                    .is_none_or(|(value, _)| *value == UNSET_CUSTOM_VALUE.0)
        })
    }

    /// Returns the value implied for `wal_level` or `rds.logical_replication`. Each of the two reports whether logical
    /// replication is on, regardless of which of them enabled it.
    pub(super) fn implied_logical_wal_value(&self, parameter: Parameter) -> Option<&'static str> {
        match parameter {
            Parameter::WalLevel => self.has_logical_wal().then_some("logical"),
            Parameter::RdsLogicalReplication => Some(if self.has_logical_wal() { "on" } else { "off" }),
            _ => None,
        }
    }
}
