//! Decides which start positions a replication slot accepts (`docs/decisions/0066-branches.md`). A client supplies only
//! an LSN, and after a restore or a backtrack the same LSN may refer to commits that this volume does not have.

use redoubt_buffer::Lsn;
use redoubt_error::{PgError, PgResult, code};
use serde::{Deserialize, Serialize};

use super::{AcquiredSlot, StateRecord};
use crate::TxnManager;

/// The information that a replication slot needs to reject clients that have followed another branch of the volume, as
/// after a restore or backtrack. The field names are part of the on-disk format.
#[derive(Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct BranchHistory {
    /// The LSN at which this volume's history diverged from another branch, as after a restore. Cleared once a
    /// replication client's start position has been accepted.
    branch_lsn: Option<u64>,
    /// If this volume is a copy, the LSN at which its source volume had stopped. Cleared once a client's start position
    /// has been accepted.
    stop_lsn: Option<u64>,
    /// Whether an operator has allowed clients to read from the replication slot without giving a start position, even
    /// though the volume's history has branched (as after a restore).
    is_accepted: bool,
    /// The last start LSN that a client requested and was refused because the LSN belongs to another branch of the
    /// volume (as after a restore). That LSN stays rejected even after this volume's own LSNs have passed it.
    foreign_lsn: Option<u64>,
}

impl TxnManager {
    /// Records in all replication slots that, from the current LSN on, their clients may have followed another branch
    /// of the volume (as after a restore). No session may be running.
    ///
    /// # Errors
    /// Returns any error from the volume.
    pub fn mark_slots_branched(&self) -> PgResult<()> {
        let end = self.space().pool().vdl();
        self.update_slot_histories(|history| {
            history.branch_lsn.get_or_insert(end.get());
            history.is_accepted = false;
        })
    }

    /// Records in all replication slots that this volume is a copy of one that stopped at `lsn`. A replication client
    /// can have received later commits only if that source volume was restarted.
    ///
    /// # Errors
    /// Returns any error from the volume.
    pub fn mark_slots_source_stopped(&self, lsn: Lsn) -> PgResult<()> {
        self.update_slot_histories(|history| history.stop_lsn = history.stop_lsn.or(Some(lsn.get())))
    }

    fn update_slot_histories(&self, mark: impl Fn(&mut BranchHistory)) -> PgResult<()> {
        let (space, mut written) = (self.space(), Lsn::ZERO);
        for slot in self.inner.change_log.state.lock().slots.values_mut() {
            mark(&mut slot.history);
            if let Some(block) = slot.block {
                written = StateRecord::Slot(slot.clone()).write(space, block)?;
            }
        }
        space.pool().wait_durable(written)
    }
}

impl AcquiredSlot {
    /// Checks that a client may read from this replication slot, given that it has received all commits before `start`
    /// (zero means the slot's own position). If it may, clears the slot's mark that the volume's history has branched,
    /// as after a restore.
    ///
    /// # Errors
    /// `55000` if the client may have commits from another branch, or an error from the volume.
    pub fn validate_start_position(&self, start: Lsn) -> PgResult<()> {
        let history = self.lock_slot().history;
        if start == Lsn::ZERO && history.branch_lsn.is_some() && !history.is_accepted {
            return Err(self
                .other_branch_error("Its client did not specify a start position, and may have changes that this cluster does not have.".into())
                .hint("Recreate the slot and its client's copy of the data. To continue anyway, call pg_replication_slot_advance() with the slot's confirmed_flush_lsn."));
        }
        if !self.is_position_in_history(start, history)? {
            self.set_branch_history(BranchHistory { foreign_lsn: Some(start.get()), ..history })?;
            let (high, low) = (start.get() >> 32, start.get() as u32);
            return Err(self
                .other_branch_error(format!("The client's position {high:X}/{low:X} is not in this cluster's history."))
                .hint("Drop the subscription, or the slot and the client's stored position, and copy the tables again."));
        }
        self.set_branch_history(BranchHistory {
            foreign_lsn: history.foreign_lsn,
            ..BranchHistory::default()
        })
    }

    /// Lets a replication client that gives no start position keep reading from this slot after the volume's history
    /// has branched (as in a restore), whichever branch the client has followed.
    ///
    /// # Errors
    /// Returns any error from the volume.
    pub fn allow_client_without_position(&self) -> PgResult<()> {
        let history = self.lock_slot().history;
        self.set_branch_history(BranchHistory { is_accepted: history.branch_lsn.is_some(), ..history })
    }

    fn is_position_in_history(&self, start: Lsn, history: BranchHistory) -> PgResult<bool> {
        let is_after_stop =
            history.stop_lsn.is_some_and(|lsn| start > Lsn::new(lsn).max(self.confirmed_lsn()).next());
        if is_after_stop || history.foreign_lsn == Some(start.get()) {
            return Ok(false);
        }
        let end = self.log_end()?;
        let Some(branch_lsn) = history.branch_lsn.filter(|_| start > self.confirmed_lsn()) else {
            return Ok(start <= end.lsn.next());
        };
        // A commit's reported LSN is below its record, so a commit that was truncated may appear to end before the
        // branch point. Only the shared commits are reliable: all later ones end after them.
        let mut reader = self.open_change_reader()?;
        while let Some(commit) = reader.next_commit(&end, Lsn::new(branch_lsn))? {
            if start <= commit.end_lsn() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn set_branch_history(&self, history: BranchHistory) -> PgResult<()> {
        let before = std::mem::replace(&mut self.lock_slot().history, history);
        if before == history { Ok(()) } else { self.save() }
    }

    fn other_branch_error(&self, detail: String) -> PgError {
        let message = format!(
            "replication slot \"{}\" cannot continue from another branch of the cluster's history",
            self.definition.name
        );
        PgError::new(code::OBJECT_NOT_IN_PREREQUISITE_STATE, message).detail(detail)
    }
}
