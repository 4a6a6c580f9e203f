//! FunctionScan: functions in FROM, run in lockstep. Shorter results are padded with NULLs.

use crate::exec::Exec;
use crate::node::Node;
use crate::spill::tuple_store::TupleStore;
use crate::transition_table::TransitionTable;
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{Datum, RecordValue, Rows, io};
use redoubt_plan::scan::{ScanCall, ScanFunction};
use redoubt_plan::{NodeId, NodeKind, Plan, SlotSet, relabel};

pub(crate) struct FunctionScanState {
    id: NodeId,
    calls: Vec<ScanFunctionState>,
    row_index: usize,
    /// Whether the node may be scanned more than once. Computed lazily, and only for volatile functions.
    may_rescan: Option<bool>,
}

#[derive(Default)]
struct ScanFunctionState {
    is_started: bool,
    /// The source of the remaining rows. `None` when there are no more.
    source: Option<FunctionResult>,
    /// The rows returned so far by a volatile function, which runs only once however often it is scanned with the same
    /// arguments.
    stored_rows: TupleStore,
    stores_rows: bool,
    slots: Vec<redoubt_plan::Slot>,
}

enum FunctionResult {
    Set(Rows),
    Value(Datum),
    /// A tuple store that the function returned, containing all of its rows.
    Stored(Datum),
}

impl FunctionScanState {
    pub(crate) fn new(id: NodeId, functions: usize) -> Self {
        FunctionScanState {
            id,
            calls: (0..functions).map(|_| ScanFunctionState::default()).collect(),
            row_index: 0,
            may_rescan: None,
        }
    }
}

impl Node for FunctionScanState {
    fn next(&mut self, x: &mut Exec<'_>) -> PgResult<bool> {
        let NodeKind::FunctionScan(node) = &x.plan.nodes[self.id.index()].kind else { unreachable!() };
        let mut any = false;
        for (call, function) in self.calls.iter_mut().zip(&node.functions) {
            if function.is_volatile && !call.is_started {
                call.stores_rows = *self.may_rescan.get_or_insert_with(|| may_rescan(x.plan, self.id));
            }
            any |= call.fetch(x, function, self.row_index)?;
        }
        if any {
            self.row_index += 1;
            if let Some(slot) = node.ordinality_slot {
                x.set(slot, Datum::Int8(self.row_index as i64));
            }
        }
        Ok(any)
    }

    fn rescan(&mut self, x: &mut Exec<'_>, changed: &SlotSet) -> PgResult<()> {
        let node = &x.plan.nodes[self.id.index()];
        let NodeKind::FunctionScan(scan) = &node.kind else { unreachable!() };
        for (call, function) in self.calls.iter_mut().zip(&scan.functions) {
            if !function.is_volatile
                || function.is_correlated && node.slots_read_from_outside.intersects(changed)
            {
                *call = ScanFunctionState::default();
            } else if call.is_started && !call.stores_rows {
                return Err(PgError::internal("a function is scanned again, but its rows were not kept"));
            }
        }
        self.row_index = 0;
        Ok(())
    }
}

impl ScanFunctionState {
    /// Writes row number `row` (0-based) into the function's columns. Past the last row, writes NULLs and returns
    /// false.
    fn fetch<'a>(&mut self, x: &mut Exec<'a>, function: &'a ScanFunction, row: usize) -> PgResult<bool> {
        if row < self.stored_rows.len() {
            return self.stored_rows.load(x, &self.slots, row).map(|()| true);
        }
        if !std::mem::replace(&mut self.is_started, true) {
            self.source = Some(match &function.call {
                ScanCall::SetReturning(call) => FunctionResult::Set(x.start_set_returning_call(call)?),
                ScanCall::Scalar(value) => FunctionResult::Value(x.eval_value(value)?.clone()),
            });
            if self.stores_rows {
                self.slots = function.columns.iter().flatten().copied().collect();
            }
        }
        let value = match self.source.take() {
            None => None,
            Some(FunctionResult::Value(value)) => Some(value),
            Some(FunctionResult::Stored(store)) => {
                let value = TransitionTable::row_at(&store, row)?;
                self.source = Some(FunctionResult::Stored(store));
                value
            }
            Some(FunctionResult::Set(mut rows)) => {
                let value = rows.next().transpose()?;
                if let Some(store @ Datum::Table(_)) = value {
                    self.source = Some(FunctionResult::Stored(store));
                    return self.fetch(x, function, row);
                }
                self.source = value.is_some().then_some(FunctionResult::Set(rows));
                value
            }
        };
        let found = value.is_some();
        write_columns(x, function, value)?;
        if found && self.stores_rows && !matches!(self.source, Some(FunctionResult::Stored(_))) {
            self.stored_rows.push(x, &self.slots)?;
        }
        Ok(found)
    }
}

