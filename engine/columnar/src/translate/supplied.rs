//! Determines which nodes of an offloaded subtree the row executor may run before the subtree starts
//! (`crate::row_executor_inputs`). The row executor may have to run these nodes again, so they must have no side
//! effects.

use super::{TranslateResult, TranslatedNode, Translator, untranslatable};
use crate::program_exec::OutputColumn;
use crate::supplied::RowExecutorInput;
use datafusion_physical_plan::streaming::{PartitionStream, StreamingTableExec};
use redoubt_analyze::query::CommandType;
use redoubt_plan::program::Program;
use redoubt_plan::scan::ValuesRow;
use redoubt_plan::{NodeId, NodeKind, Slot};
use std::sync::Arc;

pub(crate) fn is_supplied_by_row_executor(kind: &NodeKind) -> bool {
    matches!(
        kind,
        NodeKind::FunctionScan(_)
            | NodeKind::TuplestoreScan(_)
            | NodeKind::ValuesScan(_)
            | NodeKind::CteScan(_)
            | NodeKind::Result { child: None, .. }
    )
}

impl Translator<'_> {
    pub(super) fn translate_row_executor_input(&mut self, id: NodeId) -> TranslateResult<TranslatedNode> {
        let (range, wanted) = self.row_executor_columns(&self.plan_node(id).kind)?;
        let mut columns = Vec::with_capacity(wanted.len());
        for (at, slot) in wanted {
            let repr = self.base_type_layout(self.plan.ranges[range].column_types[at].type_oid)?;
            self.set_layout(slot, repr)?;
            columns.push((slot, repr));
        }
        // A node is translated once per grouping set, and the copies share its rows.
        let rows = self
            .row_executor_inputs
            .entry(id.0)
            .or_insert_with(|| Arc::new(RowExecutorInput::new(id, columns.clone())))
            .clone();
        let exec = StreamingTableExec::try_new(rows.schema().clone(), vec![rows], None, [], false, None)?;
        let outputs = columns.iter().map(|&(slot, repr)| OutputColumn::Slot(slot, repr)).collect();
        let columns: Vec<_> = columns.into_iter().map(Some).collect();
        // The program node counts the rows and checks for interrupts.
        let exec = self.program_exec(
            TranslatedNode { exec: Arc::new(exec), columns: columns.clone() },
            Vec::new(),
            outputs,
        );
        Ok(TranslatedNode { exec, columns })
    }

    /// For a plan node whose rows the row executor produces for DataFusion, returns its range table index, and the
    /// position and value slot of each column that is read.
    fn row_executor_columns(&self, kind: &NodeKind) -> TranslateResult<(usize, Vec<(usize, Slot)>)> {
        let verify =
            |program: &Program| Translator::new(&self.eval_context, None, None, 1).check_program(program);
        match kind {
            NodeKind::FunctionScan(scan) if scan.functions.iter().any(|function| function.is_volatile) => {
                untranslatable("volatile functions in FROM")
            }
            NodeKind::FunctionScan(scan) => {
                let slots = scan.functions.iter().flat_map(|function| &function.columns);
                let slots = slots.chain([&scan.ordinality_slot]).enumerate();
                Ok((scan.rt_index, slots.filter_map(|(at, slot)| Some((at, (*slot)?))).collect()))
            }
            NodeKind::TuplestoreScan(scan) => Ok((scan.rt_index, scan.columns.to_vec())),
            NodeKind::ValuesScan(scan) => {
                scan.rows.iter().try_for_each(|row| match row {
                    ValuesRow::Constant(_) => Ok(()),
                    ValuesRow::Computed(program) => verify(program),
                })?;
                Ok((scan.rt_index, scan.columns.to_vec()))
            }
            // A CTE's tuple store is filled only once, however many scans read it.
            NodeKind::CteScan(scan) => match &self.plan.ctes[scan.cte_index] {
                Some(cte) if cte.command == CommandType::Select => {
                    Ok((scan.range_table_index, scan.columns.to_vec()))
                }
                _ => untranslatable("statements that change rows"),
            },
            NodeKind::Result { one_time_filter, .. } => {
                one_time_filter.iter().try_for_each(|once| verify(&once.program))?;
                Ok((0, Vec::new()))
            }
            _ => unreachable!("its rows are not supplied"),
        }
    }
}
