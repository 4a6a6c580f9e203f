//! Tests of which subqueries are pulled up.

use super::*;
use crate::planner::fixture::check_join_trees;

#[test]
fn only_simple_subqueries_are_pulled_up() {
    let cases = [
        ("SELECT x FROM (SELECT x FROM $a) s", "a"),
        ("SELECT x FROM (SELECT x FROM (SELECT x FROM $a) t) s", "a"),
        ("SELECT x FROM (SELECT x FROM $a LIMIT 1) s", "s"),
        ("SELECT x FROM (SELECT x FROM $a GROUP BY x) s", "s"),
        ("SELECT r FROM (SELECT random() AS r FROM $a) s", "s"),
        ("SELECT n FROM $a LEFT JOIN (SELECT 1 AS n) s ON true", "(a Left s)"),
    ];
    check_join_trees(&cases, |builder, query, tree| Ok(pull_up(builder, query, tree)?.0));
}

#[test]
fn only_computed_nullable_columns_need_a_presence_column() {
    let cases = [
        ("SELECT n FROM $a LEFT JOIN (SELECT x, 1 AS n FROM $b) s ON a.x = s.x", "b"),
        ("SELECT s.x FROM $a LEFT JOIN (SELECT x, 1 AS n FROM $b) s ON a.x = s.x", ""),
        ("SELECT n FROM $a JOIN (SELECT x, 1 AS n FROM $b) s ON a.x = s.x", ""),
    ];
    check_join_trees(&cases, |builder, query, tree| {
        let (_, placeholder_rels) = pull_up(builder, query, tree)?;
        Ok(JoinTree::From { items: placeholder_rels.iter().map(JoinTree::Rel).collect(), quals: Vec::new() })
    });
}
