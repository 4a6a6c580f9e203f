//! Rechecks an index's conditions on the rows that it returns.

use crate::exec::Exec;
use redoubt_error::{PgError, PgResult};
use redoubt_functions::Datum;
use redoubt_plan::node::Filter;
use redoubt_plan::scan::{ScanColumns, SearchWithoutRecheck};
use redoubt_plan::{NodeId, Slot};

/// Whether the current search rechecks the index conditions.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::nodes) enum RecheckMode {
    Needed,
    Skipped,
    /// The recheck could be skipped, but `redoubt.verify_plans` runs it anyway.
    Verified,
}

impl RecheckMode {
    pub(in crate::nodes) fn for_search(exact: &Option<SearchWithoutRecheck>, are_ranges_exact: bool) -> Self {
        match exact.as_ref().filter(|_| are_ranges_exact) {
            None => RecheckMode::Needed,
            Some(exact) if exact.verifies_with_recheck => RecheckMode::Verified,
            Some(_) => RecheckMode::Skipped,
        }
    }

    /// Returns the columns to decode from each row.
    #[inline]
    pub(in crate::nodes) fn columns<'p>(
        self,
        scan: &'p ScanColumns,
        exact: &'p Option<SearchWithoutRecheck>,
    ) -> &'p [(i16, Slot)] {
        match (self, exact) {
            (RecheckMode::Skipped, Some(exact)) => &exact.columns,
            _ => scan.columns_before_filter(),
        }
    }

    /// Whether the row in the slots satisfies the index conditions.
    #[inline]
    pub(in crate::nodes) fn passes<'a>(
        self,
        x: &mut Exec<'a>,
        id: NodeId,
        conditions: &'a Filter,
        (scan, exact): (&ScanColumns, &Option<SearchWithoutRecheck>),
    ) -> PgResult<bool> {
        if self == RecheckMode::Skipped {
            return Ok(true);
        }
        let holds = x.run(&conditions.program)?;
        if self == RecheckMode::Verified {
            verify_skipped_recheck(x, holds, scan, RecheckMode::Skipped.columns(scan, exact))?;
        }
        x.update_stats(id, |stats| stats.removed_by_recheck += u64::from(!holds));
        Ok(holds)
    }
}

/// Fails if an index search that needs no recheck returned a row that fails the index conditions. Also sets to NULL the
/// columns that would not have been decoded without this verification, so that any use of them gives a visibly wrong
/// result.
#[cold]
fn verify_skipped_recheck(
    x: &mut Exec<'_>,
    passes_conditions: bool,
    scan: &ScanColumns,
    decoded_columns: &[(i16, Slot)],
) -> PgResult<()> {
    if !passes_conditions {
        return Err(PgError::internal("an exact index search has found a row that fails its conditions"));
    }
    for (_, slot) in scan.columns.iter().filter(|column| decoded_columns.binary_search(column).is_err()) {
        x.set(*slot, Datum::Null);
    }
    Ok(())
}
