//! Converts EXISTS and IN subqueries to semi and anti joins (PostgreSQL's `pull_up_sublinks`).
//!
//! The resulting join condition must not be volatile. As in PostgreSQL, it may be able to fail.

use super::common_conjuncts::canonical_conjuncts;
use super::prepare::join_tree;
use super::pullup::{has_level_up, is_plain, reads_changing_store};
use crate::builder::column_var;
use crate::facts::Rewrite;
use crate::join::JoinType;
use crate::planner::inspect;
use crate::planner::level::{JoinTree, LevelPlanner};
use crate::planner::plan::sublink::{outer_ranges, simplify_exists, symbol};
use crate::planner::relset::RelSet;
use redoubt_analyze::properties;
use redoubt_analyze::query::*;

impl LevelPlanner<'_, '_> {
    /// Converts the subqueries in a tree's conditions to joins. `lateral_rels` are the relations of this level outside
    /// the tree that it may refer to laterally.
    pub(crate) fn pull_up_sublinks(&mut self, tree: JoinTree, beside: &RelSet) -> JoinTree {
        match tree {
            JoinTree::Rel(range) => JoinTree::Rel(range),
            JoinTree::From { items, quals } => {
                let items = items.into_iter().map(|item| self.pull_up_sublinks(item, beside)).collect();
                self.sublinks_over(JoinTree::From { items, quals: Vec::new() }, quals, beside)
            }
            JoinTree::Join { join: JoinType::Inner, left, right, quals } => {
                let left = Box::new(self.pull_up_sublinks(*left, beside));
                let right = Box::new(self.pull_up_sublinks(*right, beside));
                let bare = JoinTree::Join { join: JoinType::Inner, left, right, quals: Vec::new() };
                self.sublinks_over(bare, quals, beside)
            }
            JoinTree::Join { join, left, right, quals } => {
                let left = self.pull_up_sublinks(*left, beside);
                self.special_join_over(join, (left, *right), quals, beside)
            }
        }
    }

    /// Builds a join other than an inner one. Subqueries in its condition that refer only to the right side are joined
    /// on that side. For a semi join, the same applies to the left side.
    fn special_join_over(
        &mut self,
        join: JoinType,
        (mut left, right): (JoinTree, JoinTree),
        mut quals: Vec<Expr>,
        beside: &RelSet,
    ) -> JoinTree {
        let mut right = self.pull_up_sublinks(right, beside);
        let (available, others) = (right.relids(), beside.union(&left.relids()));
        for qual in std::mem::take(&mut quals) {
            if join == JoinType::Semi && !inspect::mentions(&qual, &available.union(beside)) {
                match self.sublink_join(qual, &left.relids(), beside) {
                    Ok((join, inner, quals)) => {
                        left = self.special_join_over(join, (left, inner), quals, beside)
                    }
                    Err(qual) => quals.push(*qual),
                }
                continue;
            }
            if join == JoinType::Full || inspect::mentions(&qual, &others) {
                quals.push(qual);
                continue;
            }
            match self.sublink_join(qual, &available, &others) {
                Ok((join, inner, quals)) => {
                    right = self.special_join_over(join, (right, inner), quals, &others)
                }
                Err(qual) => quals.push(*qual),
            }
        }
        JoinTree::Join { join, left: Box::new(left), right: Box::new(right), quals }
    }

    /// Attaches conditions to a tree, converting the suitable subqueries among them to joins with it.
    fn sublinks_over(&mut self, mut tree: JoinTree, quals: Vec<Expr>, beside: &RelSet) -> JoinTree {
        let available = tree.relids();
        let mut rest = Vec::new();
        for qual in quals {
            match self.sublink_join(qual, &available, beside) {
                Ok((join, right, quals)) => tree = self.special_join_over(join, (tree, right), quals, beside),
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
    fn sublink_join(
        &mut self,
        qual: Expr,
        available: &RelSet,
        beside: &RelSet,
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
            _ if !self.builder.allows(Rewrite::SublinkJoins) => None,
            // The join would be inside the tree, where the rows of these outside relations are not available.
            _ if outer_ranges(&link.query).overlaps(beside) => None,
            SubLinkKind::Exists => self.exists_join(link, available),
            SubLinkKind::Any if !negated => self.any_join(link, available),
            _ => None,
        };
        match converted {
            Some((tree, quals)) => Ok((if negated { JoinType::Anti } else { JoinType::Semi }, tree, quals)),
            None => Err(Box::new(qual)),
        }
    }

    /// Converts `x = ANY (SELECT ...)` to a join, if the subquery does not depend on this level.
    fn any_join(&mut self, link: &SubLink, available: &RelSet) -> Option<(JoinTree, Vec<Expr>)> {
        // A join's conditions are combined with AND, which matches a row comparison only for `=`.
        let is_conjunction = link.tests.len() == 1 || link.tests.iter().all(|test| symbol(&test.call) == "=");
        if !is_conjunction || outer_ranges(&link.query).overlaps(available) {
            return None;
        }
        let mut mentioned = RelSet::new();
        for test in &link.tests {
            if properties::is_volatile(&test.left) {
                return None;
            }
            inspect::each_var(&test.left, &mut |var| mentioned.insert(var.rt));
        }
        if !mentioned.overlaps(available) {
            return None;
        }
        let columns: Vec<ColumnType> = visible_types(&link.query);
        let range = self.add_subquery(link.query.clone(), &columns, "ANY_subquery");
        let mut quals = Vec::with_capacity(link.tests.len());
        for (index, test) in link.tests.iter().enumerate() {
            let mut expr = Expr::Call(Box::new(test.call.clone()));
            inspect::replace_case_test(&mut expr, &mut |_| {
                column_var(range, index as i16 + 1, columns[index])
            });
            self.builder.used.entry(range).or_default().insert(index as i16 + 1);
            quals.push(expr);
        }
        Some((JoinTree::Rel(range), quals))
    }

    /// Converts `EXISTS (SELECT ... FROM ... WHERE ...)` to a join, if only its WHERE refers to this level.
    fn exists_join(&mut self, link: &SubLink, available: &RelSet) -> Option<(JoinTree, Vec<Expr>)> {
        let mut query = link.query.clone();
        if !query.ctes.is_empty() || reads_changing_store(&query) {
            return None;
        }
        simplify_exists(&mut query);
        if !is_plain(&query) || !query.target_list.is_empty() || query.limit_count.is_some() {
            return None;
        }
        let condition = query.jointree.quals.take()?;
        // The FROM list must not refer to this level.
        if query.jointree.items.is_empty() || outer_ranges(&query).overlaps(available) {
            return None;
        }
        if properties::is_volatile(&condition) || has_level_up(&condition) {
            return None;
        }
        let mut mentioned = RelSet::new();
        inspect::each_var(&condition, &mut |var| mentioned.insert(var.rt));
        if !mentioned.overlaps(available) {
            return None;
        }
        let tree = join_tree(std::mem::take(&mut query.jointree));
        if !mentioned.overlaps(&tree.relids()) {
            return None;
        }
        self.adopt_ranges(&tree, &mut query);
        let mut quals = Vec::new();
        canonical_conjuncts(condition, &mut quals);
        Some((tree, quals))
    }
}

fn visible_types(query: &Query) -> Vec<ColumnType> {
    query.target_list.iter().filter(|entry| !entry.junk).map(|entry| entry.expr.ty()).collect()
}