/// Whether a node is in a part of the plan that may run more than once. If not, a function's rows need not be stored
/// for rescans.
fn may_rescan(plan: &Plan, id: NodeId) -> bool {
    let repeated = plan.nodes.iter().zip(0..).filter_map(|(node, at)| match &node.kind {
        NodeKind::NestedLoop(join) => Some(join.inner),
        NodeKind::Memoize { .. } | NodeKind::RecursiveUnion(_) => Some(NodeId(at)),
        _ => None,
    });
    let subqueries = plan.subplans.iter().map(|subplan| subplan.root);
    let correlated =
        plan.ctes.iter().flatten().filter(|cte| !cte.external_slots.is_empty()).map(|cte| cte.root);
    let roots = Vec::from_iter(repeated.chain(subqueries).chain(correlated));
    !roots.is_empty() && plan.subtree_node_mask(roots)[id.index()]
}

/// Writes a function's value into its output columns.
fn write_columns(x: &mut Exec<'_>, function: &ScanFunction, mut value: Option<Datum>) -> PgResult<()> {
    if function.is_composite
        && function.expected_types.is_empty()
        && let Some(row) = &mut value
    {
        if let Datum::Record(row) = row {
            let mut read = (0..function.columns.len()).filter(|at| function.columns[*at].is_some());
            read.try_for_each(|at| crate::interpret::row::check_column_not_dropped(row, at, x.ctx.env))?;
        }
        row.convert_to_current_row_types(x.ctx.env)?;
    }
    match value {
        Some(Datum::Record(record)) if !function.expected_types.is_empty() => {
            if !function.converts_fields {
                check_record_type(x, function, &record)?;
            }
            write_converted_fields(x, function, &record)?;
        }
        Some(Datum::Record(record)) if function.is_composite => {
            // A named composite type keeps its column positions when a column is dropped.
            for (field, slot) in record.fields.iter().zip(&function.columns) {
                if let Some(slot) = slot {
                    x.set(*slot, field.clone());
                }
            }
        }
        Some(value) if !function.is_composite => {
            if let Some(Some(slot)) = function.columns.first() {
                x.set(*slot, value);
            }
        }
        // There are no more rows, or the composite value is NULL.
        _ => function.columns.iter().flatten().for_each(|slot| x.set(*slot, Datum::Null)),
    }
    Ok(())
}

/// Writes a record's fields into the output columns, converted to the types that the query expects. Surplus fields are
/// ignored, and missing ones are NULL.
fn write_converted_fields(x: &mut Exec<'_>, function: &ScanFunction, record: &RecordValue) -> PgResult<()> {
    let mut fields = record.fields.iter().zip(record.desc.attrs.iter()).filter(|(_, attr)| !attr.dropped);
    for (slot, expected) in function.columns.iter().zip(&function.expected_types) {
        let (field, Some(slot)) = (fields.next(), slot) else { continue };
        let value = match field {
            None | Some((Datum::Null, _)) => Datum::Null,
            Some((value, attr)) if attr.type_oid == *expected => value.clone(),
            Some((value, attr)) if x.ctx.env.is_binary_coercible(attr.type_oid, *expected)? => {
                relabel(value.clone(), *expected)
            }
            Some((value, attr)) => {
                io::input(*expected, -1, &io::output_text(value, attr.type_oid, x.ctx.env)?, x.ctx.env)?
            }
        };
        x.set(*slot, value);
    }
    Ok(())
}

/// Checks that an anonymous record matches the row type that the query expects (`tupledesc_match`).
fn check_record_type(x: &Exec<'_>, function: &ScanFunction, record: &RecordValue) -> PgResult<()> {
    let mismatch = |detail: String| {
        let message = "function return row and query-specified return row do not match";
        Err(PgError::new(code::DATATYPE_MISMATCH, message).detail(detail))
    };
    let live: Vec<_> = record.desc.attrs.iter().filter(|attr| !attr.dropped).collect();
    if live.len() != function.expected_types.len() {
        let plural = if live.len() == 1 { "" } else { "s" };
        return mismatch(format!(
            "Returned row contains {} attribute{plural}, but query expects {}.",
            live.len(),
            function.expected_types.len()
        ));
    }
    for (at, (attr, expected)) in live.iter().zip(&function.expected_types).enumerate() {
        if attr.type_oid != *expected && !x.ctx.env.is_binary_coercible(attr.type_oid, *expected)? {
            return mismatch(format!(
                "Returned type {} at ordinal position {}, but query expects {}.",
                x.ctx.env.type_name(attr.type_oid, -1)?,
                at + 1,
                x.ctx.env.type_name(*expected, -1)?
            ));
        }
    }
    Ok(())
}
