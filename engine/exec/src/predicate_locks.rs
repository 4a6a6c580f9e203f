//! The predicate locks that index searches take under SERIALIZABLE. The heap takes row and table locks itself.

use crate::context::StorageContext;
use redoubt_access::{GistColumns, GistCondition, GistSearch, KeyRange, visit_gin_key_ranges};
use redoubt_buffer::RelNode;
use redoubt_error::PgResult;
use redoubt_functions::{GinQuery, Oid};
use redoubt_plan::metadata::IndexInfo;
use redoubt_txn::{IndexKeySet, Isolation, ReadTarget, SerializableReader};
use std::sync::Arc;

/// Takes predicate locks on one index before it is searched. Does nothing at isolation levels other than SERIALIZABLE.
pub(crate) struct IndexPredicateLocker<'a> {
    reader: Option<SerializableReader<'a>>,
    index: &'a IndexInfo,
}

impl StorageContext<'_> {
    #[inline]
    pub(crate) fn index_predicate_locker<'a>(
        &'a self,
        table: Oid,
        index: &'a IndexInfo,
    ) -> PgResult<IndexPredicateLocker<'a>> {
        let reader = match self.txn.isolation() {
            Isolation::Serializable => {
                self.snapshot.serializable_reader(self.session_interface.open(table)?.heap.table_id())
            }
            _ => None,
        };
        Ok(IndexPredicateLocker { reader, index })
    }
}

impl IndexPredicateLocker<'_> {
    pub(crate) fn lock_all_keys(&self) {
        self.lock(IndexKeySet::All);
    }

    #[inline]
    pub(crate) fn lock_range(&self, range: &KeyRange) {
        if self.reader.is_some() && !range.is_empty() {
            self.lock(range.to_key_set());
        }
    }

    pub(crate) fn lock_gist_search(&self, columns: &Arc<GistColumns>, conditions: &[GistCondition]) {
        if self.reader.is_some() {
            self.lock(GistSearch::predicate_lock_keys(columns.clone(), conditions.to_vec()));
        }
    }

    /// Takes predicate locks on the keys that a GIN search looks up. That is enough because every row that the search
    /// finds has one of those keys. A search that requires no key scans the table instead.
    pub(crate) fn lock_gin_search(&self, queries: &[(usize, GinQuery)]) {
        if self.reader.is_some() {
            queries.iter().for_each(|(column, query)| {
                visit_gin_key_ranges(*column, query, &mut |range| self.lock_range(&range))
            });
        }
    }

    /// Takes a predicate lock on the whole table, for a search that can find rows that have no index entry.
    pub(crate) fn lock_table(&self) {
        self.reader.iter().for_each(|reader| reader.lock(ReadTarget::Table));
    }

    fn lock(&self, keys: IndexKeySet<'_>) {
        if let Some(reader) = self.reader {
            reader.lock(ReadTarget::Index(self.index.oid, RelNode(self.index.file_number), keys));
        }
    }
}
