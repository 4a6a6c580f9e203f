//! MERGE: for each row of the source, with or without a match in the target, the first clause that applies.

use super::{ModifyTableState, Target, insert};
use crate::exec::Exec;
use crate::interpret::is_true;
use redoubt_analyze::query::{CheckedRow, MergeCommand};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::Datum;
use redoubt_plan::modify::{MergeWhen, ModifyTable};

/// Why a row could not be changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Missed {
    /// Its newest version is in the slots now, if that matches still.
    Changed,
    /// There is no row any more that matches.
    Gone,
}

impl ModifyTableState {
    /// Does what the statement says about the child's current row; says whether a row was changed.
    pub(super) fn merge<'a>(
        &mut self,
        x: &mut Exec<'a>,
        node: &'a ModifyTable,
        target: &mut Target,
    ) -> PgResult<bool> {
        let mut matches = is_matched(x, node)?;
        loop {
            let Some(when) = clause_for(x, node, matches)? else { return Ok(false) };
            self.missed = None;
            let changed = match when.command {
                MergeCommand::Nothing => false,
                MergeCommand::Insert => {
                    new_row(x, node, when)?;
                    insert::insert(x, node, target)?
                }
                MergeCommand::Update => {
                    x.check_policies(node, CheckedRow::MatchedForUpdate)?;
                    x.run(&when.set)?;
                    self.update(x, node, target)?
                }
                MergeCommand::Delete => {
                    x.check_policies(node, CheckedRow::MatchedForDelete)?;
                    self.delete(x, node, target)?
                }
            };
            matches = match self.missed {
                None => return Ok(changed),
                Some(Missed::Changed) => is_matched(x, node)?,
                Some(Missed::Gone) => false,
            };
        }
    }
}

/// `21000`.
pub(super) fn twice() -> PgError {
    PgError::new(code::CARDINALITY_VIOLATION, "MERGE command cannot affect row a second time")
        .hint("Ensure that not more than one source row matches any one target row.")
}

/// Whether the source's row has one of the target beside it.
fn is_matched(x: &Exec<'_>, node: &ModifyTable) -> PgResult<bool> {
    let slot = node.ctid.ok_or_else(|| PgError::internal("MERGE knows its rows by ctid"))?;
    Ok(!x.get(slot).is_null())
}

/// The first clause for such rows whose condition holds.
fn clause_for<'a>(x: &mut Exec<'a>, node: &'a ModifyTable, matched: bool) -> PgResult<Option<&'a MergeWhen>> {
    for when in node.merge.iter().filter(|when| when.matched == matched) {
        let holds = match &when.condition {
            Some(condition) => is_true(x.value(condition)?),
            None => true,
        };
        if holds {
            return Ok(Some(when));
        }
    }
    Ok(None)
}

/// Makes the row that a clause inserts.
fn new_row<'a>(x: &mut Exec<'a>, node: &'a ModifyTable, when: &'a MergeWhen) -> PgResult<()> {
    x.run(&when.set)?;
    for at in 0..node.rules.desc.len() {
        x.set(node.new_row.plus(at), Datum::Null);
    }
    for &(attno, slot) in &when.assigned {
        let value = x.get(slot).clone();
        x.set(node.new_row.plus(attno as usize - 1), value);
    }
    Ok(())
}
