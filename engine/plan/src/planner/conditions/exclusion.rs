//! Constraint exclusion: skips tables whose constraints contradict the query's conditions
//! (`relation_excluded_by_constraints` in PostgreSQL's plancat.c, `predicate_refuted_by` in predtest.c).

use super::clause::{Clause, as_binary_operator, split_conjuncts};
use super::equivalence::{operator_expr, strip_relabel};
use super::implication::compare_constants;
use super::implication::{as_comparison, implies};
use crate::builder::Builder;
use crate::equal::exprs_equal;
use crate::metadata::{ConstraintExclusion, Rewrite};
use crate::partition::SATISFIES_HASH_PARTITION_OID;
use crate::planner::inspect;
use crate::planner::level::{BaseRelKind, LevelPlanner};
use crate::planner::prep::expand::stored_expr_for_range;
use crate::range::RangeKind;
use redoubt_analyze::TruthTable;
use redoubt_analyze::properties;
use redoubt_analyze::query::*;
use redoubt_analyze::visit;
use redoubt_catalog::RelKind;
use redoubt_error::{PgResult, propagate_transient_error};
use redoubt_functions::collation::nests_bpchar_or_oidvector_domain;
use redoubt_functions::{Datum, interrupts};
use std::cmp::Ordering;
use std::rc::Rc;

/// Strategy number of `=` in B-tree operator families.
const EQUAL_STRATEGY: u8 = 3;

/// The maximum length of an array whose elements are examined individually.
const MAX_ARRAY_ELEMENTS: usize = 100;
/// The maximum number of ORs whose arms are combined with each other in one proof.
const MAX_OR_EXPANSION_DEPTH: usize = 3;
/// The maximum number of ORs that a query may have for constraint exclusion to try combinations of their arms. With
/// more ORs, each is expanded separately, because the number of combinations grows with the cube of the number of ORs.
const MAX_COMBINED_ORS: usize = 4;
/// The maximum number of conditions that are compared with all the others in the search for a contradiction.
const MAX_COMPARED_CONDITIONS: usize = 16;

/// A condition that is known to hold for every row.
struct KnownCondition {
    expr: Expr,
    /// Whether the condition is always true. Otherwise it may also be NULL.
    is_never_null: bool,
}

impl LevelPlanner<'_, '_> {
    /// Whether constraint exclusion applies to a table outside any inheritance tree. A branch of UNION ALL counts as a
    /// partition.
    pub(crate) fn applies_exclusion_to_standalone_tables(&self) -> bool {
        match self.builder.ctx.settings.constraint_exclusion {
            ConstraintExclusion::On => true,
            ConstraintExclusion::Partition => {
                // Nothing enforces a foreign table's constraints.
                let is_local = |range: usize| {
                    !matches!(
                        self.builder.ranges[range].kind,
                        RangeKind::Relation { relkind: RelKind::ForeignTable, .. }
                    )
                };
                self.requested_output.is_union_branch
                    && self.from_rels.only_member().is_some_and(is_local)
                    && self.builder.is_enabled(Rewrite::EmptyRelations)
            }
            ConstraintExclusion::Off => false,
        }
    }

    /// Whether no row of a table can satisfy these conditions. Constraints are examined only if `constraint_exclusion`
    /// allows it.
    pub(crate) fn is_excluded(&mut self, range: usize, clauses: &[Rc<Clause>]) -> PgResult<bool> {
        let setting = self.builder.ctx.settings.constraint_exclusion;
        let parent = self.builder.ranges[range].parent;
        let is_partition = parent.is_some_and(|parent| self.builder.is_partitioned(parent));
        if clauses.iter().any(|clause| inspect::is_false_or_null(&clause.expr)) {
            return Ok(true);
        }
        let looked_at = match setting {
            ConstraintExclusion::On => true,
            _ if is_partition => self.builder.ctx.settings.enable_partition_pruning,
            ConstraintExclusion::Partition => {
                parent.is_some() || self.applies_exclusion_to_standalone_tables()
            }
            ConstraintExclusion::Off => false,
        };
        let BaseRelKind::Table { relid, .. } = self.base_rels[&range].kind else { return Ok(false) };
        if !looked_at || clauses.is_empty() {
            return Ok(false);
        }
        let constraints = self.builder.ctx.catalog.table_constraints(relid)?;
        // Most unions do not split their rows by constraints, so they skip the expensive analysis of long lists.
        let is_thorough = parent.is_some() || setting == ConstraintExclusion::On;
        let is_cheap = |expr: &Expr| is_thorough || !matches!(expr, Expr::Or(_) | Expr::ScalarArrayOp { .. });
        let mut wanted = Vec::with_capacity(clauses.len());
        for clause in clauses.iter().filter(|clause| !properties::is_volatile(&clause.expr)) {
            if is_cheap(&clause.expr)
                || constraints.iter().any(|own| restricts_column_in_condition(&own.expr, &clause.expr))
            {
                split_conjuncts(expand_array_ops(self.builder, &clause.expr)?, &mut wanted);
            }
        }
        let mut known = Vec::new();
        for constraint in constraints {
            let mut parts = Vec::new();
            split_conjuncts(stored_expr_for_range(&constraint.expr, range, self.builder.ctx)?, &mut parts);
            parts.retain(|part| is_still_true_for_stored_rows(self.builder, part));
            for mut part in parts {
                fold_constant_operands(self.builder, &mut part)?;
                let expr = expand_array_ops(self.builder, &part)?;
                if self.is_refuted_by_hash_bound(&expr, &wanted)? {
                    return Ok(true);
                }
                known.push(KnownCondition { expr, is_never_null: constraint.is_never_null });
            }
        }
        // Conditions may contradict each other as well.
        let compared = wanted.iter().filter(|expr| is_cheap(expr)).take(MAX_COMPARED_CONDITIONS);
        known.extend(compared.map(|expr| KnownCondition { expr: expr.clone(), is_never_null: true }));
        self.conditions_contradict(&known, &wanted, 0, MAX_OR_EXPANSION_DEPTH)
    }

