//! The notices that nodes send unasked about their space. A node repeats each for as long as it applies.

use redoubt_protocol::{
    DISK_FULL_NOTICE_ID, DISK_LOW_NOTICE_ID, HeldLogMark, LogCredit, Message, reported_log_usage,
};

use crate::core::VolumeCore;

/// A notice about the space of the sender's shard.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum SpaceNotice {
    DiskFull,
    DiskLow,
    /// How full the log is, in thousandths.
    LogUsage(u16),
    HeldLog(HeldLogMark),
    Credit(LogCredit),
}

impl SpaceNotice {
    /// Returns the notice that a message carries, if it is one.
    pub(crate) fn from_message(message: &Message) -> Option<Self> {
        let Message::Rejected(refused) = message else { return None };
        match refused.request {
            DISK_FULL_NOTICE_ID => Some(Self::DiskFull),
            DISK_LOW_NOTICE_ID => Some(Self::DiskLow),
            _ => reported_log_usage(message)
                .map(Self::LogUsage)
                .or_else(|| HeldLogMark::from_message(message).map(Self::HeldLog))
                .or_else(|| LogCredit::from_message(message).map(Self::Credit)),
        }
    }
}

/// Whether a node sent this message unasked. Notices are for the writer, although some have the request bit of a
/// reader's page reads.
pub(crate) fn is_notice(message: &Message) -> bool {
    SpaceNotice::from_message(message).is_some() || redoubt_protocol::is_missing_data_notice(message)
}

impl VolumeCore {
    /// Handles a message if it is a [`SpaceNotice`], and returns whether it was.
    pub(crate) fn handle_space_notice(&self, message: &Message) -> bool {
        match SpaceNotice::from_message(message) {
            None => return false,
            Some(SpaceNotice::DiskFull) => self.on_disk_full(message.address()),
            Some(SpaceNotice::DiskLow) => self.on_disk_low(message.address()),
            Some(SpaceNotice::LogUsage(permille)) => self.record_log_usage(message.address(), permille),
            Some(SpaceNotice::Credit(credit)) => {
                let mut writing = self.write_state.lock();
                writing.writer.on_credit(credit);
                let max_unacked_bytes = writing.writer.max_unacked_bytes();
                writing.throttle.state_machine.set_max_unacked_bytes(max_unacked_bytes);
            }
            Some(SpaceNotice::HeldLog(mark)) => {
                let mut writing = self.write_state.lock();
                let vdl = writing.writer.vdl();
                writing.log_tail.held_log.on_mark(mark, vdl);
            }
        }
        true
    }
}
