//! Converts the conditions on a table's partition key into the tests that `crate::prune` uses.
//!
//! Conditions with constants select partitions before any partition is opened. The `exclusion` module then checks each
//! selected partition against all conditions. Conditions whose values are not constant are used to prune again at run
//! time.

use super::clause::Clause;
use super::equivalence::strip_relabel;
use crate::builder::Builder;
use crate::metadata::{MemberTable, PartitionInfo};
use crate::partition::PartitionStrategy;
use crate::planner::inspect;
use crate::planner::level::Level;
use crate::planner::path::Path;
use crate::planner::path::index_paths::rebind_index_expr;
use crate::planner::plan::sublink::outer_columns;
use crate::prune::{BoundSearch, Comparison, EQUAL_STRATEGY, PartitionKeyCondition, PruneNode, Pruning};
use crate::range::RangeKind;
use redoubt_analyze::properties;
use redoubt_analyze::query::{Call, CallForm, Expr, SubLinkKind};
use redoubt_analyze::{TruthTable, visit};
use redoubt_catalog::RelKind;
use redoubt_catalog::ddl::FIRST_UNPINNED_OID;
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::collation::collator_for_type;
use redoubt_functions::types::INT8;
use redoubt_functions::{Datum, Oid};
use redoubt_version::is_built_in;
use std::collections::HashMap;
use std::rc::Rc;

impl Builder<'_> {
    /// Returns the leaf partitions that may contain rows satisfying the conditions on `range`.
    pub(crate) fn prune_partitions(
        &self,
        range: usize,
        relid: Oid,
        clauses: &[Rc<Clause>],
    ) -> PgResult<Vec<MemberTable>> {
        let facts = self.ctx.catalog.partition_info(relid)?;
        let mut finder = PruningTestFinder::new(self, range, clauses, &is_immutable_with_constant);
        let key = finder.key_column_expr(&facts, 0)?;
        let awaits_value = |clause: &Rc<Clause>| {
            has_parameter(&clause.expr)
                && visit::any_node(&clause.expr, &mut |node, _| Some(node) == key.as_ref())
        };
        if clauses.iter().any(awaits_value) {
            self.prunable_partition_count.update(|count| count + facts.partitions.len());
            if self.prunable_partition_count.get() > self.ctx.settings.max_prunable_partitions {
                return Err(PgError::new(
                    code::PROGRAM_LIMIT_EXCEEDED,
                    "too many partitions for a generic plan",
                ));
            }
        }
        let tests = finder.find_key_tests(&facts)?;
        let values: Vec<Datum> = finder.operands.into_iter().filter_map(constant_value).cloned().collect();
        let mut leaves = Vec::new();
        for place in
            (BoundSearch { info: &facts, values: &values, is_operand_unknown: &[], env: self.ctx.env })
                .matching_partitions(&tests)?
        {
            match &facts.partitions[facts.lookup.ordered_partitions()[place]] {
                table if table.relkind == RelKind::PartitionedTable => {
                    leaves.extend(self.prune_partitions(range, table.relid, clauses)?)
                }
                table => leaves.push(table.clone()),
            }
        }
        Ok(leaves)
    }

    /// Returns how many of a partitioned table's `scans` run for one outer row. If the join conditions determine the
    /// partition key, only the scans of one partition run.
    pub(crate) fn scans_per_outer_row(
        &self,
        item: usize,
        joins: &[Rc<Clause>],
        scans: usize,
    ) -> PgResult<usize> {
        let RangeKind::Relation { relid, relkind: RelKind::PartitionedTable, .. } = self.ranges[item].kind
        else {
            return Ok(scans);
        };
        let (facts, own) =
            (self.ctx.catalog.partition_info(relid)?, crate::planner::relset::RelSet::single(item));
        let is_outer = |_: &Call, operand: &Expr| {
            !inspect::references_any_range(operand, &own)
                && !properties::is_volatile(operand)
                && !visit::any_node(operand, &mut |node, _| matches!(node, Expr::SubLink(_)))
        };
        let tests = PruningTestFinder::new(self, item, joins, &is_outer).find_key_tests(&facts)?;
        let is_given = |column: usize| {
            tests.iter().any(|test| matches!(test, PartitionKeyCondition::Compare(test) if test.column == column && test.strategy == EQUAL_STRATEGY))
        };
        Ok(if (0..facts.key.columns.len()).all(is_given) {
            scans.div_ceil(facts.partitions.len())
        } else {
            scans
        })
    }

    /// Builds the run-time pruning for the scans of a table's partitions, if values that are unknown at planning time
    /// can exclude more partitions. `joins` are the join conditions that all the scans test.
    pub(crate) fn runtime_pruning(
        &mut self,
        level: &Level,
        item: usize,
        scans: &[Rc<Path>],
        joins: &[Rc<Clause>],
    ) -> PgResult<Option<Box<Pruning>>> {
        let RangeKind::Relation { relid, relkind: RelKind::PartitionedTable, .. } = self.ranges[item].kind
        else {
            return Ok(None);
        };
        let own = level
            .inheritance_restrictions
            .iter()
            .filter(|(range, _)| *range == item)
            .flat_map(|(_, own)| own);
        let clauses: Vec<Rc<Clause>> = own.chain(joins).cloned().collect();
        let table = |(place, scan): (usize, &Rc<Path>)| match self.ranges[scan.relids.only_member()?].kind {
            RangeKind::Relation { relid, relkind: RelKind::Table | RelKind::ForeignTable, .. } => {
                Some((relid, place))
            }
            _ => None,
        };
        let Some(children) = scans.iter().enumerate().map(table).collect() else { return Ok(None) };
        let varies = |node: &Expr| match node {
            Expr::Var(var) => {
                level.local_rt_indexes.contains(var.rt) && !scans[0].required_outer.contains(var.rt)
            }
            Expr::SubLink(link) => {
                !matches!(link.kind, SubLinkKind::Expr | SubLinkKind::Array)
                    || !outer_columns(&link.query).is_empty()
            }
            _ => false,
        };
        let is_known = |call: &Call, operand: &Expr| {
            !call.properties.is_volatile()
                && !properties::is_volatile(operand)
                && !visit::any_node(operand, &mut |node, _| varies(node))
        };
        let mut finder = PruningTestFinder::new(self, item, &clauses, &is_known);
        let root = finder.pruning_tree(relid, &children)?;
        let PruningTestFinder { operands, has_runtime_test: true, .. } = finder else { return Ok(None) };
        let operand_needs_outer_row =
            operands.iter().map(|operand| has_column_or_subquery(operand)).collect();
        let may_ignore_error = operands.iter().map(|operand| can_evaluate_early(operand)).collect();
        let mark = self.compiled_subplan_count();
        let operands = operands.into_iter().map(|operand| self.compile(operand)).collect::<PgResult<_>>()?;
        self.replace_sublinks_with_subplans(&mut [], mark);
        Ok(Some(Box::new(Pruning {
            operands,
            operand_needs_outer_row,
            ignores_error_by_operand: may_ignore_error,
            root,
        })))
    }
}

