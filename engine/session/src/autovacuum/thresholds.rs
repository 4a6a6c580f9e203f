//! Decides from a table's counters what autovacuum must do (PostgreSQL's `relation_needs_vacanalyze`).

use crate::instance::Instance;
use redoubt_catalog::RelKind;
use redoubt_catalog::rows::PgClass;
use redoubt_commands::vacuum::AutovacuumWork;
use redoubt_functions::Oid;
use redoubt_statement::settings::{Parameter, Settings};
use redoubt_statement::statistics::counters::TableActivity;
use redoubt_version::is_built_in;

/// The threshold settings that [`due_work`] reads.
pub(super) const THRESHOLD_SETTINGS: [Parameter; 4] = [
    Parameter::AutovacuumVacuumThreshold,
    Parameter::AutovacuumVacuumMaxThreshold,
    Parameter::AutovacuumVacuumInsertThreshold,
    Parameter::AutovacuumAnalyzeThreshold,
];
pub(super) const SCALE_FACTOR_SETTINGS: [Parameter; 3] = [
    Parameter::AutovacuumVacuumScaleFactor,
    Parameter::AutovacuumVacuumInsertScaleFactor,
    Parameter::AutovacuumAnalyzeScaleFactor,
];

/// Returns what a table and its TOAST table need.
pub(super) fn due_work(
    instance: &Instance,
    database: Oid,
    table: &PgClass,
    toast: Option<&PgClass>,
) -> AutovacuumWork {
    let settings = instance.settings();
    let counted = |class: &PgClass| instance.shared.table_counters.get((database, class.oid));
    let own = Thresholds { settings: &settings, class: table, table, counted: counted(table) };
    if is_built_in(table.oid) {
        // The planner samples a catalog until somebody analyzes it. A catalog's TOAST rows count as its own.
        let vacuum = table.relkind == RelKind::Table && own.has_many_dead_rows();
        let analyze = table.reltuples >= 0.0 && &*table.relname != "pg_statistic" && own.needs_analyze();
        return AutovacuumWork { vacuum, vacuum_toast: vacuum, analyze };
    }
    let vacuum = own.needs_vacuum();
    let vacuum_toast = toast
        .map_or(vacuum, |toast| Thresholds { class: toast, counted: counted(toast), ..own }.needs_vacuum());
    AutovacuumWork { vacuum, vacuum_toast, analyze: own.needs_analyze() }
}

/// Compares the counters of a table or TOAST table with its thresholds.
struct Thresholds<'a> {
    settings: &'a Settings,
    class: &'a PgClass,
    /// The table whose storage parameters apply where `class` has none.
    table: &'a PgClass,
    counted: TableActivity,
}

impl Thresholds<'_> {
    fn needs_vacuum(&self) -> bool {
        let has_many_inserts = self.exceeds(
            self.counted.inserted_since_vacuum,
            Parameter::AutovacuumVacuumInsertThreshold,
            Parameter::AutovacuumVacuumInsertScaleFactor,
        );
        self.is_enabled() && (self.has_many_dead_rows() || has_many_inserts)
    }

    fn has_many_dead_rows(&self) -> bool {
        let dead = self.counted.dead_rows;
        let cap = Parameter::AutovacuumVacuumMaxThreshold;
        let most_dead = self.number(cap).unwrap_or_else(|| self.settings.int(cap) as f64);
        (cap.exists() && most_dead >= 0.0 && dead as f64 > most_dead)
            || self.exceeds(
                dead,
                Parameter::AutovacuumVacuumThreshold,
                Parameter::AutovacuumVacuumScaleFactor,
            )
    }

    fn needs_analyze(&self) -> bool {
        self.is_enabled()
            && self.exceeds(
                self.counted.changed_since_analyze,
                Parameter::AutovacuumAnalyzeThreshold,
                Parameter::AutovacuumAnalyzeScaleFactor,
            )
    }

    fn is_enabled(&self) -> bool {
        self.option("autovacuum_enabled").and_then(redoubt_functions::parse_bool) != Some(false)
    }

    fn exceeds(&self, count: u64, threshold: Parameter, scale: Parameter) -> bool {
        let threshold = self.number(threshold).unwrap_or_else(|| self.settings.int(threshold) as f64);
        let scale = self.number(scale).unwrap_or_else(|| self.settings.real(scale));
        let is_sampled = is_built_in(self.class.oid) && self.class.reltuples < 0.0;
        let rows = if is_sampled { self.counted.live_rows as f64 } else { f64::from(self.class.reltuples) };
        // Only `autovacuum_vacuum_insert_threshold` may be negative, which disables the insert check.
        threshold >= 0.0 && count as f64 > threshold + scale * rows.max(0.0)
    }

    /// Returns the storage parameter that overrides a setting. It has the same name.
    fn number(&self, parameter: Parameter) -> Option<f64> {
        self.option(parameter.definition().name)?.parse().ok()
    }

    fn option(&self, name: &str) -> Option<&str> {
        self.class.option(name).or_else(|| self.table.option(name))
    }
}
