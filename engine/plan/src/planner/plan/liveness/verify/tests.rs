//! Tests of the verifier on plans with injected faults.

use crate::aggregate::{AggStrategy, Aggregation};
use crate::modify::{LockRows, MarkedRow, Recheck, SourceMark};
use crate::node::{GroupKey, KeyEquality, NodeId, NodeKind, Plan, PlanNode};
use crate::range::{PlanRange, RangeKind};
use crate::scan::ValuesScan;
use crate::slot::{Slot, SlotSet};
use redoubt_analyze::query::{CommandType, Expr};
use redoubt_functions::{Datum, types};

const KEY: Slot = Slot(0);
const MARK: Slot = Slot(1);
const OTHER: Slot = Slot(2);

/// Returns the verifier's result for a chain of nodes over a scan, which is node 0.
fn verdict(above: Vec<NodeKind>) -> String {
    let scan = NodeKind::ValuesScan(ValuesScan {
        range: 0,
        rows: Vec::new(),
        columns: [(0, KEY), (1, MARK)].into(),
    });
    let node = |kind| PlanNode {
        kind,
        filter: None,
        deferred_fetches: Vec::new(),
        project: Default::default(),
        subplans: Vec::new(),
        dependents: Default::default(),
        live: Box::default(),
        external: SlotSet::new(),
        estimate: Default::default(),
        output: Vec::new(),
    };
    let range = PlanRange {
        sample: None,
        alias: "v".into(),
        column_names: Vec::new(),
        columns: Vec::new(),
        kind: RangeKind::Values,
        parent: None,
    };
    let mut plan = Plan {
        command: CommandType::Select,
        root: NodeId(above.len() as u32),
        nodes: [scan].into_iter().chain(above).map(node).collect(),
        frame: vec![Datum::Null; 3],
        params: Vec::new(),
        call_sites: Vec::new(),
        subplans: Vec::new(),
        ctes: Vec::new(),
        ranges: vec![range],
        column_slots: [((0, 1), KEY), ((0, 2), MARK)].into(),
        columns: Vec::new(),
        first_column: KEY,
        array_caches: 0,
        permissions: Vec::new(),
        read_only: false,
        planning_period: None.into(),
        prunable_partitions: 0,
        is_parameter_sensitive: false,
        has_nonempty_table: false,
        checks_domains: false,
        has_effects: Default::default(),
        has_policies: false,
        tables_of_functions: Vec::new(),
        row_types: Vec::new(),
        settings: Default::default(),
        base_types: Default::default(),
        rewritten: None,
    };
    let verified = super::super::annotate(&mut plan, &SlotSet::new(), true);
    verified.map_or_else(|error| error.message().to_owned(), |()| "valid".into())
}

fn grouping(strategy: AggStrategy, key_out: Slot) -> NodeKind {
    let equality = KeyEquality { type_oid: types::INT4, function: None, collator: None };
    NodeKind::Aggregate(Aggregation {
        child: NodeId(0),
        strategy,
        keys: vec![GroupKey { slot: KEY, equality, expr: Expr::And(Vec::new()) }],
        key_outs: vec![key_out],
        carried: Vec::new(),
        calls: Vec::new(),
        sets: None,
        groups: 1.0,
    })
}

fn locking(child: u32, is_marked: bool) -> NodeKind {
    let mark = is_marked.then(|| SourceMark {
        range: 0,
        table: MARK,
        row: MarkedRow::Values(Vec::new()),
        is_searchable: false,
    });
    let recheck = Recheck { marks: Vec::from_iter(mark), ..Recheck::default() };
    NodeKind::LockRows(LockRows { child: NodeId(child), locks: Vec::new(), recheck })
}

#[test]
fn a_row_mark_survives_duplicate_removal_but_not_a_grouping() {
    assert_eq!(verdict(vec![grouping(AggStrategy::Hashed, KEY), locking(1, true)]), "valid");
    assert_eq!(
        verdict(vec![grouping(AggStrategy::Hashed, OTHER), locking(1, true)]),
        "invalid plan: node 2 is not supplied with column 2 of \"v\""
    );
}

#[test]
fn a_scan_below_a_lock_needs_a_row_mark() {
    assert_eq!(verdict(vec![locking(0, false)]), "invalid plan: node 0 has no row mark");
}

#[test]
fn a_sorted_grouping_needs_sorted_input() {
    assert!(verdict(vec![grouping(AggStrategy::Sorted, OTHER)]).contains("node 0 is sorted by []"));
}
