//! Counts how much tables have changed since they were last vacuumed and analyzed. The writer instance periodically
//! saves the counters in the storage volume, so that the next writer starts from them after a restart or failover.

use parking_lot::{Mutex, MutexGuard};
use redoubt_access::{CounterRecord, SavedCounters};
use redoubt_exec::ChangeCounts;
use redoubt_functions::Oid;
use rustc_hash::FxHashMap;
use std::collections::BTreeSet;

/// Identifies a table by `pg_database.oid` and `pg_class.oid`.
pub type TableKey = (Oid, Oid);

/// The activity counters of one table.
#[derive(Clone, Copy, Debug, Default)]
pub struct TableActivity {
    /// The total row changes since the statistics were reset.
    pub total_changes: ChangeCounts,
    /// The number of dead row versions: those created since the last vacuum, plus those that the vacuum could not
    /// remove.
    pub dead_rows: u64,
    /// Rows inserted since the last vacuum.
    pub inserted_since_vacuum: u64,
    /// Rows changed since the last analyze.
    pub changed_since_analyze: u64,
    /// Live rows, as of the last vacuum or analyze, adjusted for the commits since.
    pub live_rows: i64,
    /// Statistics of manual vacuums and of automatic ones, in that order.
    pub manual_and_auto_vacuums: [MaintenanceRuns; 2],
    /// Statistics of manual analyzes and of automatic ones, in that order.
    pub manual_and_auto_analyzes: [MaintenanceRuns; 2],
}

/// Statistics of the runs of a maintenance operation on a table.
#[derive(Clone, Copy, Debug, Default)]
pub struct MaintenanceRuns {
    /// The number of runs.
    pub count: u64,
    /// The time of the last run, if any.
    pub last_run_at_us: Option<i64>,
    /// The total duration of the runs. It is kept only in memory, and is not saved in the storage volume.
    pub total_duration_us: u64,
}

impl MaintenanceRuns {
    pub(super) fn record_run(&mut self, spent: std::time::Duration) {
        *self = MaintenanceRuns {
            count: self.count + 1,
            last_run_at_us: Some(redoubt_functions::timestamp::now_us()),
            total_duration_us: self.total_duration_us + spent.as_micros() as u64,
        };
    }
}

/// The number of shards, each with its own lock, so that sessions ending transactions rarely contend.
const SHARD_COUNT: usize = 16;

/// The counters of all tables.
#[derive(Default)]
pub struct TableCounters {
    /// Function call statistics, by database and function.
    pub function_calls: Mutex<FxHashMap<(Oid, Oid), super::calls::FunctionCallStats>>,
    shards: [Mutex<Shard>; SHARD_COUNT],
    pub(super) catalog_samples: crate::statistics::catalog_samples::CatalogSamples,
}

#[derive(Default)]
struct Shard {
    /// Each table's counters, with a flag that says whether the table is in `changed_tables`. The flag saves a lookup
    /// in that set on commit.
    tables: FxHashMap<TableKey, (TableActivity, bool)>,
    /// The tables whose counters were changed or removed since the last [`TableCounters::take_changed_tables`].
    changed_tables: BTreeSet<TableKey>,
}

impl TableActivity {
    /// Converts the counters to the record that is saved in the volume. The field order is part of the on-disk format.
    fn to_record(self, key: u64) -> CounterRecord {
        let TableActivity {
            total_changes,
            dead_rows,
            inserted_since_vacuum,
            changed_since_analyze,
            live_rows,
            ..
        } = self;
        let runs = |[asked, automatic]: [MaintenanceRuns; 2]| {
            [
                asked.count,
                asked.last_run_at_us.unwrap_or(0) as u64,
                automatic.count,
                automatic.last_run_at_us.unwrap_or(0) as u64,
            ]
        };
        let fields = [
            [total_changes.inserted, total_changes.updated, total_changes.hot_updated, total_changes.deleted],
            [dead_rows, inserted_since_vacuum, changed_since_analyze, live_rows as u64],
            runs(self.manual_and_auto_vacuums),
            runs(self.manual_and_auto_analyzes),
        ];
        (key, std::array::from_fn(|at| fields[at / 4][at % 4]))
    }
}

