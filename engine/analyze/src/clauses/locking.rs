//! Row locking clauses such as FOR UPDATE (PostgreSQL's transformLockingClause).

use crate::analyzer::Analyzer;
use crate::query::{LockStrength, LockWait, Perms, Query, RowMark, RteKind};
use redoubt_catalog::RelKind;
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::Oid;
use redoubt_sql::tree as ast;

impl Analyzer<'_> {
    /// Applies a locking clause such as FOR UPDATE to the tables that it names, or to all tables if it names none.
    pub(crate) fn transform_locking_clause(
        &mut self,
        query: &mut Query,
        locking: &ast::Locking,
    ) -> PgResult<()> {
        let words = locking.strength.as_str();
        check_lockable(query, words)?;
        if locking.locked_relations.is_empty() {
            lock_all_entries(query, locking)?;
        }
        for name in &locking.locked_relations {
            let position = Some(name.pos());
            if name.parts.len() > 1 {
                let message = format!("{words} must specify unqualified relation names");
                return Err(PgError::new(code::SYNTAX_ERROR, message).at(position));
            }
            let alias = &name.last_part().name;
            let found = query.rtable.iter().enumerate().position(|(rt, entry)| {
                let is_unnamed = matches!(
                    (&entry.kind, &**alias),
                    (RteKind::Subquery(_), "unnamed_subquery") | (RteKind::Join, "unnamed_join")
                ) && self
                    .enclosing_level(0)
                    .scope
                    .items
                    .iter()
                    .any(|item| item.rt_index == rt && !item.rel_visible);
                entry.in_from_clause && entry.alias == *alias && !is_unnamed
            });
            let Some(rt) = found else {
                let message = format!("relation \"{alias}\" in {words} clause not found in FROM clause");
                return Err(PgError::new(code::UNDEFINED_TABLE, message).at(position));
            };
            let refuse = |what: &str| {
                let message = format!("{words} cannot be applied to {what}");
                Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message).at(position))
            };
            match &query.rtable[rt].kind {
                RteKind::Relation { .. } | RteKind::Subquery(_) => {
                    mark_entry_for_locking(query, rt, locking)?
                }
                RteKind::Past(_) => return refuse("a table with FOR SYSTEM_TIME AS OF"),
                RteKind::Join => return refuse("a join"),
                RteKind::Function { .. } => return refuse("a function"),
                RteKind::Values(_) => return refuse("VALUES"),
                RteKind::Cte { .. } => return refuse("a WITH query"),
                RteKind::Excluded | RteKind::Returned(_) => return refuse("a table that is not in FROM"),
            }
        }
        if let Some(view) = find_locked_materialized_view(query) {
            let message =
                format!("cannot lock rows in materialized view \"{}\"", self.require_relation(view)?.name);
            self.execution_error.get_or_insert(PgError::new(code::WRONG_OBJECT_TYPE, message));
        }
        Ok(())
    }
}

fn find_locked_materialized_view(query: &Query) -> Option<Oid> {
    query.row_marks.iter().find_map(|mark| match &query.rtable[mark.rt].kind {
        RteKind::Relation { relid, relkind: RelKind::MatView, .. } => Some(*relid),
        RteKind::Subquery(inner) => find_locked_materialized_view(inner),
        _ => None,
    })
}

/// Checks that each output row comes from one row of each table, as row locking requires (`CheckSelectLocking`).
fn check_lockable(query: &Query, words: &str) -> PgResult<()> {
    let with = if query.set_operation.is_some() {
        "UNION/INTERSECT/EXCEPT"
    } else if query.distinct.is_some() {
        "DISTINCT clause"
    } else if !query.group_by.is_empty() || query.grouping_sets.is_some() {
        "GROUP BY clause"
    } else if query.having.is_some() {
        "HAVING clause"
    } else if query.has_aggs {
        "aggregate functions"
    } else if !query.windows.is_empty() {
        "window functions"
    } else if query.has_target_srfs {
        "set-returning functions in the target list"
    } else {
        return Ok(());
    };
    Err(PgError::new(code::FEATURE_NOT_SUPPORTED, format!("{words} is not allowed with {with}")))
}

fn lock_all_entries(query: &mut Query, locking: &ast::Locking) -> PgResult<()> {
    for rt in 0..query.rtable.len() {
        if query.rtable[rt].in_from_clause
            && matches!(query.rtable[rt].kind, RteKind::Relation { .. } | RteKind::Subquery(_))
        {
            mark_entry_for_locking(query, rt, locking)?;
        }
    }
    Ok(())
}

/// Marks a range-table entry for row locking. For a subquery, the locking clause is pushed down to all its tables. The
/// subquery is marked too, so that the planner may instead lock its rows in the enclosing query, after that query's
/// joins and sort.
fn mark_entry_for_locking(query: &mut Query, rt: usize, locking: &ast::Locking) -> PgResult<()> {
    let entry = &mut query.rtable[rt];
    if entry.perms_relid != 0 {
        entry.required_perms = entry.required_perms.union(Perms::UPDATE);
    }
    if let RteKind::Subquery(inner) = &mut entry.kind {
        check_lockable(inner, locking.strength.as_str())?;
        lock_all_entries(inner, locking)?;
    }
    let strength = match locking.strength {
        ast::LockStrength::KeyShare => LockStrength::KeyShare,
        ast::LockStrength::Share => LockStrength::Share,
        ast::LockStrength::NoKeyUpdate => LockStrength::NoKeyUpdate,
        ast::LockStrength::Update => LockStrength::Update,
    };
    let wait = match locking.wait {
        ast::LockWait::Block => LockWait::Block,
        ast::LockWait::Skip => LockWait::Skip,
        ast::LockWait::Error => LockWait::Error,
    };
    match query.row_marks.iter_mut().find(|mark| mark.rt == rt) {
        // With two clauses for one table, the stronger lock and the stricter wait policy win.
        Some(mark) => {
            mark.strength = mark.strength.max(strength);
            mark.wait = stricter_wait_policy(mark.wait, wait);
        }
        None => query.row_marks.push(RowMark { rt, strength, wait }),
    }
    Ok(())
}

fn stricter_wait_policy(a: LockWait, b: LockWait) -> LockWait {
    let rank = |wait: LockWait| match wait {
        LockWait::Block => 0,
        LockWait::Skip => 1,
        LockWait::Error => 2,
    };
    if rank(a) >= rank(b) { a } else { b }
}
