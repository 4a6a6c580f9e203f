//! Answers gathered until the end of a step: one delivery per origin and step.

use redoubt_protocol::{Message, Origin};

use crate::inbox::Outbound;

/// Messages not delivered yet, by origin. There are few origins.
#[derive(Default)]
pub struct Outgoing {
    by_origin: Vec<(Origin, Vec<Message>)>,
}

impl Outgoing {
    /// Adds a message.
    #[inline(always)]
    pub fn push(&mut self, to: Origin, message: Message) {
        self.messages_to(to).push(message);
    }

    #[inline]
    fn messages_to(&mut self, to: Origin) -> &mut Vec<Message> {
        let at = self
            .by_origin
            .iter()
            .position(|(origin, _)| *origin == to)
            .unwrap_or_else(|| self.add_origin(to));
        &mut self.by_origin[at].1
    }

    #[cold]
    fn add_origin(&mut self, to: Origin) -> usize {
        self.by_origin.push((to, Vec::new()));
        self.by_origin.len() - 1
    }

    /// Takes what is for one origin.
    #[inline]
    pub fn take(&mut self, to: Origin) -> Vec<Message> {
        let found = self.by_origin.iter_mut().find(|(origin, _)| *origin == to);
        found.map(|(_, messages)| std::mem::take(messages)).unwrap_or_default()
    }

    /// Delivers everything.
    pub fn deliver(&mut self, outbound: &dyn Outbound) {
        for (origin, messages) in &mut self.by_origin {
            if !messages.is_empty() {
                outbound.deliver(*origin, messages);
                messages.clear();
            }
        }
    }
}