    /// Whether a hash partition cannot contain the key values that the conditions require.
    fn is_refuted_by_hash_bound(&mut self, known: &Expr, wanted: &[Expr]) -> PgResult<bool> {
        let Expr::Call(call) = known else { return Ok(false) };
        if call.proc_oid != SATISFIES_HASH_PARTITION_OID {
            return Ok(false);
        }
        let catalog = self.builder.ctx.catalog;
        let Some(&Expr::Const { value: Datum::Oid(parent), .. }) = call.args.first() else {
            return Ok(false);
        };
        // A user's CHECK constraint may call this function with any table's OID.
        let Ok(facts) = propagate_transient_error(catalog.partition_info(parent))? else { return Ok(false) };
        let mut call = call.clone();
        // The key arguments come after the table, the modulus and the remainder.
        for (arg, column) in call.args.iter_mut().skip(3).zip(&facts.key.columns) {
            let ty = arg.ty();
            if let Some(value) = wanted
                .iter()
                .find_map(|condition| TruthTable::from_condition(condition).equivalent_key_value(arg))
            {
                *arg = Expr::Const { value: Datum::Bool(value), ty };
                continue;
            }
            if wanted.contains(&Expr::IsNull { arg: Box::new(arg.clone()), negated: false, row: false }) {
                *arg = Expr::Const { value: Datum::Null, ty };
                continue;
            }
            let mut given = None;
            for condition in wanted {
                // Values of one type have the same hash code if the key's own operator considers them equal.
                let Some((_, operator)) = as_binary_operator(condition) else { continue };
                if catalog.operator_strategy(operator, column.family)?.is_none() {
                    continue;
                }
                given = as_comparison(self.builder, condition)?.filter(|found| {
                    found.strategy == EQUAL_STRATEGY
                        && found.order.type_oid == ty.type_oid
                        && found.order.collator.is_none_or(|collator| collator.deterministic)
                        && exprs_equal(&found.column, arg)
                });
                if given.is_some() {
                    break;
                }
            }
            let Some(given) = given else { return Ok(false) };
            *arg = Expr::Const { value: given.value, ty };
        }
        let mut expr = Expr::Call(call);
        self.builder.fold(&mut expr)?;
        Ok(inspect::constant_bool(&expr) == Some(Some(false)))
    }

