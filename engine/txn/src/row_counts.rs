//! Counts the changed rows that the executor does not see: those of catalogs and of TOAST storage. The session takes the
//! counts at each boundary of a transaction or subtransaction, and adds them to the counters that drive autovacuum.

use crate::TableId;
use crate::backend::Backend;

/// The numbers of changed rows of one relation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RowCounts {
    /// The number of rows inserted.
    pub inserted: u64,
    /// The number of rows updated.
    pub updated: u64,
    /// The number of rows deleted.
    pub deleted: u64,
}

impl Backend {
    /// Lets `count` raise the counts of a relation.
    pub fn count_rows(&self, table: TableId, count: impl FnOnce(&mut RowCounts)) {
        count(self.row_counts.lock().entry(table).or_default());
    }

    /// Returns and resets the counts.
    #[inline]
    pub fn take_row_counts(&self) -> impl Iterator<Item = (TableId, RowCounts)> + use<> {
        std::mem::take(&mut *self.row_counts.lock()).into_iter()
    }
}
