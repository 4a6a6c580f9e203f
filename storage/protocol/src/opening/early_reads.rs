//! Serving reads while a recovery lacks a write quorum (rule 28).
//!
//! A read quorum is enough for the recovery decision. The recovery copies the records that it found to that entire
//! quorum, so that any write quorum seen by a later recovery has them too, and installs the base history. It truncates
//! nothing, and its writer sends nothing.

use super::*;
use crate::planted::Planted;
use crate::writer::WriterCore;

impl OpeningCore {
    /// Requests reads before the volume is fully open. Once its decision is made, the recovery then fails rather than
    /// change it.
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

    /// Defers writing the new history. A previous writer that has a read lease from the unreachable segments must stop
    /// serving before the first commit.
    pub fn hold_history(&mut self, is_held: bool) {
        self.is_history_held = is_held;
    }

    /// Passes the final memberships to a writer that started early and has sent nothing yet.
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
