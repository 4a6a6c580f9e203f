//! The differences in parameters between PostgreSQL versions: which ones exist, and how they are defined.

use super::definition::Unit;
use super::table::ALL;
use super::{Context, DEFINITIONS, Definition, Flag, Parameter, ParameterKind, Settings};
use redoubt_version::PostgresVersion;
use std::sync::LazyLock;

static DEFINITIONS_IN_18: LazyLock<Vec<Definition>> =
    LazyLock::new(|| ALL.iter().copied().map(definition_in_18).collect());

/// A name of a parameter, with the first version that uses it.
struct ParameterName {
    name: &'static str,
    since: PostgresVersion,
    parameter: Parameter,
}

/// The names of all versions, grouped by their length, so that a lookup compares only a few.
static NAMES_BY_LENGTH: LazyLock<Vec<Vec<ParameterName>>> = LazyLock::new(|| {
    let mut lists: Vec<Vec<ParameterName>> = Vec::new();
    for since in PostgresVersion::ALL {
        for &parameter in ALL {
            let name = parameter.definition_in_version(since).name;
            lists.resize_with(lists.len().max(name.len() + 1), Vec::new);
            if !lists[name.len()].iter().any(|known| known.name == name) {
                lists[name.len()].push(ParameterName { name, since, parameter });
            }
        }
    }
    lists
});

impl Parameter {
    /// Whether the parameter exists in the cluster's PostgreSQL version. If not, it always has its default value.
    pub fn exists(self) -> bool {
        self.exists_in_version(PostgresVersion::current())
    }

    fn exists_in_version(self, version: PostgresVersion) -> bool {
        !self.has_flag(match version {
            PostgresVersion::V15 => Flag::AddedIn18,
            PostgresVersion::V18 => Flag::RemovedIn18,
        })
    }

    pub(super) fn definition_in_version(self, version: PostgresVersion) -> &'static Definition {
        match version {
            PostgresVersion::V15 => &DEFINITIONS[self as usize],
            PostgresVersion::V18 => &DEFINITIONS_IN_18[self as usize],
        }
    }

    /// Looks up a parameter by name in a PostgreSQL version. A renamed parameter is also found by its original name,
    /// which may be stored in the settings of functions, roles and databases.
    pub(super) fn by_name_in_version(version: PostgresVersion, name: &str) -> Option<Parameter> {
        let initial = name.as_bytes().first()?.to_ascii_lowercase();
        let found = NAMES_BY_LENGTH.get(name.len())?.iter().find(|known| {
            known.name.as_bytes()[0].to_ascii_lowercase() == initial && known.name.eq_ignore_ascii_case(name)
        })?;
        (found.since <= version && found.parameter.exists_in_version(version)).then_some(found.parameter)
    }
}

impl Settings {
    /// Returns the configuration file and command line assignments that were ignored because they are valid only in
    /// another PostgreSQL version.
    pub fn ignored_other_version_settings(&self) -> &[String] {
        &self.ignored_assignments
    }

    /// Whether a parameter assignment is valid in any supported PostgreSQL version. Configuration files are read before
    /// the volume's version is known, and remain after an upgrade.
    pub(super) fn is_valid_in_some_version(&self, name: &str, text: &str) -> bool {
        PostgresVersion::ALL.into_iter().any(|version| {
            Parameter::by_name_in_version(version, name).is_some_and(|parameter| {
                let definition = parameter.definition_in_version(version);
                definition.context != Context::Internal
                    && self.check_value_with_definition(parameter, definition, text).is_ok()
            })
        })
    }
}

fn definition_in_18(parameter: Parameter) -> Definition {
    use Parameter as P;
    let mut new = DEFINITIONS[parameter as usize];
    match parameter {
        P::AutovacuumMaxWorkers => new.context = Context::Sighup,
        P::EffectiveIoConcurrency | P::MaintenanceIoConcurrency => new.default = "16",
        P::ExtensionPath => new.default = "/usr/share/postgresql/18/extension",
        P::ForceParallelMode => new.name = "debug_parallel_query",
        P::LogConnections => (new.kind, new.default, new.flags) = (ParameterKind::Text, "", &[Flag::List]),
        P::LogRotationSize => new.kind = ParameterKind::Int(0, i32::MAX.into(), Unit::KB),
        P::MaintenanceWorkMem => new.kind = ParameterKind::Int(64, i32::MAX.into(), Unit::KB),
        P::SearchPath => new.flags = &[Flag::Explain, Flag::List, Flag::Report],
        P::Seed => new.flags = &[Flag::NoReset, Flag::NoResetAll, Flag::NoShowAll, Flag::NotInSample],
        P::ServerVersion => new.default = "18.6 (Redoubt)",
        P::ServerVersionNum => {
            (new.kind, new.default) = (ParameterKind::Int(180_006, 180_006, Unit::None), "180006")
        }
        P::SslEcdhCurve => (new.name, new.default) = ("ssl_groups", "X25519:prime256v1"),
        P::TransactionDeferrable | P::TransactionIsolation | P::TransactionReadOnly => {
            new.flags = &[Flag::NoReset, Flag::NoResetAll, Flag::NotInSample];
        }
        _ => {}
    }
    let mentions = |words: [&str; 2]| words.iter().any(|word| new.name.contains(word));
    new.category = match new.category {
        "Autovacuum" => "Vacuuming / Automatic Vacuuming",
        "Resource Usage / Cost-Based Vacuum Delay" => "Vacuuming / Cost-Based Vacuum Delay",
        "Resource Usage / Asynchronous Behavior" if mentions(["_io_", "flush"]) => "Resource Usage / I/O",
        "Resource Usage / Asynchronous Behavior" => "Resource Usage / Worker Processes",
        _ if mentions(["freeze", "failsafe"]) => "Vacuuming / Freezing",
        _ if mentions(["tcp_", "connection_check"]) => "Connections and Authentication / TCP Settings",
        same => same,
    };
    new
}
