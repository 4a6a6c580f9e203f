//! Reduces outer joins whose null-extended rows a condition above them would reject.
//!
//! ```sql
//! SELECT * FROM a LEFT JOIN b ON a.x = b.x WHERE b.y > 0
//! -- becomes
//! SELECT * FROM a JOIN b ON a.x = b.x WHERE b.y > 0
//! ```
//!
//! No expression is moved.

use crate::join::JoinType;
use crate::planner::inspect;
use crate::planner::level::JoinTree;
use redoubt_analyze::query::Expr;

/// Turns outer joins into inner ones (or FULL into LEFT) where a condition above rejects the rows
/// they would null-extend (`reduce_outer_joins` in PostgreSQL's prepjointree.c).
pub(crate) fn reduce_outer_joins(tree: &mut JoinTree) {
    reduce_subtree(tree, &mut Vec::new());
}

fn reduce_subtree(tree: &mut JoinTree, above: &mut Vec<Expr>) {
    match tree {
        JoinTree::Rel(_) => {}
        JoinTree::From { items, quals } => {
            let depth = above.len();
            above.extend(quals.iter().cloned());
            items.iter_mut().for_each(|item| reduce_subtree(item, above));
            above.truncate(depth);
        }
        JoinTree::Join { join, left, right, quals } => {
            let (left_rels, right_rels) = (left.relids(), right.relids());
            let rejects = |rels: &crate::planner::relset::RelSet| {
                above
                    .iter()
                    .any(|qual| rels.iter().any(|rel| inspect::rejects_nulls(qual, &|var| var.rt == rel)))
            };
            let (rejects_left, rejects_right) = (rejects(&left_rels), rejects(&right_rels));
            match *join {
                JoinType::Left if rejects_right => *join = JoinType::Inner,
                JoinType::Full if rejects_left && rejects_right => *join = JoinType::Inner,
                // A row whose left side is missing is rejected: only left rows are preserved.
                JoinType::Full if rejects_left => *join = JoinType::Left,
                JoinType::Full if rejects_right => {
                    *join = JoinType::Left;
                    std::mem::swap(left, right);
                }
                _ => {}
            }
            let depth = above.len();
            match *join {
                JoinType::Inner | JoinType::Semi => {
                    above.extend(quals.iter().cloned());
                    reduce_subtree(left, above);
                    reduce_subtree(right, above);
                }
                JoinType::Left | JoinType::Anti => {
                    // The join's own condition does not remove rows of its preserved side.
                    reduce_subtree(left, above);
                    let mut own = quals.clone();
                    reduce_subtree(right, &mut own);
                }
                _ => {
                    reduce_subtree(left, &mut Vec::new());
                    reduce_subtree(right, &mut Vec::new());
                }
            }
            above.truncate(depth);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::planner::fixture::check_join_trees;

    #[test]
    fn joins_are_reduced_only_if_their_nulls_are_rejected() {
        let cases = [
            ("SELECT FROM $a LEFT JOIN $b ON a.x = b.x WHERE b.y > a.y", "(a Inner b)"),
            ("SELECT FROM $a LEFT JOIN $b ON a.x = b.x WHERE a.y > a.x", "(a Left b)"),
            ("SELECT FROM $a LEFT JOIN $b ON a.x = b.x WHERE b.y IS NULL", "(a Left b)"),
            ("SELECT FROM $a LEFT JOIN $b ON a.x = b.x WHERE b.y > b.x OR a.y > a.x", "(a Left b)"),
            ("SELECT FROM $a RIGHT JOIN $b ON a.x = b.x", "(b Left a)"),
            ("SELECT FROM $a FULL JOIN $b ON a.x = b.x WHERE a.y > a.x", "(a Left b)"),
            ("SELECT FROM $a FULL JOIN $b ON a.x = b.x WHERE b.y > b.x", "(b Left a)"),
            ("SELECT FROM $a FULL JOIN $b ON a.x = b.x WHERE a.y > b.y", "(a Inner b)"),
            ("SELECT FROM $a LEFT JOIN $b ON a.x = b.x JOIN $c ON b.y = c.y", "((a Inner b) Inner c)"),
            ("SELECT FROM $a LEFT JOIN $b ON a.x = b.x LEFT JOIN $c ON b.y = c.y", "((a Left b) Left c)"),
            ("SELECT FROM $a LEFT JOIN ($b LEFT JOIN $c ON b.x = c.x) ON a.y = c.y", "(a Left (b Inner c))"),
        ];
        check_join_trees(&cases, |_, _, mut tree| {
            reduce_outer_joins(&mut tree);
            Ok(tree)
        });
    }
}
