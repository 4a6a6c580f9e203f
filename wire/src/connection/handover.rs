//! The final steps of a connection when its instance steps down, the connection is drained, or the session
//! returns to a reader.

use super::Connection;
use crate::handover::{HandoverHandle, MovedConnection, OfferTurn, Transport, switchover_error};
use redoubt_error::{PgError, code};
use redoubt_session::MovedSession;
use std::os::fd::OwnedFd;
use std::time::Duration;
use tokio::io::AsyncWriteExt;

/// How long a connection that is closed by draining keeps reading input. Closing it with unread input would cause a TCP
/// reset, and routers would then drop its last responses.
const LINGER_TIME: Duration = Duration::from_secs(5);
/// How long an offer to a reader waits for the session's asynchronous commits to become durable.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

impl<S: Transport> Connection<S> {
    /// Closes a drained connection, telling the client that nothing after its last transaction was executed.
    async fn close_drained_connection(mut self) {
        let error = PgError::new(code::ADMIN_SHUTDOWN, "terminating connection because a server is stopping")
            .detail("The session was between transactions.");
        self.send_fatal_error(&error).await;
        self.session.log_disconnection();
        drop(self.session);
        drop(self.handover);
        let (mut outgoing, mut incoming) = self.output.into_sink_and_input();
        let closed = async {
            outgoing.write_half.shutdown().await?;
            tokio::io::copy(&mut incoming.read_half, &mut tokio::io::sink()).await
        };
        let _closed_here = tokio::time::timeout(LINGER_TIME, closed).await;
    }

    /// Whether the session is between transactions, and no message or response is under way.
    pub(super) fn is_idle(&mut self) -> bool {
        self.session.is_between_transactions()
            && !self.is_skipping_to_sync
            && !self.is_mid_pipeline
            && !self.output.has_pending()
            && self.output.input().bytes.is_empty()
    }

    /// Offers an idle session to the reader that was chosen for it. Returns whether the connection must now be handed
    /// over. Otherwise it continues here.
    pub(super) async fn offer_to_reader(&mut self, turn: OfferTurn) -> bool {
        let accepted = self.make_offer(turn).await.filter(|_| !self.session.handle().is_terminated());
        let is_accepted = accepted.is_some();
        self.handover.finish_offer(accepted);
        // The offer may have consumed the signal of an interrupt.
        self.output.input().wakeup.raise();
        is_accepted
    }

    async fn make_offer(&mut self, turn: OfferTurn) -> Option<(u64, Box<MovedSession>)> {
        self.handover_support.ok()?;
        let (reader, courier) = self.handover.chosen_reader()?;
        let moved = Box::new(self.session.export_for_reader()?);
        let json = serde_json::to_vec(&moved).ok()?;
        // The session has seen nothing later than this.
        let lsn = self.session.required_lsn_for_move().max(self.instance.durable_lsn());
        let instance = self.instance.clone();
        let name = self.session.display_name();
        let is_first = self.handover.is_first_offer();
        let mut answer = std::pin::pin!(async move {
            tokio::time::timeout(FLUSH_TIMEOUT, instance.flush_log(lsn)).await.ok()?.ok()?;
            let ask = move || {
                let _turn = turn;
                courier.offer(reader, lsn, &json)
            };
            let answer = tokio::task::spawn_blocking(ask).await.ok()?;
            if let Some(reason) = answer.as_ref().err().filter(|_| is_first) {
                tracing::info!(session = name, %reason, "a session stays on the writer");
            }
            answer.ok()
        });
        let wakeup = self.output.input().wakeup.clone();
        // A switchover does not wait for the reader's answer.
        while !self.must_stop_for_handover() {
            tokio::select! {
                answer = &mut answer => return answer.map(|()| (reader, moved)),
                () = wakeup.wait() => {}
            }
        }
        None
    }

    /// Hands the connection over to the next instance, or tells the client why that is not possible.
    pub(super) async fn hand_over(mut self) {
        if self.handover.must_drain() {
            return self.close_drained_connection().await;
        }
        if let Some((reader, moved, courier)) = self.handover.take_accepted_offer() {
            let is_ready = self.flush().await.is_ok();
            let (_handover, detached) = self.detach(*moved, is_ready);
            if let Some((socket, connection)) = detached
                && let Err(error) = courier.send(reader, socket, &connection.encode())
            {
                tracing::warn!(%error, "a session was lost on its way to a reader");
            }
            return;
        }
        let mut moved = match self.handover_support.and_then(|()| self.session.export_for_move()) {
            Ok(moved) => moved,
            Err(reason) => return drop(self.end_unmovable_session(reason).await),
        };
        self.handover.record_failure_reason(&self.session, "connection lost or stalled");
        let position = self.session.required_lsn_for_move();
        let stopped = self.handover.stop_and_wait(&self.instance, &moved, position).await;
        if let Err(reason) = stopped {
            return self.end_unmovable_session(reason).await.submit_connection(None);
        }
        let notified = match self.session.pending_notifications_end() {
            Some(end) => self.send_notifications(end).await,
            None => Ok(()),
        };
        let is_ready =
            notified.is_ok() && self.flush().await.is_ok() && self.session.export_locks(&mut moved);
        let (handover, detached) = self.detach(moved, is_ready);
        handover.submit_connection(detached);
    }

    /// Ends the session on this instance. If it `is_ready`, also returns what another instance needs to resume it.
    fn detach(
        self,
        moved: MovedSession,
        is_ready: bool,
    ) -> (HandoverHandle, Option<(OwnedFd, MovedConnection)>) {
        // Every field is listed, so that adding one forces a decision on how it moves. See
        // `engine/session/src/session_move.rs`.
        let Connection {
            output,
            session,
            handover,
            instance: _,
            // This was checked above.
            handover_support: _,
            // A connection that is skipping to a Sync does not stop for a handover.
            is_skipping_to_sync: _,
            // This only delays responses, and all of them have been written.
            is_mid_pipeline: _,
        } = self;
        session.log_disconnection();
        drop(session);
        // The stream is consumed here, so this process cannot encrypt another record.
        let (outgoing, incoming) = output.into_sink_and_input();
        let detached =
            if is_ready { incoming.read_half.unsplit(outgoing.write_half).detach().ok() } else { None };
        let detached = detached.map(|(socket, tls)| {
            let connection = MovedConnection {
                session: moved,
                tls,
                manifest: None,
                routers: handover.routers(),
                read_address: handover.read_address(),
                input: incoming.bytes.into(),
            };
            (socket, connection)
        });
        (handover, detached)
    }

    /// Tells the client why its session cannot be handed over to the next instance, and ends the session.
    async fn end_unmovable_session(mut self, reason: &'static str) -> HandoverHandle {
        self.handover.record_failure_reason(&self.session, reason);
        self.send_fatal_error(&switchover_error(reason)).await;
        self.session.log_disconnection();
        drop(self.session);
        self.handover
    }

    /// Prepares a connection that was handed over to this instance, and wakes it. Notifications may have been queued
    /// for it before it could be woken.
    pub(crate) fn resume_after_handover(&mut self) {
        self.install_notice_callback();
        self.output.input().wakeup.raise();
    }
}
