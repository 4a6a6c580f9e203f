//! Whether an opening can go on is a question about all groups, so it is asked once for a batch of answers.

use super::*;

impl OpeningCore {
    /// Handles a message from a segment.
    pub fn on_message(&mut self, message: &Message) {
        self.on_messages(core::slice::from_ref(message));
    }

    /// Handles messages that have come together.
    pub fn on_messages(&mut self, messages: &[Message]) {
        messages.iter().for_each(|message| self.take_message(message));
        let has_news = core::mem::take(&mut self.has_news);
        match self.state {
            _ if !has_news => {}
            OpeningState::Sealing if self.everyone_reported() => self.try_decide(),
            OpeningState::Copying => self.go_on_copying(),
            OpeningState::Voiding => self.open_if_voided(),
            _ => {}
        }
    }
}
