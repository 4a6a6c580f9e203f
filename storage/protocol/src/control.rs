//! The state that a segment must never lose: its identity and the epochs that it has promised.

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::ops::Range;
use redoubt_page::{Lsn, MembershipEpoch, VolumeEpoch};

use crate::codec::{DecodeError, Decoder, Encoder};
use crate::geometry::{Membership, VolumeGeometry};
use crate::history::TruncationHistory;
use crate::ids::VolumeId;
use crate::message::{Address, CreateSegment, Epochs};

/// The version of the stored format.
const CONTROL_VERSION: u8 = 1;

/// A segment's durable control state: its identity, and the epochs below which it has promised to reject requests. It
/// is small, and is replaced atomically and durably before the segment acts on it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ControlState {
    /// The volume that the segment belongs to.
    pub volume: VolumeId,
    /// The segment's address.
    pub address: Address,
    /// How the volume's pages are divided into groups.
    pub geometry: VolumeGeometry,
    /// The newest volume epoch that the segment has accepted. It has promised to reject requests from older epochs.
    pub volume_epoch: VolumeEpoch,
    /// The LSN ranges that recoveries have truncated.
    pub history: Arc<TruncationHistory>,
    /// The volume epoch of the writer that stored the truncation history on this segment.
    ///
    /// Two histories are compared first by this epoch, and only then by the epochs in the histories themselves. This
    /// lets a recovery replace a newer history with an older one. That is needed if the newer history was left by a
    /// recovery that never completed.
    pub history_writer_epoch: VolumeEpoch,
    /// The protection group's membership.
    pub membership: Arc<Membership>,
    /// Whether the segment has ever caught up with the records that were durable when it was added to its group.
    pub has_caught_up_once: bool,
}

impl ControlState {
    /// The initial state of the segment that `message` creates.
    ///
    /// # Errors
    /// Fails if the message has a geometry without pages, a history newer than its epoch, or a membership that does not
    /// include the segment.
    pub fn for_new_segment(message: &CreateSegment) -> Result<ControlState, DecodeError> {
        let pages = message.segment_pages;
        let geometry = VolumeGeometry::new(pages)
            .ok_or(DecodeError::OutOfRange { field: "segment pages", value: pages })?;
        let state = ControlState {
            volume: message.volume,
            address: message.to,
            geometry,
            volume_epoch: message.volume_epoch,
            history: Arc::clone(&message.history),
            history_writer_epoch: message.volume_epoch,
            membership: Arc::clone(&message.membership),
            has_caught_up_once: false,
        };
        state.check_epochs()?;
        let value = state.address.segment.get();
        let join_point = state.join_lsn().ok_or(DecodeError::OutOfRange { field: "segment", value })?;
        Ok(ControlState { has_caught_up_once: join_point == Lsn::ZERO, ..state })
    }

    /// Checks that the epochs are consistent with each other.
    fn check_epochs(&self) -> Result<(), DecodeError> {
        let (history, writer) = (self.history.epoch(), self.history_writer_epoch);
        if history > writer || writer > self.volume_epoch {
            let value = history.get();
            return Err(DecodeError::OutOfRange { field: "history epoch", value });
        }
        Ok(())
    }

    /// The SCL that the segment must reach before it counts in quorums, or `None` once it has left the membership.
    pub fn join_lsn(&self) -> Option<Lsn> {
        self.membership.member(self.address.segment).map(|m| m.join_lsn)
    }

    /// Whether the truncation history `history` supersedes the stored one. It does if a later writer wrote it, or the
    /// same writer did with a later history epoch (README, rule 6).
    pub fn is_superseded_by(&self, history: &TruncationHistory, writer: VolumeEpoch) -> bool {
        (writer, history.epoch()) > (self.history_writer_epoch, self.history.epoch())
    }

    /// The volume and membership epochs.
    pub fn epochs(&self) -> Epochs {
        Epochs { volume: self.volume_epoch, membership: self.membership_epoch() }
    }

    /// The membership's epoch.
    pub fn membership_epoch(&self) -> MembershipEpoch {
        self.membership.epoch()
    }

    /// The range of page numbers that the segment stores.
    pub fn page_range(&self) -> Range<u64> {
        self.geometry.page_range_of_group(self.address.pg)
    }

    /// Appends the encoded control state to `out`. The code that stores it adds a checksum.
    pub fn encode(&self, out: &mut Vec<u8>) {
        let mut w = Encoder::new(out);
        w.u8(CONTROL_VERSION);
        w.bytes(&self.volume.get());
        w.address(self.address);
        w.u64(self.geometry.segment_pages());
        w.u64(self.volume_epoch.get());
        w.u64(self.history_writer_epoch.get());
        w.bool(self.has_caught_up_once);
        w.history(&self.history);
        w.membership(&self.membership);
    }

    /// Decodes a stored state.
    ///
    /// # Errors
    /// Fails if the bytes are not a valid state.
    pub fn decode(bytes: &[u8]) -> Result<ControlState, DecodeError> {
        let mut r = Decoder::new(bytes);
        let version = r.u8()?;
        if version != CONTROL_VERSION {
            return Err(DecodeError::Version(version));
        }
        let volume = r.volume_id()?;
        let address = r.address()?;
        let pages = r.u64()?;
        let geometry = VolumeGeometry::new(pages)
            .ok_or(DecodeError::OutOfRange { field: "segment pages", value: pages })?;
        let volume_epoch = r.volume_epoch()?;
        let history_writer_epoch = r.volume_epoch()?;
        let has_joined = r.bool("joined")?;
        let history = r.history()?;
        let membership = Arc::new(r.membership()?);
        r.finish()?;
        let state = ControlState {
            volume,
            address,
            geometry,
            volume_epoch,
            history,
            history_writer_epoch,
            membership,
            has_caught_up_once: has_joined,
        };
        state.check_epochs()?;
        Ok(state)
    }
}