/// Finds the partition key tests among the conditions on one FROM item.
struct PruningTestFinder<'f, 'c> {
    builder: &'f Builder<'f>,
    rt_index: usize,
    clauses: &'c [Rc<Clause>],
    /// Decides whether an operator call with this operand can be used for pruning.
    is_usable_for_pruning: &'f dyn Fn(&Call, &Expr) -> bool,
    operands: Vec<&'c Expr>,
    /// Whether some test cannot be evaluated at planning time.
    has_runtime_test: bool,
}

impl<'f, 'c> PruningTestFinder<'f, 'c> {
    fn new(
        builder: &'f Builder<'f>,
        rt_index: usize,
        clauses: &'c [Rc<Clause>],
        is_usable: &'f dyn Fn(&Call, &Expr) -> bool,
    ) -> Self {
        PruningTestFinder {
            builder,
            rt_index,
            clauses,
            is_usable_for_pruning: is_usable,
            operands: Vec::new(),
            has_runtime_test: false,
        }
    }

    /// Builds the pruning tree of a partitioned table. `children` maps each leaf partition to the index of its scan.
    fn pruning_tree(&mut self, relid: Oid, children: &HashMap<Oid, usize>) -> PgResult<PruneNode> {
        let info = self.builder.ctx.catalog.partition_info(relid)?;
        let mut partitions = Vec::with_capacity(info.partitions.len());
        for table in info.lookup.ordered_partitions().iter().map(|at| &info.partitions[*at]) {
            partitions.push(match table.relkind {
                RelKind::PartitionedTable => self.pruning_tree(table.relid, children)?,
                _ => PruneNode::Child(children.get(&table.relid).copied()),
            });
        }
        Ok(PruneNode::Partitioned { tests: self.find_key_tests(&info)?, info, partitions })
    }

    /// Returns one key column as an expression over the FROM item, or `None` if pruning is disabled.
    fn key_column_expr(&self, facts: &PartitionInfo, column: usize) -> PgResult<Option<Expr>> {
        let RangeKind::Relation { desc, .. } = &self.builder.ranges[self.rt_index].kind else {
            return Ok(None);
        };
        let mut key = facts.key.columns[column].expr.clone();
        crate::planner::map_columns_by_name(&mut key, &facts.desc, desc);
        self.builder.fold_key_expr(&mut key)?;
        Ok(self
            .builder
            .ctx
            .settings
            .enable_partition_pruning
            .then(|| strip_relabel(&rebind_index_expr(&key, self.rt_index)).clone()))
    }

