//! The partitions that a scan may need, found by binary search in the bounds before any of them is opened.
//!
//! Only the first column of a list or range key is looked at, and the answer may have too many: `exclusion` then tests
//! each against all conditions.

use super::clause::Clause;
use super::equivalence::strip_relabel;
use super::implied::{Comparison, order_of_datums};
use super::index_paths::over_range;
use super::inspect;
use super::level::LevelPlanner;
use crate::facts::{PartitionFacts, TreeTable};
use crate::partition::PartitionStrategy;
use crate::range::RangeKind;
use redoubt_analyze::query::Expr;
use redoubt_analyze::visit;
use redoubt_error::PgResult;
use redoubt_functions::types::BPCHAR;
use redoubt_functions::{Datum, Oid};
use std::cell::Cell;
use std::cmp::Ordering;
use std::collections::BTreeSet;
use std::rc::Rc;

/// Places in the order of a table's partitions; `None` for all of them.
type Candidates = Option<BTreeSet<usize>>;

impl LevelPlanner<'_, '_> {
    /// The leaves below a partitioned table that may have rows which satisfy the conditions on `range`.
    pub(super) fn partitions_for(
        &self,
        range: usize,
        relid: Oid,
        clauses: &[Rc<Clause>],
    ) -> PgResult<Vec<TreeTable>> {
        let facts = self.builder.ctx.catalog.partition_facts(relid)?;
        let mut candidates = None;
        if let RangeKind::Relation { desc, .. } = &self.builder.ranges[range].kind
            && self.builder.ctx.settings.enable_partition_pruning
        {
            let mut key = facts.key.columns[0].expr.clone();
            super::over_columns(&mut key, &facts.desc, desc);
            let key = over_range(&key, range);
            let key = strip_relabel(&key);
            let awaits_value = |clause: &Rc<Clause>| {
                has_parameter(&clause.expr) && visit::any(&clause.expr, &mut |node, _| node == key)
            };
            if clauses.iter().any(awaits_value) {
                self.builder.prunable_partitions.update(|count| count + facts.partitions.len());
            }
            if facts.key.strategy != PartitionStrategy::Hash {
                candidates =
                    self.for_all(&facts, key, clauses.iter().map(|clause| &clause.expr).collect())?;
            }
        }
        let order = facts.table.in_order();
        let mut leaves = Vec::new();
        for place in candidates.unwrap_or_else(|| (0..order.len()).collect()) {
            match &facts.partitions[order[place]] {
                table if table.relkind == 'p' => {
                    leaves.extend(self.partitions_for(range, table.relid, clauses)?)
                }
                table => leaves.push(table.clone()),
            }
        }
        Ok(leaves)
    }

    fn for_all(&self, facts: &PartitionFacts, key: &Expr, conditions: Vec<&Expr>) -> PgResult<Candidates> {
        let (mut sets, mut comparisons) = (Vec::new(), Vec::new());
        for condition in conditions {
            match condition {
                Expr::And(parts) => sets.extend(self.for_all(facts, key, parts.iter().collect())?),
                Expr::Or(parts) => sets.extend(self.for_any(facts, key, parts.iter().cloned())?),
                Expr::ScalarArrayOp { call, any: true } => {
                    if let Some(calls) = inspect::element_calls(call) {
                        sets.extend(self.for_any(
                            facts,
                            key,
                            calls.map(|call| Expr::Call(Box::new(call))),
                        )?);
                    }
                }
                _ => comparisons.extend(self.comparison(condition)?),
            }
        }
        let column = &facts.key.columns[0];
        comparisons.retain(|found| {
            found.column == *key && found.family == column.family && found.order.collator == column.collator
        });
        sets.extend(search(facts, &comparisons));
        Ok(sets.into_iter().reduce(|a, b| &a & &b))
    }

    fn for_any(
        &self,
        facts: &PartitionFacts,
        key: &Expr,
        conditions: impl Iterator<Item = Expr>,
    ) -> PgResult<Candidates> {
        let mut all = BTreeSet::new();
        for condition in conditions {
            let Some(found) = self.for_all(facts, key, vec![&condition])? else { return Ok(None) };
            all.extend(found);
        }
        Ok(Some(all))
    }
}

/// The partitions that comparisons of the key with constants leave. Ends count as included.
fn search(facts: &PartitionFacts, comparisons: &[Comparison]) -> Candidates {
    /// Strategy number of `=`; `<` and `<=` are below it, `>=` and `>` above.
    const EQUAL: u8 = 3;
    let column = &facts.key.columns[0];
    // Bounds are sorted by the column's type, which for a domain over char(n) does not ignore blanks.
    if comparisons.is_empty() || (column.class_type == BPCHAR) != (column.type_oid == BPCHAR) {
        return None;
    }
    let comparable = Cell::new(true);
    let locate = |value: &Datum| {
        let mut place = Ordering::Equal;
        for comparison in comparisons {
            match order_of_datums(column.order(), value, &comparison.value) {
                Some(Ordering::Less) if comparison.strategy >= EQUAL => return Ordering::Less,
                Some(Ordering::Greater) if comparison.strategy <= EQUAL => place = Ordering::Greater,
                Some(_) => {}
                None => comparable.set(false),
            }
        }
        place
    };
    let found =
        facts.table.candidates(&locate, comparisons.iter().any(|comparison| comparison.strategy == EQUAL));
    comparable.get().then(|| found.into_iter().collect())
}

pub(super) fn has_parameter(expr: &Expr) -> bool {
    visit::any(expr, &mut |node, _| matches!(node, Expr::Param { .. }))
}
