//! Tests of the verifier on plans with injected faults.

use crate::aggregate::{AggStrategy, Aggregation};
use crate::modify::{FromItemRowMark, LockRows, MarkedRowIdentity, RowRecheckPlan};
use crate::node::{GroupKey, KeyEquality, NodeId, NodeKind, Plan, PlanNode};
use crate::range::{PlanRange, RangeKind};
use crate::scan::ValuesScan;
use crate::slot::{Slot, SlotSet};
use redoubt_analyze::query::{CommandType, Expr};
use redoubt_functions::{Datum, types};

const KEY_SLOT: Slot = Slot(0);
const ROW_MARK_SLOT: Slot = Slot(1);
const OTHER_SLOT: Slot = Slot(2);

/// Returns the verifier's result for a chain of nodes over a scan, which is node 0.
fn verify_node_chain(above: Vec<NodeKind>) -> String {
    let scan = NodeKind::ValuesScan(ValuesScan {
        rt_index: 0,
        rows: Vec::new(),
        columns: [(0, KEY_SLOT), (1, ROW_MARK_SLOT)].into(),
    });
    let node = |kind| PlanNode {
        kind,
        filter: None,
        deferred_toast_slots: Vec::new(),
        projection_program: Default::default(),
        subplans: Vec::new(),
        caches_to_reset: Default::default(),
        live_slots: Box::default(),
        slots_read_from_outside: SlotSet::new(),
        estimate: Default::default(),
        projections: Vec::new(),
    };
    let range = PlanRange {
        sample: None,
        alias: "v".into(),
        column_names: Vec::new(),
        column_types: Vec::new(),
        kind: RangeKind::Values,
        parent: None,
    };
    let mut plan = Plan {
        command: CommandType::Select,
        root: NodeId(above.len() as u32),
        nodes: [scan].into_iter().chain(above).map(node).collect(),
        initial_frame_values: vec![Datum::Null; 3],
        param_slots: Vec::new(),
        call_sites: Vec::new(),
        subplans: Vec::new(),
        ctes: Vec::new(),
        ranges: vec![range],
        column_slots: [((0, 1), KEY_SLOT), ((0, 2), ROW_MARK_SLOT)].into(),
        columns: Vec::new(),
        first_column_slot: KEY_SLOT,
        array_cache_count: 0,
        has_derived_joins: false,
        permissions: Vec::new(),
        read_only: false,
        planning_period: None.into(),
        prunable_partition_count: 0,
        is_parameter_sensitive: false,
        has_nonempty_table: false,
        may_check_domain_constraints: false,
        has_policies: false,
        tables_read_by_functions: Vec::new(),
        row_type_source_relations: Vec::new(),
        settings: Default::default(),
        base_types: Default::default(),
        rule_generated_plans: None,
    };
    let verified = super::super::annotate_liveness(&mut plan, &SlotSet::new(), true);
    verified.map_or_else(|error| error.message().to_owned(), |()| "valid".into())
}

fn aggregate_node(strategy: AggStrategy, key_out: Slot) -> NodeKind {
    let equality = KeyEquality { type_oid: types::INT4, function: None, collator: None };
    NodeKind::Aggregate(Aggregation {
        child: NodeId(0),
        strategy,
        keys: vec![GroupKey { slot: KEY_SLOT, equality, expr: Expr::And(Vec::new()) }],
        key_output_slots: vec![key_out],
        dependent_columns: Vec::new(),
        calls: Vec::new(),
        grouping_sets: None,
        estimated_groups: 1.0,
    })
}

fn lock_rows_node(child: u32, is_marked: bool) -> NodeKind {
    let mark = is_marked.then(|| FromItemRowMark {
        rt_index: 0,
        tableoid_slot: ROW_MARK_SLOT,
        row_identity: MarkedRowIdentity::Values(Vec::new()),
        recheck_may_search_other_rows: false,
    });
    let recheck = RowRecheckPlan { marks: Vec::from_iter(mark), ..RowRecheckPlan::default() };
    NodeKind::LockRows(LockRows { child: NodeId(child), locks: Vec::new(), recheck })
}

#[test]
fn a_row_mark_survives_duplicate_removal_but_not_a_grouping() {
    assert_eq!(
        verify_node_chain(vec![aggregate_node(AggStrategy::Hashed, KEY_SLOT), lock_rows_node(1, true)]),
        "valid"
    );
    assert_eq!(
        verify_node_chain(vec![aggregate_node(AggStrategy::Hashed, OTHER_SLOT), lock_rows_node(1, true)]),
        "invalid plan: node 2 is not supplied with column 2 of \"v\""
    );
}

#[test]
fn a_scan_below_lock_rows_needs_a_row_mark() {
    assert_eq!(verify_node_chain(vec![lock_rows_node(0, false)]), "invalid plan: node 0 has no row mark");
}

#[test]
fn a_sorted_grouping_needs_sorted_input() {
    assert!(
        verify_node_chain(vec![aggregate_node(AggStrategy::Sorted, OTHER_SLOT)])
            .contains("node 0 is sorted by []")
    );
}
