//! Provides the planner with information that is not in the catalogs: relation sizes and function implementations.

use crate::older_formats::{Migration, may_have_old_format_keys};
use crate::privileges::functions_with_custom_acl;
use crate::scope::StatementScope;
use redoubt_analyze::query::{ColumnType, Query};
use redoubt_catalog::rows::{PgAttribute, PgClass, PgConstraint};
use redoubt_catalog::{Index, Relation, index_oids};
use redoubt_error::PgResult;
use redoubt_exec::{ForeignScanRequest, PastScan};
use redoubt_functions::{Oid, ScalarFn, SrfFn, types};
use redoubt_plan::foreign::{RemoteStatement, RemoteTable};
use redoubt_plan::{PlannerCache, PlannerHost, SampledTable};
use std::cell::Ref;
use std::sync::Arc;

impl PlannerHost for StatementScope<'_> {
    fn cache(&self) -> Ref<'_, PlannerCache> {
        Ref::map(self.tx.state.caches.planning.borrow(), |cache| &cache.planner_cache)
    }

    fn has_privileges(&self, needed: &redoubt_plan::node::RequiredPrivileges) -> PgResult<bool> {
        self.has_required_privileges(needed)
    }

    fn calls_restricted_function(&self, query: &Query) -> PgResult<bool> {
        Ok(!functions_with_custom_acl(&self.catalog(), query)?.is_empty())
    }

    fn sampled_stats(&self, relation: &Relation) -> PgResult<Option<Arc<SampledTable>>> {
        self.catalog_sample(relation)
    }

    fn prefetch_relations(&self, tables: &[Oid]) -> PgResult<()> {
        let (space, mut nodes) = (self.engine().space(), Vec::new());
        for table in tables {
            let Some(table) = self.catalog().relation_by_oid(*table)? else { continue };
            if table.has_storage()
                && space.relation_if_open(redoubt_buffer::RelKey::main(table.node)).is_none()
            {
                nodes.push(table.node);
                for index in &table.indexes {
                    nodes.extend(self.catalog().index_by_oid(*index)?.map(|index| index.node));
                }
            }
        }
        if !nodes.is_empty() {
            // Two blocks cover an index's meta page, or all of a tiny relation.
            space.prefetch_relations(nodes, 2);
        }
        Ok(())
    }

    fn query_remote_value(
        &self,
        table: &RemoteTable,
        user: Oid,
        statement: RemoteStatement<'_>,
    ) -> PgResult<String> {
        let text = ColumnType { type_oid: types::TEXT, typmod: -1, collation: 0 };
        let read = ForeignScanRequest {
            plan: None,
            relid: table.relid,
            user,
            statement: Some(statement),
            modifying_command: None,
            past: table.past.as_deref().map(|table| PastScan { table, column_types: vec![text] }),
        };
        let mut first = None;
        redoubt_exec::SessionInterface::read_foreign_rows(self, &read, &mut None, &mut |row| {
            if let (None, [value]) = (&first, row) {
                first = Some(value.as_str()?.to_owned());
            }
            Ok(())
        })?;
        Ok(first.unwrap_or_default())
    }

    fn relation_pages(&self, relation: &Relation) -> PgResult<u32> {
        self.tx.check_not_other_session_temp(self, relation)?;
        self.table_block_count(relation)
    }

    fn index_size(&self, index: &Index) -> PgResult<(u32, u32)> {
        let tree = index.open(self.engine())?;
        Ok((tree.nblocks(), u32::from(tree.height()?)))
    }

    fn are_constraints_valid_for_snapshot(&self, table: &Relation) -> PgResult<bool> {
        let then = self.snapshot.lsn();
        if self.store().snapshot_lsn() <= then
            || self.catalog().state().is_some_and(|now| now.version <= then)
        {
            return Ok(true);
        }
        let class: Vec<PgClass> = self.look_up_with_row_snapshot(index_oids::CLASS_OID, table.oid)?;
        let columns: Vec<PgAttribute> =
            self.look_up_with_row_snapshot(index_oids::ATTRIBUTE_ATTNUM, table.oid)?;
        let constraints: Vec<PgConstraint> =
            self.look_up_with_row_snapshot(index_oids::CONSTRAINT_CONRELID, table.oid)?;
        let was_not_null = |attnum: i16| columns.iter().any(|old| old.attnum == attnum && old.attnotnull);
        let was_valid = |oid: Oid| constraints.iter().any(|old| old.oid == oid && old.convalidated);
        Ok(class.iter().all(|old| old.relpartbound == table.class.relpartbound)
            && table.attributes.iter().all(|row| !row.attnotnull || was_not_null(row.attnum))
            && table.constraints.iter().all(|row| !row.convalidated || was_valid(row.oid)))
    }

    fn is_index_valid_for_snapshot(&self, index: &Index) -> PgResult<bool> {
        Ok(self.store().is_index_usable(index, &self.snapshot)? && !may_have_old_format_keys(self, index)?)
    }

    fn unmigrated_partition_hash(&self) -> Option<&'static str> {
        use redoubt_plan::partition::{FORMAT_4_HASH_FUNCTION, FORMAT_7_HASH_FUNCTION};
        if Migration::JsonbPartitions.is_pending(self.engine()) {
            return Some(FORMAT_4_HASH_FUNCTION);
        }
        Migration::NestedDomainPartitions.is_pending(self.engine()).then_some(FORMAT_7_HASH_FUNCTION)
    }

    fn sees_detaching_partition(&self, partition: Oid) -> PgResult<bool> {
        Ok(!self.is_for_constraint_query && self.sees_partition_as_attached(partition)?)
    }

    fn internal_function(&self, source: &str) -> Option<ScalarFn> {
        self.tx.host.find_scalar_function(source)
    }

    fn internal_srf(&self, source: &str) -> Option<SrfFn> {
        self.tx.host.find_set_function(source)
    }
}
