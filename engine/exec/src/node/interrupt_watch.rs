//! The interrupt check made before every row of every node (`engine/exec/README.md`).

use crate::context::ExecContext;
use redoubt_error::PgResult;
use redoubt_txn::Interrupts;

/// The number of rows after which a node checks the memory limit. Code that stores rows or builds large values makes
/// additional checks, depending on their size.
const ROWS_PER_MEMORY_CHECK: u32 = 64;

/// A fast test, of a few instructions, for whether a node must make the full interrupt check.
pub(super) struct InterruptCheckPacer {
    /// The value of [`Interrupts::global_raise_count`] at the last check. It is compared with the current value before
    /// every row, because a single row can take a long time.
    last_seen_interrupt_count: u32,
    rows_until_check: u32,
}

impl InterruptCheckPacer {
    pub(super) const INITIAL: InterruptCheckPacer =
        InterruptCheckPacer { last_seen_interrupt_count: 0, rows_until_check: ROWS_PER_MEMORY_CHECK };

    /// Counts a row, and returns whether a full check is due. If so, the caller must call
    /// [`InterruptCheckPacer::check`].
    #[inline(always)]
    pub(super) fn is_check_due(&mut self) -> bool {
        self.rows_until_check = self.rows_until_check.wrapping_sub(1);
        self.rows_until_check == 0 || self.last_seen_interrupt_count != Interrupts::global_raise_count()
    }

    /// Fails if the session has a pending interrupt, or if the statement uses too much memory.
    #[cold]
    pub(super) fn check(&mut self, ctx: &ExecContext<'_>) -> PgResult<()> {
        let raised = Interrupts::global_raise_count();
        self.rows_until_check = ROWS_PER_MEMORY_CHECK;
        ctx.check_for_interrupts()?;
        // This is not updated after an error, since a second interrupt may be pending.
        self.last_seen_interrupt_count = raised;
        Ok(())
    }
}
