//! GROUP BY with its grouping sets (PostgreSQL's transformGroupClause and expand_grouping_sets).

use crate::analyzer::{Analyzer, ParseExprKind};
use crate::clauses::target::TargetList;
use crate::query::SortGroup;
use redoubt_error::{PgError, PgResult, code};
use redoubt_sql::tree as ast;

/// Maximum number of grouping sets after expansion.
const MAX_GROUPING_SETS: usize = 4096;
/// Maximum number of elements in a CUBE.
const MAX_CUBE_ELEMENTS: usize = 12;

/// The grouping keys and, if there are grouping sets, the expanded sets (as indexes into the keys) and their original
/// form.
type AnalyzedGroupBy = (Vec<SortGroup>, Option<Vec<Vec<usize>>>, Option<Box<OriginalGroupBy>>);

/// A GROUP BY with grouping sets as it was written.
#[derive(Clone, Debug, PartialEq)]
pub struct OriginalGroupBy {
    pub(crate) items: Vec<GroupingItem>,
    pub(crate) is_distinct: bool,
}

/// An item of GROUP BY, expressed as indexes into the grouping keys.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum GroupingItem {
    Keys(Vec<usize>),
    Rollup(Vec<Vec<usize>>),
    Cube(Vec<Vec<usize>>),
    Sets(Vec<GroupingItem>),
}

impl GroupingItem {
    /// Expands the item into grouping sets. Returns `None` if there are too many.
    fn expand(&self) -> Option<Vec<Vec<usize>>> {
        Some(match self {
            Self::Keys(keys) => vec![keys.clone()],
            Self::Rollup(parts) => {
                (0..=parts.len()).rev().map(|length| union_of_keys(&parts[..length])).collect()
            }
            Self::Cube(parts) => (0..1usize << parts.len())
                .map(|mask| {
                    let chosen = parts.iter().enumerate().filter(|(bit, _)| mask & (1 << bit) != 0);
                    union_of_keys(&chosen.map(|(_, part)| part.clone()).collect::<Vec<_>>())
                })
                .collect(),
            Self::Sets(items) => items.iter().try_fold(Vec::new(), |mut sets, item| {
                sets.extend(item.expand()?);
                (sets.len() <= MAX_GROUPING_SETS).then_some(sets)
            })?,
        })
    }
}

