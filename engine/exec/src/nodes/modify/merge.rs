//! MERGE: for each row of the join of source and target, executes the first WHEN clause that applies.

use super::{ModifyTableState, TargetTable, finish_row_for_action, modify_table_plan};
use crate::exec::Exec;
use crate::interpret::is_true;
use crate::recheck::RecheckRow;
use redoubt_access::{FetchBuf, Tid};
use redoubt_analyze::query::{CheckedRow, CommandType, MatchKind, MergeCommand};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::Datum;
use redoubt_plan::RelKind;
use redoubt_plan::explain::{NodeDetail, NodeStats};
use redoubt_plan::modify::{MergeWhen, ModifyTable};

/// The reason why MERGE could not change a row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum MergeFailure {
    /// The row was updated concurrently, and its newest version is now in the slots.
    ConcurrentlyUpdated,
    /// The row was deleted or no longer matches.
    DeletedOrUnmatched,
}

impl ModifyTableState {
    /// Processes the child's rows up to the next one that RETURNING outputs. Returns false at the end.
    pub(super) fn next_merged_row<'a>(&mut self, x: &mut Exec<'a>, node: &'a ModifyTable) -> PgResult<bool> {
        loop {
            self.match_kind = if std::mem::take(&mut self.has_unmatched_source) {
                MatchKind::NotMatchedByTarget
            } else if self.next_source_row(x)? {
                match_kind(x, node)?
            } else {
                return Ok(false);
            };
            let action = self.merge_row(x, node)?;
            x.update_stats(self.id, |stats| count_action(stats, action));
            if let Some(action) = action
                && finish_row_for_action(x, node, action)?
            {
                return Ok(true);
            }
        }
    }

    /// Loads the newest version of a concurrently updated row of `table`, and returns whether some WHEN clause may
    /// still apply to it.
    ///
    /// If that version no longer matches its source row, both rows are processed as unmatched. A target row that had no
    /// source row stays unmatched, even if its new version would match one.
    pub(super) fn recheck_match<'a>(
        &mut self,
        x: &mut Exec<'a>,
        table: &'a ModifyTable,
        tid: Tid,
        newest: &FetchBuf,
    ) -> PgResult<bool> {
        let node = modify_table_plan(x, self.id);
        let joined = x.save_live_slots(node.child);
        self.original_row.get_or_insert_with(|| joined.clone());
        if self.match_kind == MatchKind::Matched {
            let newer = vec![RecheckRow::from_version(node.rt_index, table.relid, tid, newest)];
            if !x.recheck(node.child, &node.recheck, newer, &mut self.original_row)? {
                return Ok(false);
            }
            if match_kind(x, node)? == MatchKind::Matched {
                return Ok(true);
            }
            x.restore_live_slots(node.child, joined);
            (self.match_kind, self.has_unmatched_source) = (MatchKind::NotMatchedBySource, true);
        }
        x.replace_row_version(node.child, &node.recheck, table.rt_index, (tid, newest)).map(|()| true)
    }

    /// Performs a clause's action on the table that the row is in, or is routed to.
    fn perform_action<'a>(
        &mut self,
        x: &mut Exec<'a>,
        node: &'a ModifyTable,
        action: CommandType,
    ) -> PgResult<bool> {
        match (&node.routing, &node.target_tree) {
            _ if node.write_info.relation.kind == RelKind::View => {
                super::view::fire_instead_of_triggers(x, node, action)
            }
            _ if node.write_info.relation.kind == RelKind::ForeignTable => {
                super::foreign::change_foreign_row(x, node, action)
            }
            (Some(routing), _) if action == CommandType::Insert => self.route_and_insert(x, node, routing),
            (_, Some(tree)) if action != CommandType::Insert => {
                self.modify_child_table_row(x, node, tree, action)
            }
            _ => {
                let mut target = self.target.take().map_or_else(|| TargetTable::open(x, node), Ok)?;
                let changed = self.change_row(x, node, &mut target, action);
                self.target = Some(target);
                changed
            }
        }
    }

    /// Executes the applicable WHEN clause for the child's current row. Returns the action if a row was changed.
    fn merge_row<'a>(&mut self, x: &mut Exec<'a>, node: &'a ModifyTable) -> PgResult<Option<CommandType>> {
        loop {
            let Some(when) = find_when_clause(x, node, self.match_kind)? else { return Ok(None) };
            self.merge_failure = None;
            let changed = match when.command {
                MergeCommand::Nothing => false,
                MergeCommand::Insert => {
                    build_inserted_row(x, node, when)?;
                    self.perform_action(x, node, CommandType::Insert)?
                }
                MergeCommand::Update => {
                    x.check_policies(node, CheckedRow::MatchedForUpdate)?;
                    x.run(&when.assignment_program)?;
                    self.perform_action(x, node, CommandType::Update)?
                }
                MergeCommand::Delete => {
                    x.check_policies(node, CheckedRow::MatchedForDelete)?;
                    self.perform_action(x, node, CommandType::Delete)?
                }
            };
            match self.merge_failure {
                None => return Ok(when.command.as_command().filter(|_| changed)),
                Some(MergeFailure::ConcurrentlyUpdated) => {}
                Some(MergeFailure::DeletedOrUnmatched) => {
                    self.has_unmatched_source |= self.match_kind == MatchKind::Matched;
                    return Ok(None);
                }
            }
        }
    }
}

