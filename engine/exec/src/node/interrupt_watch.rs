//! The check for interrupts that is made before every row of every node (decision 85).

use crate::context::ExecContext;
use redoubt_error::PgResult;
use redoubt_txn::Interrupts;

/// The memory limit is checked after so many rows. Code that keeps rows or makes large values also checks it by their size.
const ROWS_PER_CHECK: u32 = 64;

/// Tells in a few instructions whether a node has to make the full check.
pub(super) struct InterruptWatch {
    /// [`Interrupts::raised_so_far`] at the last check. It is compared for every row, because a single row can take long.
    raised: u32,
    rows_left: u32,
}

impl InterruptWatch {
    pub(super) const NEW: InterruptWatch = InterruptWatch { raised: 0, rows_left: ROWS_PER_CHECK };

    /// Counts a row. If the answer is true, the caller must call [`InterruptWatch::check`].
    #[inline(always)]
    pub(super) fn is_due(&mut self) -> bool {
        self.rows_left = self.rows_left.wrapping_sub(1);
        self.rows_left == 0 || self.raised != Interrupts::raised_so_far()
    }

    /// Fails if the session was asked to stop, or if the statement holds too much memory.
    #[cold]
    pub(super) fn check(&mut self, ctx: &ExecContext<'_>) -> PgResult<()> {
        let raised = Interrupts::raised_so_far();
        self.rows_left = ROWS_PER_CHECK;
        ctx.check_for_interrupts()?;
        // Not after an error, since a second interrupt may be pending.
        self.raised = raised;
        Ok(())
    }
}