impl TableCounters {
    fn shard(&self, table: TableKey) -> MutexGuard<'_, Shard> {
        self.shards[table.1 as usize % SHARD_COUNT].lock()
    }

    pub(super) fn update_activity(&self, table: TableKey, change: impl FnOnce(&mut TableActivity)) {
        let Shard { tables, changed_tables } = &mut *self.shard(table);
        let (counted, is_touched) = tables.entry(table).or_default();
        change(counted);
        if !*is_touched {
            *is_touched = true;
            changed_tables.insert(table);
        }
    }

    /// Records that a table has changed, so that autovacuum examines it in its next round.
    pub fn mark_changed(&self, table: TableKey) {
        self.shard(table).changed_tables.insert(table);
    }

    /// Raises a table's count of dead rows to `rows`, for a table whose changes were not counted.
    pub fn assume_dead_rows(&self, table: TableKey, rows: u64) {
        self.update_activity(table, |counted| counted.dead_rows = counted.dead_rows.max(rows));
    }

    /// Returns a table's counters.
    pub fn get(&self, table: TableKey) -> TableActivity {
        self.shard(table).tables.get(&table).map(|(counted, _)| *counted).unwrap_or_default()
    }

    /// Returns all tables that have counters, sorted by database.
    pub fn tables(&self) -> Vec<TableKey> {
        let mut tables = Vec::new();
        for shard in &self.shards {
            tables.extend(shard.lock().tables.keys());
        }
        tables.sort_unstable();
        tables
    }

    /// Returns the tables whose counters changed since the last call, sorted by database. If `saved` is given, also
    /// brings it up to date: copies the changed counters into it, and deletes the entries of removed tables.
    pub fn take_changed_tables(&self, mut saved: Option<&mut SavedCounters>) -> Vec<TableKey> {
        let mut changed = Vec::new();
        for shard in &self.shards {
            let touched = std::mem::take(&mut shard.lock().changed_tables);
            for table in touched {
                let counted = shard.lock().tables.get_mut(&table).map(|(counted, is_touched)| {
                    *is_touched = false;
                    *counted
                });
                changed.extend(counted.map(|_| table));
                let key = u64::from(table.0) << 32 | u64::from(table.1);
                match (&mut saved, counted) {
                    (Some(saved), Some(counted)) => saved.set(counted.to_record(key)),
                    (Some(saved), None) => saved.remove(key),
                    (None, _) => {}
                }
            }
        }
        changed.sort_unstable();
        changed
    }

    /// Restores a table's counters from a saved record.
    pub fn restore(&self, &(key, fields): &CounterRecord) {
        let [inserted, updated, hot_updated, deleted, rest @ ..] = fields;
        let [dead_rows, inserted_since_vacuum, changed_since_analyze, live, runs @ ..] = rest;
        let runs = |at: usize| MaintenanceRuns {
            count: runs[at],
            last_run_at_us: (runs[at] > 0).then_some(runs[at + 1] as i64),
            total_duration_us: 0,
        };
        let restored = TableActivity {
            total_changes: ChangeCounts {
                inserted,
                updated,
                hot_updated,
                deleted,
                ..ChangeCounts::default()
            },
            dead_rows,
            inserted_since_vacuum,
            changed_since_analyze,
            live_rows: live as i64,
            manual_and_auto_vacuums: [0, 2].map(runs),
            manual_and_auto_analyzes: [4, 6].map(runs),
        };
        self.update_activity(((key >> 32) as Oid, key as Oid), |counted| *counted = restored);
    }

    /// Removes the counters of a table that no longer exists.
    pub fn remove(&self, table: TableKey) {
        let mut shard = self.shard(table);
        if shard.tables.remove(&table).is_some() {
            shard.changed_tables.insert(table);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_changed_tables_are_returned_and_saved() {
        let (counters, mut saved) = (TableCounters::default(), SavedCounters::default());
        (1..=1000).for_each(|table| counters.update_activity((5, table), |counted| counted.dead_rows = 1));
        assert_eq!(counters.take_changed_tables(Some(&mut saved)).len(), 1000);
        assert_eq!(counters.take_changed_tables(Some(&mut saved)), []);

        counters.update_activity((5, 7), |counted| counted.dead_rows = 2);
        counters.mark_changed((5, 8));
        counters.remove((5, 9));
        assert_eq!(counters.take_changed_tables(Some(&mut saved)), [(5, 7), (5, 8)]);
        let restored = TableCounters::default();
        saved.records().for_each(|record| restored.restore(record));
        assert_eq!(restored.tables(), counters.tables());
        assert_eq!([7, 8, 9].map(|table| restored.get((5, table)).dead_rows), [2, 1, 0]);
    }
}