    /// Whether the conditions that a table's rows are known to satisfy contradict the query's conditions. ORs from
    /// index `first` on are split into their arms.
    fn conditions_contradict(
        &self,
        known: &[KnownCondition],
        wanted: &[Expr],
        first: usize,
        depth: usize,
    ) -> PgResult<bool> {
        for fact in known {
            interrupts::check()?;
            if self.refutes(&fact.expr, fact.is_never_null, wanted)? {
                return Ok(true);
            }
        }
        if depth == 0 {
            return Ok(false);
        }
        let is_or = |expr: &Expr| matches!(expr, Expr::Or(_));
        let combines = wanted.iter().filter(|expr| is_or(expr)).count() <= MAX_COMBINED_ORS;
        // An OR is impossible if each of its arms is.
        for (at, condition) in wanted.iter().enumerate().skip(first) {
            let Expr::Or(arms) = condition else { continue };
            let beside = wanted[..at].iter().chain(&wanted[at + 1..]);
            let mut others: Vec<Expr> = beside.filter(|expr| combines || !is_or(expr)).cloned().collect();
            let (shared, next) = (others.len(), if combines { at } else { 0 });
            let mut possible = false;
            for arm in arms {
                others.truncate(shared);
                split_conjuncts(arm.clone(), &mut others);
                if !self.conditions_contradict(known, &others, next, depth - 1)? {
                    possible = true;
                    break;
                }
            }
            if !possible {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Whether the condition `known` cannot be true together with all conditions in `wanted`.
    fn refutes(&self, known: &Expr, never_null: bool, wanted: &[Expr]) -> PgResult<bool> {
        match known {
            Expr::And(parts) => {
                for part in parts {
                    if self.refutes(part, never_null, wanted)? {
                        return Ok(true);
                    }
                }
                Ok(false)
            }
            Expr::Or(parts) => {
                for part in parts {
                    if !self.refutes(part, never_null, wanted)? {
                        return Ok(false);
                    }
                }
                Ok(true)
            }
            Expr::Not(excluded) => {
                let conditions: Vec<&Expr> = wanted.iter().collect();
                implies(self.builder, &conditions, excluded)
            }
            _ => {
                for condition in wanted {
                    if is_contradiction(self.builder, known, never_null, condition)? {
                        return Ok(true);
                    }
                }
                Ok(false)
            }
        }
    }
}

/// Folds the calls in a constraint that read no column, such as the cast in `n < 10` on `numeric`. A call that fails is
/// left as it is. Folding the whole constraint would also rewrite the NOT of a default partition's.
fn fold_constant_operands(builder: &Builder<'_>, constraint: &mut Expr) -> PgResult<()> {
    let mut result = Ok(());
    visit::rewrite(constraint, 0, &mut |node, _| {
        let is_constant = matches!(node, Expr::Call(_) | Expr::ArrayCoerce { .. })
            && !visit::any_node(node, &mut |inner, _| matches!(inner, Expr::Var(_)));
        if is_constant && result.is_ok() {
            let mut folded = node.clone();
            result = propagate_transient_error(builder.fold(&mut folded)).map(|outcome| {
                if outcome.is_ok() {
                    *node = folded;
                }
            });
        }
        !is_constant
    });
    result
}

/// Whether a constraint is certain to still be true for the stored rows that once passed it. For example,
/// `expires > now()` is not.
fn is_still_true_for_stored_rows(builder: &Builder<'_>, constraint: &Expr) -> bool {
    let is_exact =
        |var: &Var| matches!(nests_bpchar_or_oidvector_domain(builder.ctx.env, var.type_oid), Ok(false));
    matches!(properties::is_reproducible(constraint, builder.ctx.env), Ok(true))
        && !visit::any_node(constraint, &mut |node, _| matches!(node, Expr::Var(var) if !is_exact(var)))
}

fn is_contradiction(builder: &Builder<'_>, known: &Expr, never_null: bool, wanted: &Expr) -> PgResult<bool> {
    if TruthTable::from_condition(wanted).refutes(TruthTable::from_condition(known), never_null) {
        return Ok(true);
    }
    if let Expr::IsNull { arg, negated: false, row: false } = wanted
        && let Expr::Var(null) = strip_relabel(arg)
    {
        let of_null = |var: &Var| var.rt == null.rt && var.attno == null.attno;
        return Ok(never_null && inspect::rejects_nulls(known, &of_null));
    }
    if let Expr::IsNull { arg, negated: false, row: false } = known
        && let Expr::Var(null) = strip_relabel(arg)
    {
        let of_null = |var: &Var| var.rt == null.rt && var.attno == null.attno;
        return Ok(inspect::rejects_nulls(wanted, &of_null));
    }
    if as_binary_operator(known).is_none() {
        return Ok(false);
    }
    if are_negations(builder, known, wanted)? {
        return Ok(true);
    }
    let Some(b) = as_comparison(builder, wanted)? else { return Ok(false) };
    let Some(a) = as_comparison(builder, known)? else { return Ok(false) };
    if a.family != b.family || !exprs_equal(&a.column, &b.column) {
        return Ok(false);
    }
    let order = compare_constants(builder.ctx.env, &a, &b)?;
    Ok(order.is_some_and(|order| comparisons_contradict(a.strategy, b.strategy, order)))
}

/// Whether two comparisons negate each other, like `x <> 1` and `x = 1`.
fn are_negations(builder: &Builder<'_>, a: &Expr, b: &Expr) -> PgResult<bool> {
    let (Some((one, first)), Some((other, second))) = (as_binary_operator(a), as_binary_operator(b)) else {
        return Ok(false);
    };
    if !builder.collations_have_same_equality(one.input_collation, other.input_collation)
        || !one.args.iter().zip(&other.args).all(|(a, b)| exprs_equal(a, b))
    {
        return Ok(false);
    }
    let facts = builder.ctx.catalog.operator(first)?;
    Ok(facts.is_some_and(|facts| facts.negator == second && second != 0))
}

/// Returns the condition with `x = ANY ('{...}')` expanded to an OR.
fn expand_array_ops(builder: &Builder<'_>, expr: &Expr) -> PgResult<Expr> {
    Ok(match expr {
        Expr::And(parts) => {
            Expr::And(parts.iter().map(|part| expand_array_ops(builder, part)).collect::<PgResult<_>>()?)
        }
        Expr::Or(parts) => {
            Expr::Or(parts.iter().map(|part| expand_array_ops(builder, part)).collect::<PgResult<_>>()?)
        }
        Expr::Not(part) => Expr::Not(Box::new(expand_array_ops(builder, part)?)),
        Expr::ScalarArrayOp { call, any } => {
            expand_array_elements(builder, call, *any)?.unwrap_or_else(|| expr.clone())
        }
        other => other.clone(),
    })
}

fn expand_array_elements(builder: &Builder<'_>, call: &Call, any: bool) -> PgResult<Option<Expr>> {
    let CallForm::Operator { oid, .. } = call.form else { return Ok(None) };
    let values = match strip_relabel(&call.args[1]) {
        Expr::Const { value: Datum::Array(array), ty } if array.elems.len() <= MAX_ARRAY_ELEMENTS => {
            let element = builder.ctx.env.type_info(ty.type_oid)?.map_or(0, |info| info.elem);
            let ty = ColumnType { type_oid: element, typmod: -1, collation: ty.collation };
            array.elems.iter().map(|value| Expr::Const { value: value.clone(), ty }).collect()
        }
        Expr::Array { elements, multidim: false, .. } if elements.len() <= MAX_ARRAY_ELEMENTS => {
            elements.clone()
        }
        _ => Vec::new(),
    };
    let mut parts = Vec::with_capacity(values.len());
    for value in values {
        match operator_expr(builder, oid, call.args[0].clone(), value, call.input_collation)? {
            Some(part) => parts.push(part),
            None => return Ok(None),
        }
    }
    if parts.is_empty() {
        return Ok(None);
    }
    Ok(Some(match (any, parts.len()) {
        (_, 1) => parts.swap_remove(0),
        (true, _) => Expr::Or(parts),
        (false, _) => Expr::And(parts),
    }))
}

/// Whether a constraint other than NOT NULL restricts a column that the condition reads.
fn restricts_column_in_condition(constraint: &Expr, condition: &Expr) -> bool {
    let is_read = |attno: i16| {
        visit::any_node(condition, &mut |node, _| matches!(node, Expr::Var(var) if var.attno == attno))
    };
    !matches!(constraint, Expr::IsNull { negated: true, .. })
        && visit::any_node(constraint, &mut |node, _| matches!(node, Expr::Var(var) if is_read(var.attno)))
}

/// Whether two comparisons of the same value with constants `a` and `b` cannot both be true. `one` and `other` are
/// their B-tree strategies (1 `<`, 2 `<=`, 3 `=`, 4 `>=`, 5 `>`), and `order` is how `a` compares with `b`.
fn comparisons_contradict(one: u8, other: u8, order: Ordering) -> bool {
    match (one, other) {
        (1, 3..=5) | (2, 5) | (3, 5) => order.is_le(),
        (2, 3 | 4) | (3, 4) => order.is_lt(),
        (3..=5, 1) | (5, 2 | 3) => order.is_ge(),
        (3 | 4, 2) | (4, 3) => order.is_gt(),
        (3, 3) => order.is_ne(),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn contradiction_check_for_btree_strategies_matches_brute_force() {
        let holds = |strategy: u8, x: i32, bound: i32| match strategy {
            1 => x < bound,
            2 => x <= bound,
            3 => x == bound,
            4 => x >= bound,
            _ => x > bound,
        };
        for one in 1..=5 {
            for other in 1..=5 {
                for a in -2..=2 {
                    for b in -2..=2 {
                        // Scale the bounds, so that there is always another value between two of them.
                        let possible = (-20..=20).any(|x| holds(one, x, 4 * a) && holds(other, x, 4 * b));
                        let excluded = comparisons_contradict(one, other, a.cmp(&b));
                        assert_eq!(excluded, !possible, "{one} {a} and {other} {b}");
                    }
                }
            }
        }
    }
}