fn count_action(stats: &mut NodeStats, action: Option<CommandType>) {
    if let NodeDetail::MergeCounts([inserted, updated, deleted, skipped]) =
        stats.detail.get_or_insert(NodeDetail::MergeCounts([0; 4]))
    {
        let count = match action {
            Some(CommandType::Insert) => inserted,
            Some(CommandType::Update) => updated,
            Some(_) => deleted,
            None => skipped,
        };
        *count += 1;
    }
}

/// Returns the `21000` error for affecting a row twice.
pub(super) fn affected_twice_error() -> PgError {
    PgError::new(code::CARDINALITY_VIOLATION, "MERGE command cannot affect row a second time")
        .hint("Ensure that not more than one source row matches any one target row.")
}

/// Returns whether the child's row has both a source and a target row, or only one of them.
fn match_kind<'a>(x: &mut Exec<'a>, node: &'a ModifyTable) -> PgResult<MatchKind> {
    let slot = node.ctid.ok_or_else(|| PgError::internal("MERGE knows its rows by ctid"))?;
    Ok(match &node.source_row_test {
        _ if x.get(slot).is_null() => MatchKind::NotMatchedByTarget,
        Some(has_source) if !is_true(x.eval_value(has_source)?) => MatchKind::NotMatchedBySource,
        _ => MatchKind::Matched,
    })
}

/// Returns the first WHEN clause of this kind whose condition is true.
fn find_when_clause<'a>(
    x: &mut Exec<'a>,
    node: &'a ModifyTable,
    kind: MatchKind,
) -> PgResult<Option<&'a MergeWhen>> {
    for when in node.merge_clauses.iter().filter(|when| when.kind == kind) {
        let holds = match &when.condition {
            Some(condition) => is_true(x.eval_value(condition)?),
            None => true,
        };
        if holds {
            return Ok(Some(when));
        }
    }
    Ok(None)
}

/// Builds the row that an INSERT clause inserts.
fn build_inserted_row<'a>(x: &mut Exec<'a>, node: &'a ModifyTable, when: &'a MergeWhen) -> PgResult<()> {
    x.run(&when.assignment_program)?;
    for at in 0..node.write_info.desc.len() {
        x.set(node.new_row.column_slot(at), Datum::Null);
    }
    for &(attno, slot) in &when.assigned_columns {
        let value = x.get(slot).clone();
        x.set(node.new_row.column_slot(attno as usize - 1), value);
    }
    Ok(())
}
