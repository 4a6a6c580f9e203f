//! The conditions on a partitioned table's keys, as `crate::prune` wants them.
//!
//! Those with constants choose partitions before any is opened; `exclusion` then tests each against all conditions. If
//! others remain, the plan chooses again when it runs.

use super::clause::Clause;
use super::equivalence::strip_relabel;
use crate::builder::Builder;
use crate::facts::{PartitionFacts, TreeTable};
use crate::partition::PartitionStrategy;
use crate::planner::inspect;
use crate::planner::level::Level;
use crate::planner::path::Path;
use crate::planner::path::index_paths::over_range;
use crate::planner::plan::sublink::outer_columns;
use crate::prune::{Choice, Comparison, EQUAL, KeyTest, Pruning, Search};
use crate::range::RangeKind;
use redoubt_analyze::properties;
use redoubt_analyze::query::{Call, CallForm, Expr, SubLinkKind};
use redoubt_analyze::visit;
use redoubt_catalog::ddl::FIRST_UNPINNED_OID;
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::collation::{for_order, is_pattern_family};
use redoubt_functions::types::INT8;
use redoubt_functions::{Datum, Oid};
use std::collections::HashMap;
use std::rc::Rc;

impl Builder<'_> {
    /// The leaves below a partitioned table that may have rows which satisfy the conditions on `range`.
    pub(crate) fn partitions_for(
        &self,
        range: usize,
        relid: Oid,
        clauses: &[Rc<Clause>],
    ) -> PgResult<Vec<TreeTable>> {
        let facts = self.ctx.catalog.partition_facts(relid)?;
        let mut finder = Finder::new(self, range, clauses, &is_constant);
        let key = finder.key(&facts)?;
        let awaits_value = |clause: &Rc<Clause>| {
            has_parameter(&clause.expr) && visit::any(&clause.expr, &mut |node, _| Some(node) == key.as_ref())
        };
        if clauses.iter().any(awaits_value) {
            self.prunable_partitions.update(|count| count + facts.partitions.len());
            if self.prunable_partitions.get() > self.ctx.settings.max_prunable_partitions {
                return Err(PgError::new(
                    code::PROGRAM_LIMIT_EXCEEDED,
                    "too many partitions for a generic plan",
                ));
            }
        }
        let tests = finder.tests(&facts)?;
        let values: Vec<Datum> = finder.operands.into_iter().filter_map(constant).cloned().collect();
        let mut leaves = Vec::new();
        for place in (Search { facts: &facts, values: &values, env: self.ctx.env }).places(&tests)? {
            match &facts.partitions[facts.table.in_order()[place]] {
                table if table.relkind == 'p' => {
                    leaves.extend(self.partitions_for(range, table.relid, clauses)?)
                }
                table => leaves.push(table.clone()),
            }
        }
        Ok(leaves)
    }

    /// How many of an item's `scans` run for one outer row: those of one partition, if a join gives the key.
    pub(crate) fn scans_under(&self, item: usize, joins: &[Rc<Clause>], scans: usize) -> PgResult<usize> {
        let RangeKind::Relation { relid, relkind: 'p', .. } = self.ranges[item].kind else {
            return Ok(scans);
        };
        let (facts, own) =
            (self.ctx.catalog.partition_facts(relid)?, crate::planner::relset::RelSet::single(item));
        let is_outer = |_: &Call, operand: &Expr| {
            !inspect::mentions(operand, &own)
                && !properties::is_volatile(operand)
                && !visit::any(operand, &mut |node, _| matches!(node, Expr::SubLink(_)))
        };
        let tests = Finder::new(self, item, joins, &is_outer).tests(&facts)?;
        let has_key =
            tests.iter().any(|test| matches!(test, KeyTest::Compare(Comparison { strategy: EQUAL, .. })));
        Ok(if has_key && facts.key.columns.len() == 1 {
            scans.div_ceil(facts.partitions.len())
        } else {
            scans
        })
    }

    /// How to choose among the scans of an item's partitions when they start, if more is known then. `joins` are the
    /// conditions with other relations that all of them test.
    pub(crate) fn pruning(
        &mut self,
        level: &Level,
        item: usize,
        scans: &[Rc<Path>],
        joins: &[Rc<Clause>],
    ) -> PgResult<Option<Box<Pruning>>> {
        let RangeKind::Relation { relid, relkind: 'p', .. } = self.ranges[item].kind else { return Ok(None) };
        let own = level.tree_restrictions.iter().filter(|(range, _)| *range == item).flat_map(|(_, own)| own);
        let clauses: Vec<Rc<Clause>> = own.chain(joins).cloned().collect();
        let table = |(place, scan): (usize, &Rc<Path>)| match self.ranges[scan.relids.singleton()?].kind {
            RangeKind::Relation { relid, relkind: 'r' | 'f', .. } => Some((relid, place)),
            _ => None,
        };
        let Some(children) = scans.iter().enumerate().map(table).collect() else { return Ok(None) };
        let varies = |node: &Expr| match node {
            Expr::Var(var) => level.locals.contains(var.rt) && !scans[0].outer.contains(var.rt),
            Expr::SubLink(link) => {
                !matches!(link.kind, SubLinkKind::Expr | SubLinkKind::Array)
                    || !outer_columns(&link.query).is_empty()
            }
            _ => false,
        };
        let is_known = |call: &Call, operand: &Expr| {
            !call.properties.is_volatile()
                && !properties::is_volatile(operand)
                && !visit::any(operand, &mut |node, _| varies(node))
        };
        let mut finder = Finder::new(self, item, &clauses, &is_known);
        let root = finder.choice(relid, &children)?;
        let Finder { operands, has_unknown: true, .. } = finder else { return Ok(None) };
        let mark = self.trail_mark();
        let operands = operands.into_iter().map(|operand| self.compile(operand)).collect::<PgResult<_>>()?;
        self.name_subplans(&mut [], mark);
        Ok(Some(Box::new(Pruning { operands, root })))
    }
}

