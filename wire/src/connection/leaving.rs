//! A connection's last steps on an instance that steps down, or when it is drained.

use super::Connection;
use crate::handover::{Luggage, Transport, switchover_error};
use redoubt_error::{PgError, code};
use std::time::Duration;
use tokio::io::AsyncWriteExt;

/// How long a drained connection still takes bytes. Refusing them would reset it, and routers would drop its last answers.
const LINGER: Duration = Duration::from_secs(5);

impl<S: Transport> Connection<S> {
    /// Tells the client that nothing after its last transaction was carried out.
    async fn end_drained(mut self) {
        let error = PgError::new(code::ADMIN_SHUTDOWN, "terminating connection because a server is stopping")
            .detail("The session was between transactions.");
        self.farewell(&error).await;
        self.session.log_disconnection();
        drop(self.session);
        drop(self.ticket);
        let (mut outgoing, mut incoming) = self.output.into_parts();
        let closed = async {
            outgoing.half.shutdown().await?;
            tokio::io::copy(&mut incoming.half, &mut tokio::io::sink()).await
        };
        let _closed_here = tokio::time::timeout(LINGER, closed).await;
    }

    /// Leaves for the next instance, or tells the client that it cannot.
    pub(super) async fn leave(mut self) {
        if self.ticket.is_drained() {
            return self.end_drained().await;
        }
        let mut session = match self.movable.and_then(|()| self.session.describe_for_move()) {
            Ok(session) => session,
            Err(reason) => {
                self.ticket.note_reason(&self.session, reason);
                self.farewell(&switchover_error(reason)).await;
                self.session.log_disconnection();
                return drop(self.session);
            }
        };
        self.ticket.note_reason(&self.session, "connection lost or stalled");
        self.ticket.stop().await;
        let notified = match self.session.pending_notifications() {
            Some(end) => self.send_notifications(end).await,
            None => Ok(()),
        };
        let is_ready =
            notified.is_ok() && self.flush().await.is_ok() && self.session.pack_locks(&mut session);
        self.session.log_disconnection();
        drop(self.session);
        // The stream is used up here, so this process cannot encrypt another record.
        let (outgoing, incoming) = self.output.into_parts();
        let detached = if is_ready { incoming.half.unsplit(outgoing.half).detach().ok() } else { None };
        let (input, routers) = (incoming.bytes.into(), self.ticket.routers());
        self.ticket.leave(
            detached.map(|(socket, tls)| (socket, Luggage { session, tls, manifest: None, routers, input })),
        );
    }
}
