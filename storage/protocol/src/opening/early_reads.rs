//! Reads while an opening lacks a write quorum (rule 28).
//!
//! A read quorum is enough to decide. The opener copies what it found to all of that quorum, so that any write quorum which a later
//! opener hears has it too, and gives it the base history. It voids nothing, and its writer sends nothing.

use super::*;
use crate::planted::Planted;
use crate::writer::WriterCore;

impl OpeningCore {
    /// Asks for reads before the volume is open. From the decision on, the opener ends rather than decide otherwise.
    pub fn want_early_reads(&mut self) {
        self.wants_early_reads = true;
    }

    /// Whether pages can be read as of the recovered VDL.
    pub fn is_readable(&self) -> bool {
        let Some(decision) = &self.decision else { return false };
        let serves = |(group, tail): (&Group, &Lsn)| {
            group.has_read_quorum(self.bugs, |c| {
                c.serves_reads && (c.scl >= Some(*tail) || self.bugs.has(Planted::ReadBeforeCopied))
            })
        };
        match self.state {
            OpeningState::Open => true,
            OpeningState::Copying | OpeningState::Voiding => {
                self.reads_early && self.groups.iter().zip(&decision.tails).all(serves)
            }
            _ => false,
        }
    }

    /// Keeps the new history back. A writer that the silent segments still vouched for must have fallen silent before the first commit.
    pub fn hold_history(&mut self, is_held: bool) {
        self.is_history_held = is_held;
    }

    /// Gives a writer that began early, and has sent nothing, the memberships that the volume has opened with.
    pub fn hand_over(&self, writer: &mut WriterCore) {
        for (pg, group) in (0_u32..).map(PgId::new).zip(&self.groups) {
            writer.reset_membership(pg, Arc::clone(&group.reports.membership));
        }
    }

    pub(super) fn try_early_reads(&mut self) {
        let is_due = self.wants_early_reads && !self.reads_early && self.has_all_groups();
        if !is_due || !matches!(self.state, OpeningState::Sealing | OpeningState::Copying) {
            return;
        }
        self.reads_early = self.is_sealed || self.decide(Promises::ReadQuorum);
    }
}