/// Finds the tests of keys among the conditions on one item of FROM.
struct Finder<'f, 'c> {
    builder: &'f Builder<'f>,
    range: usize,
    clauses: &'c [Rc<Clause>],
    /// Whether an operator with this operand can be used.
    is_known: &'f dyn Fn(&Call, &Expr) -> bool,
    operands: Vec<&'c Expr>,
    /// Some test cannot be made while planning.
    has_unknown: bool,
}

impl<'f, 'c> Finder<'f, 'c> {
    fn new(
        builder: &'f Builder<'f>,
        range: usize,
        clauses: &'c [Rc<Clause>],
        is_known: &'f dyn Fn(&Call, &Expr) -> bool,
    ) -> Self {
        Finder { builder, range, clauses, is_known, operands: Vec::new(), has_unknown: false }
    }

    /// The tree below a partitioned table. `children` has the places of the leaves' scans.
    fn choice(&mut self, relid: Oid, children: &HashMap<Oid, usize>) -> PgResult<Choice> {
        let facts = self.builder.ctx.catalog.partition_facts(relid)?;
        let mut partitions = Vec::with_capacity(facts.partitions.len());
        for table in facts.table.in_order().iter().map(|at| &facts.partitions[*at]) {
            partitions.push(match table.relkind {
                'p' => self.choice(table.relid, children)?,
                _ => Choice::Child(children.get(&table.relid).copied()),
            });
        }
        Ok(Choice::Among { tests: self.tests(&facts)?, facts, partitions })
    }

    /// The key's first column over the item; nothing if pruning is off.
    fn key(&self, facts: &PartitionFacts) -> PgResult<Option<Expr>> {
        let RangeKind::Relation { desc, .. } = &self.builder.ranges[self.range].kind else { return Ok(None) };
        let mut key = facts.key.columns[0].expr.clone();
        crate::planner::over_columns(&mut key, &facts.desc, desc);
        self.builder.fold_key(&mut key)?;
        Ok(self
            .builder
            .ctx
            .settings
            .enable_partition_pruning
            .then(|| strip_relabel(&over_range(&key, self.range)).clone()))
    }

    fn tests(&mut self, facts: &PartitionFacts) -> PgResult<Vec<KeyTest>> {
        let (column, mut tests) = (&facts.key.columns[0], Vec::new());
        let is_searchable = (facts.key.strategy != PartitionStrategy::Hash || facts.key.columns.len() == 1)
            && column.tells_partition(self.builder.ctx.env)?;
        if let Some(key) = self.key(facts)?.filter(|_| is_searchable) {
            self.clauses.iter().try_for_each(|clause| self.add(facts, &key, &clause.expr, &mut tests))?;
        }
        Ok(tests)
    }

