//! How much tables have changed since they were last vacuumed and analyzed. The numbers are kept in memory
//! alone, as PostgreSQL's are: after a restart they begin at nothing.

use parking_lot::Mutex;
use redoubt_exec::Changes;
use redoubt_functions::Oid;
use rustc_hash::FxHashMap;

/// A table: `pg_database.oid` and `pg_class.oid`.
pub type TableKey = (Oid, Oid);

/// What is known of one table.
#[derive(Clone, Copy, Debug, Default)]
pub struct Counted {
    /// Since the server was started.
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
}

impl Runs {
    pub(super) fn one_more(&mut self) {
        *self = Runs { count: self.count + 1, last_us: Some(redoubt_functions::timestamp::now_us()) };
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

    /// The tables that have changed at all, by database.
    pub fn changed_tables(&self) -> Vec<(TableKey, Counted)> {
        let mut tables = Vec::new();
        for shard in &self.shards {
            let shard = shard.lock();
            let changed = |counted: &Counted| counted.dead > 0 || counted.changed_since_analyze > 0;
            tables.extend(shard.iter().filter(|(_, counted)| changed(counted)).map(|(key, c)| (*key, *c)));
        }
        tables.sort_unstable_by_key(|(key, _)| *key);
        tables
    }

    /// Forgets a table that is gone.
    pub fn forget(&self, table: TableKey) {
        self.shards[table.1 as usize % SHARDS].lock().remove(&table);
    }
}
