//! Serving reads while a recovery lacks a write quorum (`storage/protocol/README.md`, rule 28).
//!
//! A read quorum is enough to decide where the log ends. The recovery copies the records that it found to that entire
//! quorum, so that any write quorum seen by a later recovery has them too. It also installs the truncation history of
//! the earlier recoveries. It truncates nothing itself, and its writer sends nothing.

use super::*;
use crate::injected_bugs::InjectedBug;
use crate::writer::WriterCore;

impl RecoveryCore {
    /// Requests that page reads be allowed before the volume is fully open. In return, the recovered VDL is final once
    /// it is decided: if it would have to change, the recovery fails.
    pub fn request_early_reads(&mut self) {
        self.early_reads_requested = true;
    }

    /// Whether pages can be read as of the recovered VDL.
    pub fn can_read_at_recovered_vdl(&self) -> bool {
        let Some(decision) = &self.decision else { return false };
        let serves = |(group, tail): (&GroupRecoveryProgress, &Lsn)| {
            group.has_read_quorum(self.bugs, |c| {
                c.can_serve_reads
                    && (c.scl >= Some(*tail) || self.bugs.has(InjectedBug::ReadBeforeRecordsCopied))
            })
        };
        match self.state {
            RecoveryState::Open => true,
            RecoveryState::Copying | RecoveryState::Truncating => {
                self.is_serving_early_reads && self.groups.iter().zip(&decision.last_lsn_by_group).all(serves)
            }
            _ => false,
        }
    }

    /// Sets whether to defer writing the new truncation history, which also delays the first commit. A previous writer
    /// may still hold a read lease (permission to serve reads) from segments that this recovery cannot reach. It must
    /// stop serving before that commit.
    pub fn set_truncation_write_deferred(&mut self, is_held: bool) {
        self.is_truncation_write_deferred = is_held;
    }

    /// Gives a writer the protection group memberships that the recovery ended with. The writer must have been created
    /// before the recovery finished, and must not have sent anything yet.
    pub fn update_writer_memberships(&self, writer: &mut WriterCore) {
        for (pg, group) in (0_u32..).map(PgId::new).zip(&self.groups) {
            writer.reset_membership(pg, Arc::clone(&group.reports.membership));
        }
    }

    pub(super) fn try_start_early_reads(&mut self) {
        let is_due = self.early_reads_requested && !self.is_serving_early_reads && self.has_all_groups();
        if !is_due || !matches!(self.state, RecoveryState::Sealing | RecoveryState::Copying) {
            return;
        }
        self.is_serving_early_reads =
            self.is_sealed || self.try_decide_recovered_state(RequiredSealQuorum::ReadQuorum);
        if self.is_serving_early_reads {
            self.note_early_decision();
        }
    }
}
