//! How much tables have changed since they were last vacuumed and analyzed. The writer saves the numbers in the
//! volume now and then, and the next one starts with them.

use parking_lot::{Mutex, MutexGuard};
use redoubt_access::{CounterRecord, SavedCounters};
use redoubt_exec::Changes;
use redoubt_functions::Oid;
use rustc_hash::FxHashMap;
use std::collections::BTreeSet;

/// A table: `pg_database.oid` and `pg_class.oid`.
pub type TableKey = (Oid, Oid);

/// What is known of one table.
#[derive(Clone, Copy, Debug, Default)]
pub struct Counted {
    /// Since the statistics were reset.
    pub total: Changes,
    /// Row versions that have died since the last vacuum, or were left by it.
    pub dead: u64,
    /// Rows inserted since the last vacuum.
    pub inserted_since_vacuum: u64,
    /// Rows changed since the last analyze.
    pub changed_since_analyze: u64,
    /// Rows, as of the last vacuum or analyze and the commits since.
    pub live: i64,
    /// Vacuums that were asked for, and automatic ones.
    pub vacuums: [Runs; 2],
    /// The same of analyzes.
    pub analyzes: [Runs; 2],
}

/// How often something was done.
#[derive(Clone, Copy, Debug, Default)]
pub struct Runs {
    /// Times.
    pub count: u64,
    /// When last, if ever.
    pub last_us: Option<i64>,
    /// How long they took. It is not saved.
    pub spent_us: u64,
}

impl Runs {
    pub(super) fn one_more(&mut self, spent: std::time::Duration) {
        *self = Runs {
            count: self.count + 1,
            last_us: Some(redoubt_functions::timestamp::now_us()),
            spent_us: self.spent_us + spent.as_micros() as u64,
        };
    }
}

/// Tables spread over locks, so that sessions that end transactions do not meet.
const SHARDS: usize = 16;

/// The counters of all tables.
#[derive(Default)]
pub struct TableCounters {
    /// Those of functions, by database and function.
    pub calls: Mutex<FxHashMap<(Oid, Oid), super::calls::Calls>>,
    shards: [Mutex<Shard>; SHARDS],
    pub(super) catalog_samples: crate::statistics::catalog_samples::CatalogSamples,
}

#[derive(Default)]
struct Shard {
    /// Each with whether it is in `touched`, which saves a commit the search there.
    tables: FxHashMap<TableKey, (Counted, bool)>,
    /// Changed or forgotten since [`TableCounters::take_touched`].
    touched: BTreeSet<TableKey>,
}

impl Counted {
    /// What is saved. The order of the fields is part of the format.
    fn record(&self, key: u64) -> CounterRecord {
        let Counted { total, dead, inserted_since_vacuum, changed_since_analyze, live, .. } = *self;
        let runs = |[asked, automatic]: [Runs; 2]| {
            [
                asked.count,
                asked.last_us.unwrap_or(0) as u64,
                automatic.count,
                automatic.last_us.unwrap_or(0) as u64,
            ]
        };
        let fields = [
            [total.inserted, total.updated, total.hot_updated, total.deleted],
            [dead, inserted_since_vacuum, changed_since_analyze, live as u64],
            runs(self.vacuums),
            runs(self.analyzes),
        ];
        (key, std::array::from_fn(|at| fields[at / 4][at % 4]))
    }
}

impl TableCounters {
    fn shard(&self, table: TableKey) -> MutexGuard<'_, Shard> {
        self.shards[table.1 as usize % SHARDS].lock()
    }

    pub(super) fn change(&self, table: TableKey, change: impl FnOnce(&mut Counted)) {
        let Shard { tables, touched } = &mut *self.shard(table);
        let (counted, is_touched) = tables.entry(table).or_default();
        change(counted);
        if !*is_touched {
            *is_touched = true;
            touched.insert(table);
        }
    }

    /// Has a table count as changed, so that autovacuum looks at it in its next round.
    pub fn touch(&self, table: TableKey) {
        self.shard(table).touched.insert(table);
    }

    /// What is known of a table.
    pub fn of(&self, table: TableKey) -> Counted {
        self.shard(table).tables.get(&table).map(|(counted, _)| *counted).unwrap_or_default()
    }

    /// All tables, by database.
    pub fn tables(&self) -> Vec<TableKey> {
        let mut tables = Vec::new();
        for shard in &self.shards {
            tables.extend(shard.lock().tables.keys());
        }
        tables.sort_unstable();
        tables
    }

    /// The tables that have changed since the last call, by database. `saved` gets their numbers, and loses those of the
    /// tables that were forgotten.
    pub fn take_touched(&self, mut saved: Option<&mut SavedCounters>) -> Vec<TableKey> {
        let mut changed = Vec::new();
        for shard in &self.shards {
            let touched = std::mem::take(&mut shard.lock().touched);
            for table in touched {
                let counted = shard.lock().tables.get_mut(&table).map(|(counted, is_touched)| {
                    *is_touched = false;
                    *counted
                });
                changed.extend(counted.map(|_| table));
                let key = u64::from(table.0) << 32 | u64::from(table.1);
                match (&mut saved, counted) {
                    (Some(saved), Some(counted)) => saved.set(counted.record(key)),
                    (Some(saved), None) => saved.remove(key),
                    (None, _) => {}
                }
            }
        }
        changed.sort_unstable();
        changed
    }

    /// Takes over a record that was saved.
    pub fn restore(&self, &(key, fields): &CounterRecord) {
        let [inserted, updated, hot_updated, deleted, rest @ ..] = fields;
        let [dead, inserted_since_vacuum, changed_since_analyze, live, runs @ ..] = rest;
        let runs = |at: usize| Runs {
            count: runs[at],
            last_us: (runs[at] > 0).then_some(runs[at + 1] as i64),
            spent_us: 0,
        };
        let restored = Counted {
            total: Changes { inserted, updated, hot_updated, deleted, ..Changes::default() },
            dead,
            inserted_since_vacuum,
            changed_since_analyze,
            live: live as i64,
            vacuums: [0, 2].map(runs),
            analyzes: [4, 6].map(runs),
        };
        self.change(((key >> 32) as Oid, key as Oid), |counted| *counted = restored);
    }

    /// Forgets a table that is gone.
    pub fn forget(&self, table: TableKey) {
        let mut shard = self.shard(table);
        if shard.tables.remove(&table).is_some() {
            shard.touched.insert(table);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_touched_tables_are_handed_out_and_saved() {
        let (counters, mut saved) = (TableCounters::default(), SavedCounters::default());
        (1..=1000).for_each(|table| counters.change((5, table), |counted| counted.dead = 1));
        assert_eq!(counters.take_touched(Some(&mut saved)).len(), 1000);
        assert_eq!(counters.take_touched(Some(&mut saved)), []);

        counters.change((5, 7), |counted| counted.dead = 2);
        counters.touch((5, 8));
        counters.forget((5, 9));
        assert_eq!(counters.take_touched(Some(&mut saved)), [(5, 7), (5, 8)]);
        let restored = TableCounters::default();
        saved.records().for_each(|record| restored.restore(record));
        assert_eq!(restored.tables(), counters.tables());
        assert_eq!([7, 8, 9].map(|table| restored.of((5, table)).dead), [2, 1, 0]);
    }
}
