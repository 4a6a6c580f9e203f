//! What Amazon RDS changes about parameters (`docs/aurora.md`).

use super::{Parameter, Settings, Source};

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

impl Settings {
    /// Whether replication slots can be made and read.
    pub fn has_logical_wal(&self) -> bool {
        // Earlier releases took the name for a custom one, which any role could store for itself.
        let (_, source) = self.values[Parameter::RdsLogicalReplication as usize];
        self.text(Parameter::WalLevel) == "logical"
            || self.bool(Parameter::RdsLogicalReplication)
                && matches!(source, Source::ConfigurationFile | Source::CommandLine)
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
