//! The state that all nodes of an executing plan share.

use crate::cte::CteState;
use crate::instrument::Instrumentation;
use crate::interpret::ArrayCache;
use crate::lazy_detoast::ToastSources;
use crate::nodes::append::InitialPruning;
use crate::referential::EventQueue;
use crate::spill::tuple_store::TupleStore;
use crate::subplan::SubPlanState;
use crate::triggers::TableTriggerState;
use redoubt_functions::Datum;
use redoubt_plan::Plan;
use redoubt_txn::Snapshot;
use std::sync::Arc;

/// The state of an execution, apart from that of its nodes.
#[derive(Default)]
pub(crate) struct RuntimeState {
    pub frame: Vec<Datum>,
    pub array_caches: Vec<Option<ArrayCache>>,
    pub subplans: Vec<Option<Box<SubPlanState>>>,
    pub ctes: Vec<Option<Box<CteState>>>,
    /// The working tables of recursive WITH queries.
    pub work_tables: Vec<TupleStore>,
    /// The number of rows changed, for the command tag.
    pub rows_processed: u64,
    /// The foreign key checks and other events to process at the end of the statement.
    pub events: EventQueue,
    /// The tables with triggers that the statement changes.
    pub tables_with_triggers: Vec<TableTriggerState>,
    /// The instrumentation for EXPLAIN ANALYZE.
    pub instrumentation: Option<Box<Instrumentation>>,
    /// In a foreign key action, the snapshot to which every changed row must be visible.
    pub crosscheck_snapshot: Option<Arc<Snapshot>>,
    pub toast_sources: ToastSources,
    pub initial_pruning: InitialPruning,
}

impl RuntimeState {
    /// Clears all state left by the previous run.
    pub(crate) fn reset(&mut self, plan: &Plan) {
        let RuntimeState {
            frame,
            array_caches,
            subplans,
            ctes,
            work_tables,
            rows_processed,
            events,
            tables_with_triggers,
            instrumentation,
            crosscheck_snapshot,
            toast_sources,
            initial_pruning,
        } = self;
        *initial_pruning = None;
        for (slot, first) in frame.iter_mut().zip(&plan.initial_frame_values) {
            if first.is_null() { slot.set(Datum::Null) } else { slot.set_to_clone(first) }
        }
        array_caches.fill_with(|| None);
        subplans.iter_mut().flatten().for_each(|subplan| subplan.reset(plan));
        ctes.fill_with(|| None);
        work_tables.fill_with(TupleStore::default);
        (*rows_processed, *instrumentation, *crosscheck_snapshot) = (0, None, None);
        if !events.has_never_had_events() {
            *events = EventQueue::default();
        }
        tables_with_triggers.clear();
        if !toast_sources.is_empty() {
            toast_sources.clear();
        }
    }
}
