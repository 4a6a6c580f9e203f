//! A per-session cache of parsed partition bounds. The catalogs store bounds as text, and a table may have thousands.

use super::CatalogReader;
use crate::metadata::PartitionInfo;
use crate::partition::{PartitionBound, PartitionKey};
use redoubt_catalog::{CatalogDependencies, Relation};
use redoubt_error::PgResult;
use redoubt_functions::{Oid, builtin_type};
use std::cell::RefCell;
use std::collections::HashMap;
use std::sync::{Arc, Weak};

/// The number of partition bounds that are cached between two sweeps of the cache. Each sweep evicts the entries of
/// dropped partitions.
const CACHED_BOUNDS_BETWEEN_EVICTIONS: usize = 1024;

/// One session's cache of parsed partition keys and bounds.
#[derive(Default)]
pub struct PartitionCache {
    /// The partitioning of each partitioned table, by OID.
    tables: RefCell<HashMap<Oid, (CatalogDependencies, Arc<PartitionInfo>)>>,
    /// The bound of each partition, by OID. An entry is valid while the catalog returns the same `Relation` for the
    /// partition.
    bounds: RefCell<HashMap<Oid, (Weak<Relation>, PartitionBound)>>,
}

impl PartitionCache {
    /// Whether the cache holds no partitioned table.
    pub fn is_empty(&self) -> bool {
        self.tables.borrow().is_empty()
    }
}

impl CatalogReader<'_> {
    pub(super) fn cached_partition_info(&self, relid: Oid) -> PgResult<Arc<PartitionInfo>> {
        let tables = &self.host.cache().partitions.tables;
        if let Some((read_from, facts)) = tables.borrow().get(&relid)
            && self.view.validate_and_record_dependencies(read_from)
        {
            return Ok(facts.clone());
        }
        let recording = self.view.start_recording();
        let relation = self.relation(relid)?;
        let all = self.view.children_including_detaching(relid)?;
        let pending = all.iter().find(|row| row.inhdetachpending);
        let found = match pending {
            Some(row) if self.host.sees_detaching_partition(row.inhrelid)? => {
                self.partitions_from_children(&relation, &all)?
            }
            _ => self.partitions_from_children(&relation, &self.view.direct_children(relid)?)?,
        };
        let facts = Arc::new(PartitionInfo {
            name: relation.name.clone(),
            schema: self.schema_name(relation.namespace)?,
            desc: relation.desc.clone(),
            key: found.key,
            partitions: found.tables.iter().map(|table| super::tree::to_member_table(table)).collect(),
            lookup: found.lookup,
        });
        if let Some(read_from) = recording.finish().filter(|_| pending.is_none()) {
            let mut tables = tables.borrow_mut();
            tables.retain(|_, (read_from, _)| self.view.are_dependencies_unchanged(read_from));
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
        // Values of a user-defined type are not cached, because they can change with the type, as when an enum is
        // renumbered.
        if key.columns.iter().all(|column| builtin_type(column.type_oid).is_some()) {
            let mut bounds = bounds.borrow_mut();
            if bounds.len().is_multiple_of(CACHED_BOUNDS_BETWEEN_EVICTIONS) {
                bounds.retain(|_, (of, _)| of.strong_count() > 0);
            }
            bounds.insert(partition.oid, (Arc::downgrade(partition), bound.clone()));
        }
        Ok(bound)
    }
}
