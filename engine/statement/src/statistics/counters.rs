//! How much tables have changed since they were last vacuumed and analyzed. The writer saves the numbers in the
//! volume now and then, and the next one starts with them.

use parking_lot::Mutex;
use redoubt_access::CounterRecord;
use redoubt_exec::Changes;
use redoubt_functions::Oid;
use rustc_hash::FxHashMap;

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
    shards: [Mutex<FxHashMap<TableKey, Counted>>; SHARDS],
    pub(super) catalog_samples: crate::statistics::catalog_samples::CatalogSamples,
}

impl TableCounters {
    pub(super) fn change(&self, table: TableKey, change: impl FnOnce(&mut Counted)) {
        change(self.shards[table.1 as usize % SHARDS].lock().entry(table).or_default());
    }

    /// What is known of a table.
    pub fn of(&self, table: TableKey) -> Counted {
        self.shards[table.1 as usize % SHARDS].lock().get(&table).copied().unwrap_or_default()
    }

    /// All tables, by database.
    pub fn tables(&self) -> Vec<(TableKey, Counted)> {
        let mut tables = Vec::new();
        for shard in &self.shards {
            tables.extend(shard.lock().iter().map(|(key, counted)| (*key, *counted)));
        }
        tables.sort_unstable_by_key(|(key, _)| *key);
        tables
    }

    /// What is saved. The order of the fields is part of the format.
    pub fn records(&self) -> impl Iterator<Item = CounterRecord> {
        self.tables().into_iter().map(|((database, table), counted)| {
            let Counted { total, dead, inserted_since_vacuum, changed_since_analyze, live, .. } = counted;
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
                runs(counted.vacuums),
                runs(counted.analyzes),
            ];
            (u64::from(database) << 32 | u64::from(table), std::array::from_fn(|at| fields[at / 4][at % 4]))
        })
    }

    /// Takes over one of [`TableCounters::records`].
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
        self.shards[table.1 as usize % SHARDS].lock().remove(&table);
    }
}
