//! RANGE frames with an offset. The key type's `in_range_function` function decides which rows are within the offset.

use super::frame::PeerGroups;
use crate::evaluate::EvalContext;
use crate::repr::{ArrowRepr, ColumnReader};
use arrow::array::{Array, ArrayRef};
use redoubt_error::PgResult;
use redoubt_functions::{Datum, ScalarFn};
use redoubt_plan::program::CallSiteId;
use std::sync::Arc;

/// The offset in a RANGE window frame bound (`n PRECEDING` or `n FOLLOWING`), measured from the current row's ORDER BY
/// key.
pub(crate) struct RangeOffset {
    pub eval_context: Arc<EvalContext>,
    pub in_range_function: (ScalarFn, CallSiteId),
    pub offset: Datum,
    pub is_preceding: bool,
    /// The input column of the ORDER BY key.
    pub key_column: usize,
    pub repr: ArrowRepr,
    pub descending: bool,
}

impl RangeOffset {
    /// Returns, for each peer group, the first row of its frame or, for an end bound, the row after its last.
    pub(super) fn frame_bounds_per_peer_group(
        &self,
        keys: &ArrayRef,
        peers: &PeerGroups,
        is_start: bool,
    ) -> PgResult<Vec<u32>> {
        let (reader, (in_range, site)) = (ColumnReader::new(self.repr, keys), self.in_range_function);
        let (subtracts, is_less) = (self.is_preceding != self.descending, is_start == self.descending);
        let mut args =
            [Datum::Null, Datum::Null, self.offset.clone(), Datum::Bool(subtracts), Datum::Bool(is_less)];
        let (context, mut rows) = (self.eval_context.call_context(site), Vec::new());
        for starts in peers.group_starts_by_partition() {
            // NULLs form the first or last peer group, and are in range only of each other.
            let (groups, mut edge) = (starts.len() - 1, usize::from(keys.is_null(starts[0])));
            for group in starts.windows(2) {
                args[1] = reader.get(group[0])?;
                if args[1].is_null() {
                    rows.push(group[usize::from(!is_start)] as u32);
                    continue;
                }
                while edge < groups && keys.is_valid(starts[edge]) {
                    args[0] = reader.get(starts[edge])?;
                    if matches!(in_range(&context, &args)?, Datum::Bool(true)) == is_start {
                        break;
                    }
                    edge += 1;
                }
                rows.push(starts[edge] as u32);
            }
        }
        Ok(rows)
    }
}