    fn find_key_tests(&mut self, facts: &PartitionInfo) -> PgResult<Vec<PartitionKeyCondition>> {
        let (mut keys, mut tests) = (Vec::new(), Vec::new());
        for (at, column) in facts.key.columns.iter().enumerate() {
            if column.can_infer_partition(self.builder.ctx.env)? {
                keys.extend(self.key_column_expr(facts, at)?.map(|key| (at, key)));
            }
        }
        let (operands, had_unknown) = (self.operands.len(), self.has_runtime_test);
        self.clauses
            .iter()
            .try_for_each(|clause| self.add_condition_tests(facts, &keys, &clause.expr, &mut tests))?;
        // Drop the operands of a search that cannot exclude any partition, so that they are not computed.
        let needed = if facts.key.strategy == PartitionStrategy::Hash { facts.key.columns.len() } else { 1 };
        if !(0..needed).all(|column| tests.iter().any(|test| test.restricts_column(column))) {
            tests.retain(|test| matches!(test, PartitionKeyCondition::IsNullOrBoolean { .. }));
            self.operands.truncate(operands);
            self.has_runtime_test = had_unknown;
        }
        Ok(tests)
    }

    fn add_condition_tests(
        &mut self,
        facts: &PartitionInfo,
        keys: &[(usize, Expr)],
        condition: &'c Expr,
        tests: &mut Vec<PartitionKeyCondition>,
    ) -> PgResult<()> {
        match condition {
            Expr::And(parts) => {
                parts.iter().try_for_each(|part| self.add_condition_tests(facts, keys, part, tests))?
            }
            Expr::Or(parts) => {
                let (before, mut arms) = (self.operands.len(), Vec::new());
                for part in parts {
                    let mut arm = Vec::new();
                    self.add_condition_tests(facts, keys, part, &mut arm)?;
                    if arm.is_empty() {
                        // This arm may guard the operands of the other arms, so those must not be computed.
                        self.operands.truncate(before);
                        return Ok(());
                    }
                    arms.push(arm);
                }
                tests.push(PartitionKeyCondition::Or(arms));
            }
            _ => {
                for (column, key) in keys {
                    tests.extend(self.column_test(facts, *column, key, condition)?);
                }
            }
        }
        Ok(())
    }

    fn column_test(
        &mut self,
        facts: &PartitionInfo,
        column: usize,
        key: &Expr,
        condition: &'c Expr,
    ) -> PgResult<Option<PartitionKeyCondition>> {
        if facts.key.columns[column].family == BOOL_BTREE_FAMILY {
            let (all, table) = ([Some(false), Some(true), None], TruthTable::from_condition(condition));
            let is = |value: Option<bool>| {
                vec![PartitionKeyCondition::IsNullOrBoolean {
                    column,
                    value: value.map_or(Datum::Null, Datum::Bool),
                }]
            };
            let arms =
                Vec::from_iter(all.into_iter().filter(|value| table.can_be_true_when(key, *value)).map(is));
            if arms.len() < all.len() {
                return Ok(Some(PartitionKeyCondition::Or(arms)));
            }
        }
        Ok(match condition {
            Expr::IsNull { arg, negated: false, row: false } if strip_relabel(arg) == key => {
                Some(PartitionKeyCondition::IsNullOrBoolean { column, value: Datum::Null })
            }
            Expr::ScalarArrayOp { call, any: true } if strip_relabel(&call.args[0]) == key => {
                self.as_key_comparison(facts, column, key, call)?.map(PartitionKeyCondition::CompareAny)
            }
            Expr::Call(call) => {
                self.as_key_comparison(facts, column, key, call)?.map(PartitionKeyCondition::Compare)
            }
            _ => None,
        })
    }