    fn add(
        &mut self,
        facts: &PartitionFacts,
        key: &Expr,
        condition: &'c Expr,
        tests: &mut Vec<KeyTest>,
    ) -> PgResult<()> {
        match condition {
            Expr::And(parts) => parts.iter().try_for_each(|part| self.add(facts, key, part, tests))?,
            Expr::Or(parts) => {
                let (before, mut arms) = (self.operands.len(), Vec::new());
                for part in parts {
                    let mut arm = Vec::new();
                    self.add(facts, key, part, &mut arm)?;
                    if arm.is_empty() {
                        // It may guard the other arms' operands, so that those must not be computed.
                        self.operands.truncate(before);
                        return Ok(());
                    }
                    arms.push(arm);
                }
                tests.push(KeyTest::Or(arms));
            }
            Expr::ScalarArrayOp { call, any: true } if strip_relabel(&call.args[0]) == key => {
                tests.extend(self.comparison(facts, key, call)?.map(KeyTest::CompareAny));
            }
            Expr::Call(call) => tests.extend(self.comparison(facts, key, call)?.map(KeyTest::Compare)),
            _ => {}
        }
        Ok(())
    }

    fn comparison(
        &mut self,
        facts: &PartitionFacts,
        key: &Expr,
        call: &'c Call,
    ) -> PgResult<Option<Comparison>> {
        // A user's function may order values in any way.
        let (&CallForm::Operator { oid, .. }, [_, _], Some(function)) =
            (&call.form, &call.args[..], call.function)
        else {
            return Ok(None);
        };
        let side = call.args.iter().position(|arg| strip_relabel(arg) == key);
        let Some(side) = side.filter(|side| (self.is_known)(call, &call.args[1 - side])) else {
            return Ok(None);
        };
        let (ctx, column) = (self.builder.ctx, &facts.key.columns[0]);
        let members = ctx.catalog.btree_members(oid)?;
        let Some(member) = members.first() else { return Ok(None) };
        let arg_types = [member.left_type, member.right_type];
        let (strategy, function, arg_types) = if facts.key.strategy == PartitionStrategy::Hash {
            // Within a family, equal values of all types have the same hash code. Only a built-in function can be called here.
            let is_member = call.input_collation == column.collation
                && ctx.catalog.strategy(oid, column.family)?.is_some();
            let own_type = if arg_types[0] == arg_types[1] { column.type_oid } else { arg_types[1 - side] };
            match ctx.catalog.extended_hash(column.family, arg_types[1 - side])? {
                Some((function, proc_oid))
                    if is_member
                        && (proc_oid < FIRST_UNPINNED_OID
                            || ctx
                                .catalog
                                .proc(proc_oid)?
                                .is_some_and(|proc| &*proc.source == crate::partition::FORMAT_4_HASH)) =>
                {
                    (EQUAL, function, [own_type, INT8])
                }
                _ => return Ok(None),
            }
        } else {
            let collation = if is_pattern_family(member.family) { 0 } else { call.input_collation };
            if member.family != column.family || for_order(ctx.env, collation).ok() != Some(column.collator) {
                return Ok(None);
            }
            (if side == 0 { member.strategy } else { 2 * EQUAL - member.strategy }, function, arg_types)
        };
        let value = &call.args[1 - side];
        self.has_unknown |= !is_constant(call, value);
        // The tables of one level ask for the same operands in turn.
        let shared = self.operands.iter().take(SHARED_OPERANDS).position(|known| std::ptr::eq(*known, value));
        let operand = shared.unwrap_or(self.operands.len());
        self.operands.extend(shared.is_none().then_some(value));
        Ok(Some(Comparison { strategy, operand, function, arg_types, commuted: side == 1 }))
    }
}

/// Operands that are searched for one to share: a long OR must not cost its square.
const SHARED_OPERANDS: usize = 32;

fn is_constant(call: &Call, operand: &Expr) -> bool {
    call.properties.is_immutable() && constant(operand).is_some()
}

fn constant(expr: &Expr) -> Option<&Datum> {
    if let Expr::Const { value, .. } = strip_relabel(expr) { Some(value) } else { None }
}

pub(crate) fn has_parameter(expr: &Expr) -> bool {
    visit::any(expr, &mut |node, _| matches!(node, Expr::Param { .. }))
}
