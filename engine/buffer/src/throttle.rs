//! The points at which sessions wait for the volume's throttle, which keeps bulk writes from delaying commits (decision
//! 86).
//!
//! A session waits only where it holds no latch and no shared mutex: before it changes a row or an index entry, and
//! after a transaction. Code that writes a megabyte without reaching such a point waits in [`BufferPool::begin_mtr`].

use redoubt_client::{DeferThrottleGuard, needs_throttle_admission, throttle_between_transactions};
use redoubt_error::PgResult;

use crate::WaitEvent;
use crate::pool::BufferPool;

impl BufferPool {
    /// Waits if the session has written a lot of log and durability is lagging. When there is no need to wait, the call
    /// costs only a comparison.
    ///
    /// # Errors
    /// Fails if the statement is interrupted while waiting.
    #[inline]
    pub fn throttle(&self) -> PgResult<()> {
        if needs_throttle_admission() { self.wait_for_admission() } else { Ok(()) }
    }

    /// Waits for the write throttle now, and then exempts the thread from it until the returned guard is dropped. This
    /// avoids waiting under a mutex that the caller takes next.
    ///
    /// # Errors
    /// See [`BufferPool::throttle`].
    pub fn throttle_and_begin_exemption(&self) -> PgResult<DeferThrottleGuard> {
        self.throttle()?;
        Ok(DeferThrottleGuard::begin())
    }

    /// Whether [`BufferPool::throttle`] would wait. It lets callers skip optional writes.
    pub fn is_throttled(&self) -> bool {
        needs_throttle_admission() && self.volume().request_write_admission().is_some()
    }

    /// Waits for the throttle at the end of a transaction, when the session holds no row locks and must not fail. A
    /// long wait polls `should_stop` and ends if it returns true.
    #[inline]
    pub fn throttle_after_transaction(&self, should_stop: impl Fn() -> bool) {
        throttle_between_transactions(|| self.wait_for_admission_unless(&should_stop));
    }

    #[cold]
    pub(crate) fn wait_for_admission(&self) -> PgResult<()> {
        let Some(mut wait) = self.volume().request_write_admission() else { return Ok(()) };
        WaitEvent::WriteThrottle.report_while_blocking(|| {
            while !wait.wait_briefly_for_admission() {
                redoubt_interrupts::check()?;
            }
            Ok(())
        })
    }

    #[cold]
    fn wait_for_admission_unless(&self, should_stop: &dyn Fn() -> bool) {
        if let Some(mut wait) = self.volume().request_write_admission() {
            WaitEvent::WriteThrottle
                .report_while_blocking(|| while !wait.wait_briefly_for_admission() && !should_stop() {});
        }
    }
}
