//! A connection's last steps on an instance that steps down.

use super::Connection;
use crate::handover::{Luggage, Transport, switchover_error};

impl<S: Transport> Connection<S> {
    /// Leaves for the next instance, or tells the client that it cannot.
    pub(super) async fn leave(mut self) {
        let mut session = match self.session.describe_for_move() {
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
        self.session.deliver_notifications(&mut self.output);
        let is_ready = self.flush().await.is_ok() && self.session.pack_locks(&mut session);
        self.session.log_disconnection();
        drop(self.session);
        // The stream is used up here, so this process cannot encrypt another record.
        let (outgoing, incoming) = self.output.into_parts();
        let detached = incoming.half.unsplit(outgoing.half).detach().ok().filter(|_| is_ready);
        let input = incoming.bytes.into();
        self.ticket
            .leave(detached.map(|(socket, tls)| (socket, Luggage { session, tls, manifest: None, input })));
    }
}
