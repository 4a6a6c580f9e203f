//! Partition bounds that a session has read. The catalogs keep them as text, and a table may have thousands.

use super::CatalogFacts;
use crate::facts::PartitionFacts;
use crate::partition::{PartitionBound, PartitionKey};
use redoubt_catalog::{Dependencies, Relation};
use redoubt_error::PgResult;
use redoubt_functions::{Oid, builtin_type};
use std::cell::RefCell;
use std::collections::HashMap;
use std::sync::{Arc, Weak};

/// Bounds that are cached before those of dropped partitions are looked for.
const SWEEP_BOUNDS: usize = 1024;

/// One session's cache.
#[derive(Default)]
pub struct PartitionCache {
    /// By partitioned table.
    tables: RefCell<HashMap<Oid, (Dependencies, Arc<PartitionFacts>)>>,
    /// By partition; good while the catalogs give the same description of it.
    bounds: RefCell<HashMap<Oid, (Weak<Relation>, PartitionBound)>>,
}

impl PartitionCache {
    /// Whether no partitioned table has been planned for.
    pub fn is_empty(&self) -> bool {
        self.tables.borrow().is_empty()
    }
}

impl CatalogFacts<'_> {
    pub(super) fn cached_partition_facts(&self, relid: Oid) -> PgResult<Arc<PartitionFacts>> {
        let tables = &self.host.cache().partitions.tables;
        if let Some((read_from, facts)) = tables.borrow().get(&relid)
            && self.view.reuses(read_from)
        {
            return Ok(facts.clone());
        }
        let recording = self.view.record();
        let relation = self.relation(relid)?;
        let all = self.view.all_children_of(relid)?;
        let pending = all.iter().find(|row| row.inhdetachpending);
        let found = match pending {
            Some(row) if self.host.still_has_partition(row.inhrelid)? => {
                self.partitions_among(&relation, &all)?
            }
            _ => self.partitions_among(&relation, &self.view.children_of(relid)?)?,
        };
        let facts = Arc::new(PartitionFacts {
            name: relation.name.clone(),
            desc: relation.desc.clone(),
            key: found.key,
            partitions: found.tables.iter().map(|table| super::tree::tree_table(table)).collect(),
            table: found.table,
        });
        if let Some(read_from) = recording.finish().filter(|_| pending.is_none()) {
            let mut tables = tables.borrow_mut();
            tables.retain(|_, (read_from, _)| self.view.satisfies(read_from));
            tables.insert(relid, (read_from, facts.clone()));
        }
        Ok(facts)
    }

    pub(super) fn cached_bound(
        &self,
        key: &PartitionKey,
        partition: &Arc<Relation>,
    ) -> PgResult<PartitionBound> {
        let bounds = &self.host.cache().partitions.bounds;
        if let Some((of, bound)) = bounds.borrow().get(&partition.oid)
            && of.as_ptr() == Arc::as_ptr(partition)
        {
            return Ok(bound.clone());
        }
        let bound = self.partition_bound(key, partition)?;
        // Values of a user's type may change with the type: an enum is renumbered.
        if key.columns.iter().all(|column| builtin_type(column.type_oid).is_some()) {
            let mut bounds = bounds.borrow_mut();
            if bounds.len().is_multiple_of(SWEEP_BOUNDS) {
                bounds.retain(|_, (of, _)| of.strong_count() > 0);
            }
            bounds.insert(partition.oid, (Arc::downgrade(partition), bound.clone()));
        }
        Ok(bound)
    }
}
