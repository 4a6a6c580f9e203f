//! Sends notifications to a listening client in batches. Notifications that the client has not accepted yet stay in the
//! server's queue.

use super::{Connection, MAX_RETAINED_BUFFER_BYTES};
use crate::handover::Transport;
use redoubt_error::PgResult;
use redoubt_session::QueuePosition;

impl<S: Transport> Connection<S> {
    /// Sends an idle client the pending notifications that precede queue position `end`.
    pub(super) async fn send_notifications(&mut self, end: QueuePosition) -> PgResult<()> {
        while self.session.deliver_notifications(end, &mut self.output)? {
            self.flush().await?;
        }
        Ok(())
    }

    /// Appends the notifications before `end` to a statement's response. If there are many, they are sent early, like
    /// the rows of a long result.
    #[cold]
    pub(super) fn append_notifications(&mut self, end: QueuePosition) -> PgResult<()> {
        while self.session.deliver_notifications(end, &mut self.output)? {
            if self.output.pending_bytes() >= MAX_RETAINED_BUFFER_BYTES {
                self.output.flush_blocking()?;
            }
        }
        Ok(())
    }
}
