//! The state that a backtrack records on the control page. A backtrack restores pages to earlier versions, in many
//! mini-transactions and while no engine is running.

use redoubt_error::{PgError, PgResult, code};
use redoubt_page::{Lsn, Page, apply_op};

use crate::fields::u64_at;
use crate::space::control::{
    BACKTRACK_START_OFFSET, NEW_BRANCH_REGISTER_OFFSET, OID_LIMIT_OFFSET, WRITTEN_PAGE_LIMIT_OFFSET,
    patch_u64,
};

/// If this control page shows that the volume is being rewound in place (a backtrack), returns the last LSN at which
/// the volume was consistent.
///
/// # Errors
/// Fails if the page is not a control page.
pub fn backtrack_start_lsn(control: &Page) -> PgResult<Option<Lsn>> {
    if control.special().len() < WRITTEN_PAGE_LIMIT_OFFSET + 8 {
        return Err(super::corrupt_page_error(control.page_id(), "it is not a control page"));
    }
    Ok(Some(Lsn::new(u64_at(control.special(), BACKTRACK_START_OFFSET))).filter(|lsn| *lsn > Lsn::ZERO))
}

/// Records the state of a backtrack (an in-place rewind of the volume) in an image of the control page.
///
/// `origin` is the LSN at which the backtrack started, or `None` if it is no longer in progress. Any page below
/// `touched_pages` is recorded as possibly written, even if its extent counts as unused again. This also sets
/// `ControlRegister::NewTimelineFlag`, so that the same record starts the new timeline.
///
/// # Panics
/// If the page is not a control page.
pub fn record_backtrack(control: &mut Page, origin: Option<Lsn>, touched_pages: u64) {
    for (at, value) in [
        (BACKTRACK_START_OFFSET, origin.map_or(0, Lsn::get)),
        (WRITTEN_PAGE_LIMIT_OFFSET, touched_pages),
        (NEW_BRANCH_REGISTER_OFFSET, 1),
    ] {
        apply_op(control, &patch_u64(at, &value.to_le_bytes())).expect("a control page has room for them");
    }
}

/// Raises the OID limit of the `rewound` control page to that of the `present` one, so that a backtrack never lets an OID
/// be assigned twice. Branches and queries of the past identify roles and tables by their OIDs.
///
/// # Panics
/// If either page is not a control page.
pub fn keep_assigned_oids(rewound: &mut Page, present: &Page) {
    let limit = u64_at(rewound.special(), OID_LIMIT_OFFSET).max(u64_at(present.special(), OID_LIMIT_OFFSET));
    apply_op(rewound, &patch_u64(OID_LIMIT_OFFSET, &limit.to_le_bytes())).expect("a control page has room");
}

/// Fails if an in-place rewind of the volume (a backtrack) was interrupted, leaving pages from two points in time.
pub(super) fn check_no_interrupted_backtrack(control: &Page) -> PgResult<()> {
    let Some(origin) = backtrack_start_lsn(control)? else { return Ok(()) };
    let message = format!(
        "a backtrack was interrupted; run it again, or undo it with redoubt backtrack --lsn {origin}"
    );
    Err(PgError::new(code::OBJECT_NOT_IN_PREREQUISITE_STATE, message))
}
