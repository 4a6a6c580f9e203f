//! Converts EXISTS and IN subqueries to semi and anti joins (PostgreSQL's `pull_up_sublinks`).
//!
//! The resulting join condition must not be volatile. As in PostgreSQL, it may be able to fail.

use super::common_conjuncts::split_canonical_conjuncts;
use super::prepare::build_join_tree;
use super::pullup::{has_outer_aggregate, is_plain_select, reads_varying_cte};
use crate::builder::column_var;
use crate::join::JoinType;
use crate::metadata::Rewrite;
use crate::planner::inspect;
use crate::planner::level::{JoinTree, LevelPlanner};
use crate::planner::plan::sublink::{operator_symbol, outer_ranges, simplify_exists};
use crate::planner::relset::RelSet;
use redoubt_analyze::properties;
use redoubt_analyze::query::*;

impl LevelPlanner<'_, '_> {
    /// Converts the subqueries in a tree's conditions to joins. `lateral_rels` are the relations of this level outside
    /// the tree that it may refer to laterally.
    pub(crate) fn pull_up_sublinks(&mut self, tree: JoinTree, lateral_rels: &RelSet) -> JoinTree {
        match tree {
            JoinTree::Rel(range) => JoinTree::Rel(range),
            JoinTree::From { items, quals } => {
                let items = items.into_iter().map(|item| self.pull_up_sublinks(item, lateral_rels)).collect();
                self.attach_quals(JoinTree::From { items, quals: Vec::new() }, quals, lateral_rels)
            }
            JoinTree::Join { join: JoinType::Inner, left, right, quals } => {
                let left = Box::new(self.pull_up_sublinks(*left, lateral_rels));
                let right = Box::new(self.pull_up_sublinks(*right, lateral_rels));
                let bare = JoinTree::Join { join: JoinType::Inner, left, right, quals: Vec::new() };
                self.attach_quals(bare, quals, lateral_rels)
            }
            JoinTree::Join { join, left, right, quals } => {
                let left = self.pull_up_sublinks(*left, lateral_rels);
                self.build_special_join(join, (left, *right), quals, lateral_rels)
            }
        }
    }

    /// Builds a join other than an inner one. Subqueries in its condition that refer only to the right side are joined
    /// on that side. For a semi join, the same applies to the left side.
    fn build_special_join(
        &mut self,
        join: JoinType,
        (mut left, right): (JoinTree, JoinTree),
        mut quals: Vec<Expr>,
        lateral_rels: &RelSet,
    ) -> JoinTree {
        let mut right = self.pull_up_sublinks(right, lateral_rels);
        let (available, others) = (right.relids(), lateral_rels.union(&left.relids()));
        for qual in std::mem::take(&mut quals) {
            if join == JoinType::Semi && !inspect::references_any_range(&qual, &available.union(lateral_rels))
            {
                match self.convert_sublink_to_join(qual, &left.relids(), lateral_rels) {
                    Ok((join, inner, quals)) => {
                        left = self.build_special_join(join, (left, inner), quals, lateral_rels)
                    }
                    Err(qual) => quals.push(*qual),
                }
                continue;
            }
            if join == JoinType::Full || inspect::references_any_range(&qual, &others) {
                quals.push(qual);
                continue;
            }
            match self.convert_sublink_to_join(qual, &available, &others) {
                Ok((join, inner, quals)) => {
                    right = self.build_special_join(join, (right, inner), quals, &others)
                }
                Err(qual) => quals.push(*qual),
            }
        }
        JoinTree::Join { join, left: Box::new(left), right: Box::new(right), quals }
    }

    /// Attaches conditions to a tree, converting the suitable subqueries among them to joins with it.
    fn attach_quals(&mut self, mut tree: JoinTree, quals: Vec<Expr>, lateral_rels: &RelSet) -> JoinTree {
        let available = tree.relids();
        let mut rest = Vec::new();
        for qual in quals {
            match self.convert_sublink_to_join(qual, &available, lateral_rels) {
                Ok((join, right, quals)) => {
                    tree = self.build_special_join(join, (tree, right), quals, lateral_rels)
                }
                Err(qual) => rest.push(*qual),
            }
        }
        match tree {
            JoinTree::From { items, quals } if quals.is_empty() => JoinTree::From { items, quals: rest },
            JoinTree::Join { join: JoinType::Inner, left, right, quals } if quals.is_empty() => {
                JoinTree::Join { join: JoinType::Inner, left, right, quals: rest }
            }
            other => JoinTree::From { items: vec![other], quals: rest },
        }
    }

