//! MERGE: for each row of the source, with or without a match in the target, the first clause that applies.

use super::{ModifyTableState, Target, finish_row};
use crate::exec::Exec;
use crate::interpret::is_true;
use redoubt_analyze::query::{CheckedRow, CommandType, MergeCommand};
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
    /// Handles all rows of the source: MERGE returns none.
    pub(super) fn merge_all<'a>(&mut self, x: &mut Exec<'a>, node: &'a ModifyTable) -> PgResult<()> {
        while self.next_source_row(x)? {
            if self.merge(x, node)? {
                finish_row(x, node)?;
            }
        }
        Ok(())
    }

    /// Carries out a clause's action in the table that the row is in or belongs to.
    fn act<'a>(&mut self, x: &mut Exec<'a>, node: &'a ModifyTable, action: CommandType) -> PgResult<bool> {
        match (&node.routing, &node.tree) {
            (Some(routing), _) if action == CommandType::Insert => self.place_row(x, node, routing),
            (_, Some(tree)) if action != CommandType::Insert => self.change_in_tree(x, node, tree, action),
            _ => {
                let mut target = self.target.take().map_or_else(|| Target::open(x, node), Ok)?;
                let changed = self.change_row(x, node, &mut target, action);
                self.target = Some(target);
                changed
            }
        }
    }

    /// Does what the statement says about the child's current row; says whether a row was changed.
    fn merge<'a>(&mut self, x: &mut Exec<'a>, node: &'a ModifyTable) -> PgResult<bool> {
        let mut matches = is_matched(x, node)?;
        loop {
            let Some(when) = clause_for(x, node, matches)? else { return Ok(false) };
            self.missed = None;
            let changed = match when.command {
                MergeCommand::Nothing => false,
                MergeCommand::Insert => {
                    new_row(x, node, when)?;
                    self.act(x, node, CommandType::Insert)?
                }
                MergeCommand::Update => {
                    x.check_policies(node, CheckedRow::MatchedForUpdate)?;
                    x.run(&when.set)?;
                    self.act(x, node, CommandType::Update)?
                }
                MergeCommand::Delete => {
                    x.check_policies(node, CheckedRow::MatchedForDelete)?;
                    self.act(x, node, CommandType::Delete)?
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