impl Analyzer<'_> {
    pub(crate) fn transform_group_clause(
        &mut self,
        select: &ast::Select,
        targets: &mut TargetList,
        sort: &[SortGroup],
    ) -> PgResult<AnalyzedGroupBy> {
        let mut keys: Vec<SortGroup> = Vec::new();
        let has_sets = select.group_by.iter().any(|item| !matches!(item, ast::GroupBy::Expr(_)));
        let mut product: Vec<Vec<usize>> = vec![Vec::new()];
        let mut items = Vec::new();
        for raw in &select.group_by {
            let item = self.transform_grouping_item(raw, targets, sort, &mut keys)?;
            if has_sets {
                product = item
                    .expand()
                    .and_then(|sets| cross_product(&product, &sets))
                    .ok_or_else(|| too_many_sets_error(raw))?;
                items.push(item);
            }
        }
        if !has_sets {
            return Ok((keys, None, None));
        }
        // Sort shorter sets first. GROUP BY DISTINCT drops duplicates.
        product.sort_by_key(Vec::len);
        if select.group_distinct {
            let mut seen: Vec<Vec<usize>> = Vec::new();
            product.retain(|set| {
                let mut sorted = set.clone();
                sorted.sort_unstable();
                let new = !seen.contains(&sorted);
                seen.push(sorted);
                new
            });
        }
        Ok((
            keys,
            Some(product),
            Some(Box::new(OriginalGroupBy { items, is_distinct: select.group_distinct })),
        ))
    }

    fn transform_grouping_item(
        &mut self,
        item: &ast::GroupBy,
        targets: &mut TargetList,
        sort: &[SortGroup],
        keys: &mut Vec<SortGroup>,
    ) -> PgResult<GroupingItem> {
        Ok(match item {
            ast::GroupBy::Expr(expr) => {
                GroupingItem::Keys(self.transform_grouping_exprs(expr, targets, sort, keys)?)
            }
            ast::GroupBy::Empty { .. } => GroupingItem::Keys(Vec::new()),
            ast::GroupBy::Rollup { items, .. } => {
                GroupingItem::Rollup(self.transform_grouping_elements(items, targets, sort, keys)?)
            }
            ast::GroupBy::Cube { items, pos } => {
                if items.len() > MAX_CUBE_ELEMENTS {
                    let message = format!("CUBE is limited to {MAX_CUBE_ELEMENTS} elements");
                    return Err(PgError::new(code::TOO_MANY_COLUMNS, message).at(Some(*pos)));
                }
                GroupingItem::Cube(self.transform_grouping_elements(items, targets, sort, keys)?)
            }
            ast::GroupBy::Sets { items, .. } => {
                let mut sets = Vec::new();
                for item in items {
                    match self.transform_grouping_item(item, targets, sort, keys)? {
                        GroupingItem::Sets(inner) => sets.extend(inner),
                        other => sets.push(other),
                    }
                }
                GroupingItem::Sets(sets)
            }
        })
    }

    fn transform_grouping_elements(
        &mut self,
        items: &[ast::Expr],
        targets: &mut TargetList,
        sort: &[SortGroup],
        keys: &mut Vec<SortGroup>,
    ) -> PgResult<Vec<Vec<usize>>> {
        items.iter().map(|item| self.transform_grouping_exprs(item, targets, sort, keys)).collect()
    }

    /// Resolves one GROUP BY expression to indexes of grouping keys. `(a, b)` is a list of two keys.
    fn transform_grouping_exprs(
        &mut self,
        raw: &ast::Expr,
        targets: &mut TargetList,
        sort: &[SortGroup],
        keys: &mut Vec<SortGroup>,
    ) -> PgResult<Vec<usize>> {
        if let ast::Expr::Row { fields, explicit: false, .. } = raw {
            let mut all = Vec::with_capacity(fields.len());
            for field in fields {
                all.extend(self.transform_grouping_exprs(field, targets, sort, keys)?);
            }
            return Ok(union_of_keys(&[all]));
        }
        let target = self.find_target(raw, targets, ParseExprKind::GroupBy)?;
        if let Some(known) = keys.iter().position(|key| key.target == target) {
            return Ok(vec![known]);
        }
        // A key that also appears in ORDER BY takes its sort options from there.
        let key = match sort.iter().find(|key| key.target == target) {
            Some(key) => *key,
            None => self.make_group_key(targets, target, raw.location())?,
        };
        keys.push(key);
        Ok(vec![keys.len() - 1])
    }

    /// Resolves the keys of a window's PARTITION BY. As in SQL99, each key is an expression, never an output column's
    /// name or number.
    pub(crate) fn transform_partition_clause(
        &mut self,
        raw: &[ast::Expr],
        targets: &mut TargetList,
        sort: &[SortGroup],
    ) -> PgResult<Vec<SortGroup>> {
        let mut keys: Vec<SortGroup> = Vec::with_capacity(raw.len());
        for expr in raw {
            let target = self.find_target_sql99(expr, targets, ParseExprKind::WindowPartition)?;
            if keys.iter().any(|key| key.target == target) {
                continue;
            }
            keys.push(match sort.iter().find(|key| key.target == target) {
                Some(key) => *key,
                None => self.make_group_key(targets, target, expr.location())?,
            });
        }
        Ok(keys)
    }
}

/// The cross product of two lists of grouping sets. Returns `None` if it is too large.
fn cross_product(left: &[Vec<usize>], right: &[Vec<usize>]) -> Option<Vec<Vec<usize>>> {
    if left.len().checked_mul(right.len())? > MAX_GROUPING_SETS {
        return None;
    }
    Some(left.iter().flat_map(|a| right.iter().map(|b| union_of_keys(&[a.clone(), b.clone()]))).collect())
}

/// Concatenates lists of grouping key indexes in order, without duplicates.
fn union_of_keys(parts: &[Vec<usize>]) -> Vec<usize> {
    let mut all: Vec<usize> = Vec::new();
    for member in parts.iter().flatten() {
        if !all.contains(member) {
            all.push(*member);
        }
    }
    all
}

fn too_many_sets_error(item: &ast::GroupBy) -> PgError {
    let position = match item {
        ast::GroupBy::Expr(expr) => expr.location(),
        ast::GroupBy::Empty { pos }
        | ast::GroupBy::Rollup { pos, .. }
        | ast::GroupBy::Cube { pos, .. }
        | ast::GroupBy::Sets { pos, .. } => *pos,
    };
    let message = format!("too many grouping sets present (maximum {MAX_GROUPING_SETS})");
    PgError::new(code::STATEMENT_TOO_COMPLEX, message).at(Some(position))
}
