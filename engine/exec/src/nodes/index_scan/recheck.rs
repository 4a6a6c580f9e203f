//! Testing an index's conditions on the rows that it has found.

use crate::exec::Exec;
use redoubt_error::{PgError, PgResult};
use redoubt_functions::Datum;
use redoubt_plan::node::Filter;
use redoubt_plan::scan::{ExactSearch, ScanColumns};
use redoubt_plan::{NodeId, Slot};

/// What the current search does about it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::nodes) enum Recheck {
    Needed,
    Spared,
    /// It would be spared but for `redoubt.verify_plans`.
    Verified,
}

impl Recheck {
    pub(in crate::nodes) fn of(exact: &Option<ExactSearch>, are_ranges_exact: bool) -> Self {
        match exact.as_ref().filter(|_| are_ranges_exact) {
            None => Recheck::Needed,
            Some(exact) if exact.is_verified => Recheck::Verified,
            Some(_) => Recheck::Spared,
        }
    }

    /// The columns to read of each row.
    #[inline]
    pub(in crate::nodes) fn columns<'p>(
        self,
        scan: &'p ScanColumns,
        exact: &'p Option<ExactSearch>,
    ) -> &'p [(i16, Slot)] {
        match (self, exact) {
            (Recheck::Spared, Some(exact)) => &exact.columns,
            _ => scan.before_filter(),
        }
    }

    /// Whether the row in the slots meets the conditions.
    #[inline]
    pub(in crate::nodes) fn passes<'a>(
        self,
        x: &mut Exec<'a>,
        id: NodeId,
        conditions: &'a Filter,
        (scan, exact): (&ScanColumns, &Option<ExactSearch>),
    ) -> PgResult<bool> {
        if self == Recheck::Spared {
            return Ok(true);
        }
        let holds = x.run(&conditions.program)?;
        if self == Recheck::Verified {
            verify(x, holds, scan, Recheck::Spared.columns(scan, exact))?;
        }
        x.note(id, |stats| stats.recheck_filtered += u64::from(!holds));
        Ok(holds)
    }
}

/// Also takes away the columns that would not have been read, so that whoever needs them gives a wrong answer.
#[cold]
fn verify(x: &mut Exec<'_>, holds: bool, scan: &ScanColumns, kept: &[(i16, Slot)]) -> PgResult<()> {
    if !holds {
        return Err(PgError::internal("an exact index search has found a row that fails its conditions"));
    }
    for (_, slot) in scan.columns.iter().filter(|column| kept.binary_search(column).is_err()) {
        x.set(*slot, Datum::Null);
    }
    Ok(())
}
