//! The final steps of a connection when its instance steps down or the connection is drained.

use super::Connection;
use crate::handover::{HandoverHandle, MovedConnection, Transport, switchover_error};
use redoubt_error::{PgError, code};
use std::time::Duration;
use tokio::io::AsyncWriteExt;

/// How long a connection that is closed by draining keeps reading input. Closing it with unread input would cause a TCP
/// reset, and routers would then drop its last responses.
const LINGER_TIME: Duration = Duration::from_secs(5);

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

    /// Hands the connection over to the next instance, or tells the client why that is not possible.
    pub(super) async fn hand_over(mut self) {
        if self.handover.must_drain() {
            return self.close_drained_connection().await;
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
        let (input, routers) = (incoming.bytes.into(), handover.routers());
        handover.submit_connection(detached.map(|(socket, tls)| {
            (socket, MovedConnection { session: moved, tls, manifest: None, routers, input })
        }));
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
