//! The interface to another executor that runs subtrees of plans.
//!
//! That executor receives a subtree and the frame, which is the row executor's array of current values. Its only duty
//! is to write each row into the frame, as the subtree's own nodes would.

use crate::context::ExecContext;
use redoubt_error::{PgError, PgResult};
use redoubt_functions::Datum;
use redoubt_plan::explain::NodeStats;
use redoubt_plan::{NodeId, Plan};
use std::sync::Arc;

/// A callback that runs a leaf node in the row executor. For each row, it passes on the executor's array of current
/// values, before the node's filter and projection are applied.
pub type RowSupplier<'a> =
    &'a mut dyn FnMut(NodeId, &mut dyn FnMut(&[Datum]) -> PgResult<()>) -> PgResult<()>;

/// An executor to which subtrees can be offloaded.
pub trait Offload {
    /// Starts executing the subtree at `node`. `frame` contains the outer values that the subtree reads.
    ///
    /// # Errors
    /// `0A000` for a subtree that this executor cannot run, and any error from opening tables or from `supplier`.
    fn start(
        &self,
        plan: &Arc<Plan>,
        node: NodeId,
        ctx: &ExecContext<'_>,
        frame: &[Datum],
        supplier: RowSupplier<'_>,
    ) -> PgResult<Box<dyn OffloadedRows>>;

    /// Whether the row executor may take over a subtree that failed with this error before its first row.
    fn allows_fallback(&self, error: &PgError) -> bool;
}

/// The rows of an offloaded subtree. Dropping this stops its execution.
pub trait OffloadedRows: Send {
    /// Writes the next row into the output slots of the subtree's top node. Returns false at the end.
    ///
    /// # Errors
    /// Returns any error from executing the statement, including cancellation.
    fn next(&mut self, frame: &mut [Datum]) -> PgResult<bool>;

    /// Reports the statistics of the subtree's nodes. Called once, after the last row.
    fn report_stats(&self, report: &mut dyn FnMut(NodeId, NodeStats));
}
