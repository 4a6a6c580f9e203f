//! Buffers a shard's outgoing messages until the end of its current step of work, so that each destination gets one
//! delivery per step.

use redoubt_protocol::{Message, SenderId};

use crate::inbox::OutboundTransport;

/// Undelivered messages, grouped by destination. There are only a few destinations.
#[derive(Default)]
pub struct OutgoingMessages {
    by_destination: Vec<(SenderId, Vec<Message>)>,
}

impl OutgoingMessages {
    /// Adds a message.
    #[inline(always)]
    pub fn push(&mut self, to: SenderId, message: Message) {
        self.queue_for_destination(to).push(message);
    }

    #[inline]
    fn queue_for_destination(&mut self, to: SenderId) -> &mut Vec<Message> {
        let at = self
            .by_destination
            .iter()
            .position(|(origin, _)| *origin == to)
            .unwrap_or_else(|| self.add_destination(to));
        &mut self.by_destination[at].1
    }

    #[cold]
    fn add_destination(&mut self, to: SenderId) -> usize {
        self.by_destination.push((to, Vec::new()));
        self.by_destination.len() - 1
    }

    /// Removes and returns the messages for one destination.
    #[inline]
    pub fn take(&mut self, to: SenderId) -> Vec<Message> {
        let found = self.by_destination.iter_mut().find(|(origin, _)| *origin == to);
        found.map(|(_, messages)| std::mem::take(messages)).unwrap_or_default()
    }

    /// Delivers all buffered messages.
    pub fn deliver(&mut self, outbound: &dyn OutboundTransport) {
        for (origin, messages) in &mut self.by_destination {
            if !messages.is_empty() {
                outbound.deliver(*origin, messages);
                messages.clear();
            }
        }
    }
}
