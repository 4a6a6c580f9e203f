//! Caches the executor state of cached plans between runs, and keeps their relations open.

use crate::scope::StatementScope;
use parking_lot::Mutex;
use redoubt_catalog::CatalogState;
use redoubt_exec::Execution;
use redoubt_functions::{Datum, Oid, Settings as FormatSettings};
use redoubt_plan::Plan;
use rustc_hash::FxHashMap;
use std::sync::{Arc, Weak};

/// The maximum total number of plan nodes for which a session caches executor state between runs.
const MAX_CACHED_NODES: usize = 192;
/// The maximum size of a plan, in nodes, whose executor state is cached between runs.
const MAX_NODES_PER_PLAN: usize = MAX_CACHED_NODES / 4;

/// The slot in which a cached plan stores its executor state between runs, so that the state is dropped with the plan.
#[derive(Default)]
pub(super) struct PlanExecutorStateCache {
    /// The cached executor state. `None` while it is in use, so that a recursive call creates another one.
    idle_execution: Option<Box<Execution>>,
    conditions: Option<ExecutorStateDependencies>,
    /// A weak reference that keeps the format settings allocated. `conditions` identifies them by address, so that
    /// address must not be reused for other settings.
    _settings: Weak<FormatSettings>,
    /// The number of times that `conditions`, which the cached executor state depends on, has changed.
    conditions_generation: u64,
}

/// Everything besides the plan that cached executor state may depend on.
#[derive(Clone, Copy, PartialEq, Eq)]
struct ExecutorStateDependencies {
    catalog_state: CatalogState,
    user: Oid,
    /// The address of the session's format settings. It is compared to detect a change to the session's settings.
    format_settings_address: usize,
}

/// The set of a session's plans that are allowed to cache their executor state between runs.
#[derive(Default)]
pub(crate) struct ExecutionCache {
    /// The plans that may cache their executor state, keyed by the plan's address. The address stays valid because a
    /// plan lives as long as the [`PlanExecutorStateCache`] that stores its state.
    by_plan: FxHashMap<usize, PlanWithCachedState>,
    total_node_count: usize,
    eviction_count: usize,
}

struct PlanWithCachedState {
    execution_slot: Weak<Mutex<PlanExecutorStateCache>>,
    node_count: usize,
}

impl ExecutionCache {
    /// Allows a plan to cache its executor state between runs, evicting the state of other plans if necessary.
    #[inline]
    pub(super) fn admit_plan(&mut self, plan: &Arc<Plan>, slot: &Arc<Mutex<PlanExecutorStateCache>>) {
        if Arc::weak_count(slot) == 0 && plan.nodes.len() <= MAX_NODES_PER_PLAN {
            self.insert(
                Arc::as_ptr(plan).addr(),
                PlanWithCachedState { execution_slot: Arc::downgrade(slot), node_count: plan.nodes.len() },
            );
        }
    }

    /// Adds a plan, evicting others in arbitrary order. If the oldest were evicted first, statements that run in a
    /// cycle would each lose their cached executor state just before needing it.
    fn insert(&mut self, address: usize, new: PlanWithCachedState) {
        self.evict(address);
        if self.total_node_count + new.node_count > MAX_CACHED_NODES {
            let gone = self.by_plan.extract_if(|_, old| old.execution_slot.strong_count() == 0);
            self.total_node_count -= gone.map(|(_, old)| old.node_count).sum::<usize>();
        }
        while self.total_node_count + new.node_count > MAX_CACHED_NODES
            && let Some(&other) = self.by_plan.keys().nth(self.eviction_count % self.by_plan.len())
        {
            self.eviction_count += 1;
            self.evict(other);
        }
        self.total_node_count += new.node_count;
        self.by_plan.insert(address, new);
    }

    fn evict(&mut self, address: usize) {
        let Some(old) = self.by_plan.remove(&address) else { return };
        self.total_node_count -= old.node_count;
        if let Some(slot) = old.execution_slot.upgrade() {
            slot.lock().idle_execution = None;
        }
    }

    fn slot_for_plan(&self, plan: &Arc<Plan>) -> Option<Arc<Mutex<PlanExecutorStateCache>>> {
        self.by_plan.get(&Arc::as_ptr(plan).addr())?.execution_slot.upgrade()
    }
}

impl StatementScope<'_> {
    /// Returns the executor state for running a plan whose tables are locked. Reuses the state of the last run if
    /// nothing has changed since.
    pub(crate) fn acquire_execution(&self, plan: &Arc<Plan>, params: &[Datum]) -> Box<Execution> {
        let mut generation = 0;
        if let Some(slot) = self.tx.state.caches.executions.borrow().slot_for_plan(plan)
            && let now @ Some(_) = self.executor_state_dependencies()
        {
            let mut slot = slot.lock();
            if slot.conditions != now {
                let _settings = Arc::downgrade(self.tx.settings.borrow().formats());
                *slot = PlanExecutorStateCache {
                    idle_execution: None,
                    conditions: now,
                    _settings,
                    conditions_generation: slot.conditions_generation + 1,
                };
            }
            if let Some(mut execution) = slot.idle_execution.take() {
                execution.set_params(params);
                return execution;
            }
            generation = slot.conditions_generation;
        }
        let mut execution = Box::new(Execution::new(plan.clone(), params));
        execution.cache_generation = generation;
        execution
    }

    /// Ends an execution. Its executor state is kept for reuse if the plan is cached, and the catalogs, user and
    /// settings have not changed since the state was created.
    pub(crate) fn release_execution(&self, mut execution: Box<Execution>) {
        let Some(slot) = self.tx.state.caches.executions.borrow().slot_for_plan(execution.plan()) else {
            return;
        };
        let mut slot = slot.lock();
        let is_current = slot.conditions.is_some() && slot.conditions == self.executor_state_dependencies();
        if is_current && slot.conditions_generation == execution.cache_generation && execution.reset() {
            slot.idle_execution = Some(execution);
        }
    }

    /// Returns the current catalog state, user and settings, which cached executor state must match. Returns `None` if
    /// another transaction has changed the catalogs since the scope was created.
    #[inline]
    fn executor_state_dependencies(&self) -> Option<ExecutorStateDependencies> {
        Some(ExecutorStateDependencies {
            catalog_state: self.initial_catalog().state()?,
            user: self.session_info().user_oid(),
            format_settings_address: Arc::as_ptr(self.tx.settings.borrow().formats()).addr(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_executor_state_cache_limits_its_total_plan_node_count() {
        let mut kept = ExecutionCache::default();
        let slots: Vec<Arc<Mutex<PlanExecutorStateCache>>> = (0..1000).map(|_| Arc::default()).collect();
        for (at, slot) in slots.iter().enumerate() {
            kept.insert(
                at % 300,
                PlanWithCachedState { execution_slot: Arc::downgrade(slot), node_count: 3 },
            );
            let admitted: usize = slots.iter().map(Arc::weak_count).sum();
            assert_eq!((Arc::weak_count(slot), kept.total_node_count), (1, 3 * admitted));
            assert!(kept.total_node_count <= MAX_CACHED_NODES);
        }
    }
}