    fn as_key_comparison(
        &mut self,
        facts: &PartitionInfo,
        at: usize,
        key: &Expr,
        call: &'c Call,
    ) -> PgResult<Option<Comparison>> {
        // A user-defined function may order values in any way.
        let (&CallForm::Operator { oid, .. }, [_, _], Some(function)) =
            (&call.form, &call.args[..], call.function)
        else {
            return Ok(None);
        };
        let side = call.args.iter().position(|arg| strip_relabel(arg) == key);
        let Some(side) = side.filter(|side| (self.is_usable_for_pruning)(call, &call.args[1 - side])) else {
            return Ok(None);
        };
        let (ctx, column) = (self.builder.ctx, &facts.key.columns[at]);
        // The condition on another column may prevent all rows from reaching an operand that fails.
        let is_hashed_with_others =
            facts.key.strategy == PartitionStrategy::Hash && facts.key.columns.len() > 1;
        if (at > 0 || is_hashed_with_others) && !can_evaluate_early(&call.args[1 - side]) {
            return Ok(None);
        }
        let members = ctx.catalog.btree_members(oid)?;
        let Some(member) = members.first() else { return Ok(None) };
        let arg_types = [member.left_type, member.right_type];
        let (strategy, function, arg_types) = if facts.key.strategy == PartitionStrategy::Hash {
            // Within a family, equal values of all types have the same hash code. Only a built-in function can be
            // called here.
            let is_member = call.input_collation == column.collation
                && ctx.catalog.operator_strategy(oid, column.family)?.is_some();
            let own_type = if arg_types[0] == arg_types[1] { column.type_oid } else { arg_types[1 - side] };
            match ctx.catalog.extended_hash_function(column.family, arg_types[1 - side])? {
                Some((function, proc_oid))
                    if is_member
                        && (proc_oid < FIRST_UNPINNED_OID
                            || ctx.catalog.proc(proc_oid)?.is_some_and(|proc| {
                                crate::partition::OLD_HASH_FUNCTIONS.contains(&&*proc.prosrc)
                            })) =>
                {
                    (EQUAL_STRATEGY, function, [own_type, INT8])
                }
                _ => return Ok(None),
            }
        } else {
            let collation =
                if ctx.catalog.is_pattern_ops_family(member.family)? { 0 } else { call.input_collation };
            if member.family != column.family
                || collator_for_type(ctx.env, column.type_oid, collation).ok() != Some(column.collator)
            {
                return Ok(None);
            }
            (
                if side == 0 { member.strategy } else { 2 * EQUAL_STRATEGY - member.strategy },
                function,
                arg_types,
            )
        };
        let value = &call.args[1 - side];
        self.has_runtime_test |= !is_immutable_with_constant(call, value);
        // The tables of one partitioning level request the same operands in turn, so share them.
        let shared = self
            .operands
            .iter()
            .take(MAX_OPERANDS_SEARCHED_FOR_REUSE)
            .position(|known| std::ptr::eq(*known, value));
        let operand_index = shared.unwrap_or(self.operands.len());
        self.operands.extend(shared.is_none().then_some(value));
        Ok(Some(Comparison {
            column: at,
            strategy,
            operand_index,
            function,
            arg_types,
            is_commuted: side == 1,
        }))
    }
}

/// The maximum number of earlier operands that are searched for an equal one to reuse, so that a long OR does not take
/// quadratic time.
const MAX_OPERANDS_SEARCHED_FOR_REUSE: usize = 32;
/// `pg_opfamily.oid` of `bool_ops`.
const BOOL_BTREE_FAMILY: Oid = 424;

fn has_column_or_subquery(operand: &Expr) -> bool {
    visit::any_node(operand, &mut |node, _| matches!(node, Expr::Var(_) | Expr::SubLink(_)))
}

/// Whether a pruning operand can be evaluated before it is known to be needed. That is safe if any error can only come
/// from built-in code that leaves nothing to roll back.
fn can_evaluate_early(operand: &Expr) -> bool {
    let is_harmless = |call: &Call| {
        let is_pure = call.properties.is_immutable() && call.function.is_some();
        call.is_safe_to_evaluate_early() || is_pure && call.arg_types.iter().copied().all(is_built_in)
    };
    !visit::any_node(operand, &mut |node, depth| match node {
        _ if !properties::node_can_fail(node) => false,
        // A subquery that has failed cannot run again.
        _ if depth > 0 => true,
        Expr::SubLink(link) => {
            !link.query.rtable.is_empty()
                || link.query.limit_count.is_some()
                || link.query.limit_offset.is_some()
        }
        Expr::Call(call) => !is_harmless(call),
        Expr::CoerceViaIo { arg, ty, .. } => !is_built_in(arg.ty().type_oid) || !is_built_in(ty.type_oid),
        Expr::Array { .. } | Expr::ArrayCoerce { .. } | Expr::FieldSelect { .. } | Expr::MinMax { .. } => {
            !is_built_in(node.ty().type_oid)
        }
        _ => true,
    })
}

fn is_immutable_with_constant(call: &Call, operand: &Expr) -> bool {
    call.properties.is_immutable() && constant_value(operand).is_some()
}

fn constant_value(expr: &Expr) -> Option<&Datum> {
    if let Expr::Const { value, .. } = strip_relabel(expr) { Some(value) } else { None }
}

pub(crate) fn has_parameter(expr: &Expr) -> bool {
    visit::any_node(expr, &mut |node, _| matches!(node, Expr::Param { .. }))
}
