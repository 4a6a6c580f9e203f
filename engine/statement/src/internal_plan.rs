//! Plans for statements that the executor generates internally, such as foreign key actions on referencing rows.

use crate::pipeline::{PlanOptions, StatementOrigin};
use crate::plan_cache::CachedPlan;
use crate::scope::StatementScope;
use crate::transaction::Transaction;
use redoubt_analyze::Params;
use redoubt_catalog::RelKind;
use redoubt_error::{PgError, PgResult};
use redoubt_exec::SessionInterface;
use redoubt_functions::Oid;
use redoubt_plan::Plan;
use redoubt_plan::metadata::ForeignKey;
use redoubt_txn::LockMode;
use std::collections::HashMap;
use std::sync::Arc;

/// The maximum number of internal plans cached per session.
const MAX_CACHED_PLANS: usize = 256;

/// The cache of internal plans, keyed by text and parameter types.
#[derive(Default)]
pub(crate) struct InternalPlanCache(HashMap<(String, Vec<Oid>), CachedPlan>);

impl Transaction<'_> {
    /// Returns a plan for a statement that the server generated, and locks the statement's tables. All names in the
    /// text must be schema-qualified.
    pub fn internal_plan(self, text: &str, types: &[Oid]) -> PgResult<Arc<Plan>> {
        let key = (text.to_string(), types.to_vec());
        let known = self.state.caches.internal_plans.borrow_mut().0.remove(&key);
        if let Some(cached) = known
            && let Some(planned) = self.reuse_cached_plan(&cached)?
        {
            self.state.caches.internal_plans.borrow_mut().0.insert(key, cached);
            return Ok(planned.plan);
        }
        let statements = redoubt_sql::parse(text)?;
        let dml = match statements.as_slice() {
            [statement] => statement.kind.as_dml(),
            _ => None,
        };
        let dml = dml.ok_or_else(|| PgError::internal("an internal statement cannot be planned"))?;
        let options = PlanOptions { origin: StatementOrigin::Server, ..PlanOptions::default() };
        let new_scope = || {
            let mut scope = StatementScope::current(self)?;
            scope.is_for_constraint_query = true;
            Ok(scope)
        };
        let (planned, cached) = self.plan_for_cache(|| {
            self.run_pipeline(new_scope, &options, |scope| {
                scope.analyze(&dml, Params::with_fixed_types(types.to_vec()), &options)
            })
        })?;
        if let Some(cached) = cached {
            let mut plans = self.state.caches.internal_plans.borrow_mut();
            if plans.0.len() >= MAX_CACHED_PLANS {
                plans.0.clear();
            }
            plans.0.insert(key, cached);
        }
        Ok(planned.plan)
    }
}

impl StatementScope<'_> {
    /// Returns the copies of a foreign key in the partitions for which a DETACH CONCURRENTLY has started but not
    /// finished.
    pub(crate) fn foreign_keys_in_detaching_partitions(
        &self,
        key: &ForeignKey,
    ) -> PgResult<Vec<Arc<ForeignKey>>> {
        let (mut parents, mut copies) = (vec![key.table], Vec::new());
        while let Some(parent) = parents.pop() {
            for child in self.catalog().children_including_detaching(parent)?.iter() {
                if child.inhdetachpending {
                    copies.extend(self.foreign_key_in_partition(key, child.inhrelid)?);
                } else if self
                    .catalog()
                    .relation_by_oid(child.inhrelid)?
                    .is_some_and(|table| table.kind == RelKind::PartitionedTable)
                {
                    parents.push(child.inhrelid);
                }
            }
        }
        Ok(copies)
    }

    fn foreign_key_in_partition(
        &self,
        key: &ForeignKey,
        partition: Oid,
    ) -> PgResult<Option<Arc<ForeignKey>>> {
        let root_of = |mut constraint: Oid| {
            while let Some(row) =
                self.catalog().constraint_by_oid(constraint)?.filter(|row| row.conparentid != 0)
            {
                constraint = row.conparentid;
            }
            PgResult::Ok(constraint)
        };
        self.tx.lock_relation(self, partition, LockMode::RowShare)?;
        for own in self.table_write_info(partition)?.iter().flat_map(|rules| &rules.foreign_keys) {
            if root_of(own.oid)? == root_of(key.oid)? {
                return Ok(Some(own.clone()));
            }
        }
        Ok(None)
    }
}