    /// Converts a condition to a join if it is a suitable subquery. Otherwise returns the condition as the error.
    fn convert_sublink_to_join(
        &mut self,
        qual: Expr,
        available: &RelSet,
        lateral_rels: &RelSet,
    ) -> Result<(JoinType, JoinTree, Vec<Expr>), Box<Expr>> {
        let (link, negated) = match &qual {
            Expr::SubLink(link) => (link, false),
            Expr::Not(inner) => match &**inner {
                Expr::SubLink(link) => (link, true),
                _ => return Err(Box::new(qual)),
            },
            _ => return Err(Box::new(qual)),
        };
        let converted = match link.kind {
            _ if !self.builder.is_enabled(Rewrite::SublinkJoins) => None,
            // The join would be inside the tree, where the rows of these outside relations are not available.
            _ if outer_ranges(&link.query).overlaps(lateral_rels) => None,
            SubLinkKind::Exists => self.convert_exists_to_join(link, available),
            SubLinkKind::Any if !negated => self.convert_any_to_join(link, available),
            _ => None,
        };
        match converted {
            Some((tree, quals)) => Ok((if negated { JoinType::Anti } else { JoinType::Semi }, tree, quals)),
            None => Err(Box::new(qual)),
        }
    }

    /// Converts `x = ANY (SELECT ...)` to a join, if the subquery does not depend on this level.
    fn convert_any_to_join(&mut self, link: &SubLink, available: &RelSet) -> Option<(JoinTree, Vec<Expr>)> {
        // A join's conditions are combined with AND, which matches a row comparison only for `=`.
        let is_conjunction =
            link.tests.len() == 1 || link.tests.iter().all(|test| operator_symbol(&test.call) == "=");
        if !is_conjunction || outer_ranges(&link.query).overlaps(available) {
            return None;
        }
        let mut mentioned = RelSet::new();
        for test in &link.tests {
            if properties::is_volatile(&test.left) {
                return None;
            }
            inspect::for_each_var(&test.left, &mut |var| mentioned.insert(var.rt));
        }
        if !mentioned.overlaps(available) {
            return None;
        }
        let columns: Vec<ColumnType> = output_column_types(&link.query);
        let range = self.add_subquery(link.query.clone(), &columns, "ANY_subquery");
        let mut quals = Vec::with_capacity(link.tests.len());
        for (index, test) in link.tests.iter().enumerate() {
            let mut expr = Expr::Call(Box::new(test.call.clone()));
            inspect::replace_case_test(&mut expr, &mut |_| {
                column_var(range, index as i16 + 1, columns[index])
            });
            self.builder.referenced_columns.entry(range).or_default().insert(index as i16 + 1);
            quals.push(expr);
        }
        Some((JoinTree::Rel(range), quals))
    }

    /// Converts `EXISTS (SELECT ... FROM ... WHERE ...)` to a join, if only its WHERE refers to this level.
    fn convert_exists_to_join(
        &mut self,
        link: &SubLink,
        available: &RelSet,
    ) -> Option<(JoinTree, Vec<Expr>)> {
        let mut query = link.query.clone();
        if !query.ctes.is_empty() || reads_varying_cte(&query) {
            return None;
        }
        simplify_exists(&mut query);
        if !is_plain_select(&query) || !query.target_list.is_empty() || query.limit_count.is_some() {
            return None;
        }
        let condition = query.jointree.quals.take()?;
        // The FROM list must not refer to this level.
        if query.jointree.items.is_empty() || outer_ranges(&query).overlaps(available) {
            return None;
        }
        if properties::is_volatile(&condition) || has_outer_aggregate(&condition) {
            return None;
        }
        let mut mentioned = RelSet::new();
        inspect::for_each_var(&condition, &mut |var| mentioned.insert(var.rt));
        if !mentioned.overlaps(available) {
            return None;
        }
        let tree = build_join_tree(std::mem::take(&mut query.jointree));
        if !mentioned.overlaps(&tree.relids()) {
            return None;
        }
        self.move_ranges_to_level(&tree, &mut query);
        let mut quals = Vec::new();
        split_canonical_conjuncts(condition, &mut quals);
        Some((tree, quals))
    }
}

fn output_column_types(query: &Query) -> Vec<ColumnType> {
    query.target_list.iter().filter(|entry| !entry.junk).map(|entry| entry.expr.ty()).collect()
}
