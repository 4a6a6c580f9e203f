//! Converts a left join to an anti join if the query keeps only the unmatched rows. An anti join stops at a row's first
//! match.
//!
//! ```sql
//! SELECT a.* FROM a LEFT JOIN b ON a.x = b.y WHERE b.y IS NULL
//! -- becomes
//! SELECT a.* FROM a ANTI JOIN b ON a.x = b.y
//! ```
//!
//! No expression is moved. The join's condition must reject NULL in the column that IS NULL tests.

use super::pullup::for_each_qual;
use crate::builder::Builder;
use crate::join::JoinType;
use crate::planner::inspect;
use crate::planner::level::JoinTree;
use redoubt_analyze::query::{Expr, Query, Var};

/// Converts left joins to anti joins where possible. `mentions` counts the references to each relation.
pub(crate) fn convert_to_anti_joins(
    builder: &Builder<'_>,
    query: &Query,
    tree: &mut JoinTree,
    mentions: &mut [usize],
) {
    match tree {
        JoinTree::Rel(_) => {}
        JoinTree::Join { left, right, .. } => {
            convert_to_anti_joins(builder, query, left, mentions);
            convert_to_anti_joins(builder, query, right, mentions);
        }
        JoinTree::From { items, quals } => {
            quals.retain(|qual| {
                let Expr::IsNull { arg, negated: false, row: false } = qual else { return true };
                let Expr::Var(column) = &**arg else { return true };
                let is_implied =
                    items.iter_mut().any(|item| make_anti_join(builder, query, item, column, mentions));
                mentions[column.rt] -= usize::from(is_implied);
                !is_implied
            });
            items.iter_mut().for_each(|item| convert_to_anti_joins(builder, query, item, mentions));
        }
    }
}

/// Converts a left join to an anti join if `column` is never NULL in a matching row, and nothing else reads the
/// join's right side. Returns whether it found such a join.
fn make_anti_join(
    builder: &Builder<'_>,
    query: &Query,
    tree: &mut JoinTree,
    column: &Var,
    mentions: &[usize],
) -> bool {
    let (join, left, right, quals) = match tree {
        JoinTree::Rel(_) | JoinTree::Join { join: JoinType::Full, .. } => return false,
        JoinTree::From { items, .. } => {
            return items.iter_mut().any(|item| make_anti_join(builder, query, item, column, mentions));
        }
        JoinTree::Join { join, left, right, quals } => (join, left, right, quals),
    };
    let tables = right.relids();
    match join {
        _ if !tables.contains(column.rt) => return make_anti_join(builder, query, left, column, mentions),
        JoinType::Inner => return make_anti_join(builder, query, right, column, mentions),
        JoinType::Left => {}
        _ => return false,
    }
    let mut own = vec![column.rt];
    let mut count = |qual: &mut Expr| inspect::for_each_var(qual, &mut |var| own.push(var.rt));
    quals.iter_mut().for_each(&mut count);
    for_each_qual(right, &mut count);
    let is_private = |range: usize| {
        mentions[range] == own.iter().filter(|of| **of == range).count()
            && !query.rtable[builder.local_range_indexes[range]].lateral
    };
    let is_column = |var: &Var| (var.rt, var.attno) == (column.rt, column.attno);
    let is_anti =
        tables.iter().all(is_private) && quals.iter().any(|qual| inspect::rejects_nulls(qual, &is_column));
    if is_anti {
        *join = JoinType::Anti;
    }
    is_anti
}

#[cfg(test)]
mod tests {
    use crate::planner::fixture::check_join_trees;
    use crate::planner::prep::join_removal::remove_useless_joins;

    #[test]
    fn a_null_test_of_an_unread_join_key_makes_an_anti_join() {
        let cases = [
            ("SELECT a.x FROM $a LEFT JOIN $b ON a.x = b.x WHERE b.x IS NULL", "(a Anti b)"),
            ("SELECT a.x FROM $a LEFT JOIN $b ON a.x = b.x WHERE b.y IS NULL", "(a Left b)"),
            ("SELECT b.y FROM $a LEFT JOIN $b ON a.x = b.x WHERE b.x IS NULL", "(a Left b)"),
            ("SELECT a.x FROM $a FULL JOIN $b ON a.x = b.x WHERE b.x IS NULL", "(a Full b)"),
        ];
        check_join_trees(&cases, |builder, query, mut tree| {
            remove_useless_joins(builder, query, &mut tree)?;
            Ok(tree)
        });
    }
}
