//! Handles a recovery's responses in batches. Checking whether the recovery can proceed involves all groups, which is
//! too costly to repeat for each response.

use super::*;

impl RecoveryCore {
    /// Handles a message from a segment.
    pub fn on_message(&mut self, message: &Message) {
        self.on_messages(core::slice::from_ref(message));
    }

    /// Handles messages that arrived together.
    pub fn on_messages(&mut self, messages: &[Message]) {
        messages.iter().for_each(|message| self.dispatch_message(message));
        let has_news = core::mem::take(&mut self.has_progressed);
        match self.state {
            _ if !has_news => {}
            RecoveryState::Sealing if self.have_all_segments_reported() || self.is_confirming() => {
                self.try_decide()
            }
            RecoveryState::Copying => self.continue_copying(),
            RecoveryState::Truncating => self.open_if_history_durable(),
            _ => {}
        }
    }
}
