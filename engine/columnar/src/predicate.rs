//! A join condition in the form that DataFusion requires: an expression over a batch of candidate row pairs.

use crate::error::to_datafusion;
use crate::evaluate::EvalContext;
use crate::flow::RowSelection;
use crate::heap_scan::check_task_interrupts;
use crate::program_exec::load_batch;
use crate::repr::ArrowRepr;
use arrow::array::RecordBatch;
use arrow::datatypes::{DataType, Schema};
use datafusion_common::Result;
use datafusion_expr::ColumnarValue;
use datafusion_physical_expr::PhysicalExpr;
use datafusion_physical_plan::metrics::Count;
use redoubt_plan::Slot;
use redoubt_plan::program::Program;
use redoubt_txn::Backend;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

/// A DataFusion expression that runs a compiled condition on pairs of joined rows, and is true for those that pass.
pub(crate) struct Predicate {
    pub eval_context: Arc<EvalContext>,
    /// The backend to check for interrupts. The predicate must do this check itself: other nodes check only when they
    /// receive a batch, and they receive none while the predicate rejects every row pair.
    pub backend: Option<Arc<Backend>>,
    pub program: Program,
    /// For each column of the batch, the value slot through which the predicate reads it, if any, and its Arrow
    /// representation.
    pub column_slots: Vec<Option<(Slot, ArrowRepr)>>,
    /// The number of row pairs that the predicate has rejected.
    pub removed_rows: Count,
}

impl fmt::Debug for Predicate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Predicate({} steps)", self.program.steps.len())
    }
}

impl fmt::Display for Predicate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self:?}")
    }
}

// Predicates compare by identity, so that DataFusion never treats two as the same.
impl PartialEq for Predicate {
    fn eq(&self, other: &Self) -> bool {
        std::ptr::eq(self, other)
    }
}

impl Eq for Predicate {}

impl Hash for Predicate {
    fn hash<H: Hasher>(&self, state: &mut H) {
        (self as *const Self).hash(state);
    }
}

impl PhysicalExpr for Predicate {
    fn data_type(&self, _: &Schema) -> Result<DataType> {
        Ok(DataType::Boolean)
    }

    fn nullable(&self, _: &Schema) -> Result<bool> {
        Ok(false)
    }

    fn evaluate(&self, input: &RecordBatch) -> Result<ColumnarValue> {
        self.backend.as_deref().map_or(Ok(()), check_task_interrupts).map_err(to_datafusion)?;
        let mut batch = load_batch(&self.eval_context, &self.column_slots, input);
        let passing = batch.run(&self.program, RowSelection::All).map_err(to_datafusion)?;
        self.removed_rows.add(input.num_rows() - passing.len(input.num_rows()));
        Ok(ColumnarValue::Array(Arc::new(passing.to_mask(input.num_rows()))))
    }

    fn children(&self) -> Vec<&Arc<dyn PhysicalExpr>> {
        Vec::new()
    }

    fn with_new_children(self: Arc<Self>, _: Vec<Arc<dyn PhysicalExpr>>) -> Result<Arc<dyn PhysicalExpr>> {
        Ok(self)
    }

    fn fmt_sql(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self:?}")
    }
}
