//! The wait for client input, and what a connection does meanwhile.

use super::{Connection, NextAction};
use crate::handover::{OfferTurn, Transport};
use crate::incoming::ClientInput;
use crate::startup::connection_lost;
use redoubt_error::PgResult;
use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;
use tokio::io::AsyncReadExt;

/// The event that ends a wait for client input.
enum InputWaitOutcome {
    Read(std::io::Result<usize>),
    Interrupt,
    Timeout,
    Offer(OfferTurn),
}

impl<S: Transport> Connection<S> {
    /// Waits for bytes, an interrupt, or an idle timeout. With `may_move`, the wait also ends if a reader accepts the
    /// session.
    pub(super) async fn read(&mut self, may_move: bool) -> PgResult<NextAction> {
        let idle = self.session.idle_timeout_ms().map(Duration::from_millis);
        let mut timeout = idle.map(|idle| Box::pin(tokio::time::sleep(idle)));
        // Interrupts have priority over input only on the first poll, so that neither can starve the other.
        let mut is_first = true;
        loop {
            let is_offer_due = may_move && self.handover.is_offer_due() && self.is_idle();
            let mut turn = is_offer_due.then(|| self.handover.queue_for_offer());
            let ClientInput { read_half, bytes, wakeup, .. } = self.output.input();
            let event = poll_fn(|context| {
                if std::mem::take(&mut is_first) && wakeup.take() {
                    Poll::Ready(InputWaitOutcome::Interrupt)
                } else if let Some(Poll::Ready(turn)) = turn.as_mut().map(|turn| turn.as_mut().poll(context))
                {
                    Poll::Ready(InputWaitOutcome::Offer(turn))
                } else if let Poll::Ready(read) = pin!(read_half.read_buf(bytes)).poll(context) {
                    Poll::Ready(InputWaitOutcome::Read(read))
                } else if timeout.as_mut().is_some_and(|timeout| timeout.as_mut().poll(context).is_ready()) {
                    Poll::Ready(InputWaitOutcome::Timeout)
                } else {
                    wakeup.poll(context).map(|()| InputWaitOutcome::Interrupt)
                }
            })
            .await;
            drop(turn);
            match event {
                InputWaitOutcome::Read(Ok(0)) => {
                    return Err(connection_lost(std::io::ErrorKind::UnexpectedEof.into()));
                }
                InputWaitOutcome::Read(read) => {
                    return read.map(|_| NextAction::Continue).map_err(connection_lost);
                }
                InputWaitOutcome::Timeout => return Err(self.session.idle_timeout_error()),
                InputWaitOutcome::Interrupt if self.must_stop_for_handover() => {
                    return Ok(NextAction::Continue);
                }
                InputWaitOutcome::Interrupt => self.session.handle_idle_interrupts()?,
                InputWaitOutcome::Offer(turn) => {
                    if Box::pin(self.offer_to_reader(turn)).await {
                        return Ok(NextAction::HandOver);
                    }
                }
            }
            self.session.evict_caches_if_requested();
            // If part of a message has arrived, the client is not idle, so notifications wait.
            if self.output.input().bytes.is_empty()
                && let Some(end) = self.session.pending_notifications_end()
            {
                Box::pin(self.send_notifications(end)).await?;
            }
        }
    }
}
