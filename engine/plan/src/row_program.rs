//! Compiles expressions over one table row without an enclosing query. Used for building indexes, rewriting tables and
//! validating existing rows.

use crate::builder::Builder;
use crate::metadata::{PlannerContext, column_type};
use crate::node::{NodeId, Plan};
use crate::program::Program;
use crate::range::{PlanRange, RangeKind};
use crate::slot::Slot;
use redoubt_analyze::query::{AttributeKind, CommandType, Expr};
use redoubt_error::{PgError, PgResult};
use redoubt_functions::TupleDesc;

/// Compiled expressions over one table row.
#[derive(Debug)]
pub struct RowProgram {
    /// A plan without nodes that holds the frame and the call sites.
    pub plan: Plan,
    /// Computes all outputs.
    pub program: Program,
    /// The first slot of the input row, which has one slot per attribute.
    pub first_row_slot: Slot,
    /// The number of attributes.
    pub column_count: usize,
    /// The slots of the results, in the order of the expressions.
    pub output_slots: Vec<Slot>,
}

/// Compiles expressions whose columns are `Var`s with `rt` 0, as produced by [`redoubt_analyze::analyze_check`] and
/// similar functions.
///
/// # Errors
/// Fails with `0A000` for system columns, and if evaluating a constant subexpression fails.
pub fn compile_row_program(
    exprs: &[Expr],
    desc: &TupleDesc,
    ctx: &PlannerContext<'_>,
) -> PgResult<RowProgram> {
    let mut builder = Builder::new(ctx);
    let count = desc.len();
    let first_row_slot = builder.new_slots(count);
    for range in 0..=ROW_RT_INDEX {
        builder.ranges.push(PlanRange {
            sample: None,
            alias: "".into(),
            column_names: desc.attrs.iter().map(|attr| attr.name.clone()).collect(),
            column_types: (1..=count as i16).map(|attno| column_type(desc, attno)).collect(),
            kind: RangeKind::NewRow,
            parent: None,
        });
        builder.local_range_indexes.push(range);
    }
    for at in 0..count {
        builder.column_slots.insert((ROW_RT_INDEX, at as i16 + 1), first_row_slot.plus(at));
    }
    let mut program = Program::default();
    let mut output_slots = Vec::with_capacity(exprs.len());
    for expr in exprs {
        let expr = builder.rebind_to_row(expr, ROW_RT_INDEX)?;
        let slot = builder.new_slot();
        let step = builder.compile_into(&expr, slot)?;
        program.append(step);
        output_slots.push(slot);
    }
    if builder
        .column_slots
        .keys()
        .any(|(_, attno)| AttributeKind::from_attno(*attno) == AttributeKind::System)
    {
        return Err(PgError::unsupported("system columns in expressions over a table's rows"));
    }
    if !builder.subplans.is_empty() {
        return Err(PgError::internal("an expression over a row has a subquery"));
    }
    let plan = Plan {
        column_slots: Default::default(),
        command: CommandType::Select,
        nodes: builder.nodes,
        root: NodeId(0),
        initial_frame_values: builder.initial_frame,
        param_slots: builder.param_slots,
        call_sites: builder.call_sites,
        subplans: builder.subplans,
        ctes: Vec::new(),
        ranges: builder.ranges,
        columns: Vec::new(),
        first_column_slot: first_row_slot,
        array_cache_count: builder.array_cache_count,
        has_derived_joins: false,
        permissions: Vec::new(),
        read_only: true,
        planning_period: None.into(),
        prunable_partition_count: 0,
        is_parameter_sensitive: false,
        has_nonempty_table: false,
        may_check_domain_constraints: builder.checks_domains,
        has_policies: false,
        tables_read_by_functions: Vec::new(),
        row_type_source_relations: Vec::new(),
        settings: ctx.settings.clone(),
        base_types: Default::default(),
        rule_generated_plans: None,
    };
    Ok(RowProgram { plan, program, first_row_slot, column_count: count, output_slots })
}

/// The range-table entry that represents the row. The input expressions refer to it as entry 0.
const ROW_RT_INDEX: usize = 1;
