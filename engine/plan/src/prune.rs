//! Partition pruning: searches the bounds for the partitions that conditions on the key allow. This runs at planning
//! time for constants, and whenever a scan starts for all other values.
//!
//! The result may include too many partitions, but never too few.

use crate::metadata::PartitionInfo;
use crate::partition::{HASH_SEED, KeyIntervals, PartitionStrategy, combine_hashes};
use crate::planner::conditions::implication::compare_datums;
use crate::program::CompiledValue;
use redoubt_error::{PgError, PgResult, propagate_transient_error};
use redoubt_functions::{CallContext, Datum, Env, Oid, ScalarFn, types};
use std::cell::Cell;
use std::cmp::Ordering;
use std::collections::BTreeSet;
use std::sync::Arc;

/// The strategy number of `<` in B-tree operator families.
const LESS_STRATEGY: u8 = 1;
pub(crate) const EQUAL_STRATEGY: u8 = 3;
const GREATER_STRATEGY: u8 = 5;
/// The maximum number of combinations of value lists and OR arms that pruning examines for a multi-column partition
/// key.
const MAX_KEY_COMBINATIONS: usize = 256;

/// The run-time pruning of an Append or Merge Append, which selects the children to scan.
#[derive(Debug)]
pub struct Pruning {
    /// The values that the keys are compared with.
    pub operands: Vec<CompiledValue>,
    /// For each operand, whether computing it needs an outer row or a subquery.
    pub(crate) operand_needs_outer_row: Vec<bool>,
    /// For each operand, whether pruning may ignore an error in computing it. The partition scans raise the error again
    /// if a row reaches the condition with that operand.
    pub(crate) ignores_error_by_operand: Vec<bool>,
    pub(crate) root: PruneNode,
}

impl Pruning {
    /// Whether an operand needs an outer row or a subquery.
    pub fn depends_on_rows(&self) -> bool {
        self.operand_needs_outer_row.contains(&true)
    }

    /// Returns the indexes of the children that may have matching rows, in ascending order.
    ///
    /// # Errors
    /// Fails if a hash function fails, or if `compute` fails for an operand whose errors cannot be ignored.
    pub fn select_children<'a>(
        &'a self,
        compute: impl FnMut(&'a CompiledValue) -> PgResult<Datum>,
        env: &dyn Env,
    ) -> PgResult<Vec<usize>> {
        self.select_with_known_operands(Vec::new(), compute, env)
    }

    /// Selects the children like [`Pruning::select_children`], but uses only the operands that are known before the
    /// first row. Every later selection is a subset of this one.
    ///
    /// # Errors
    /// The same as [`Pruning::select_children`].
    pub fn select_children_at_start<'a>(
        &'a self,
        compute: impl FnMut(&'a CompiledValue) -> PgResult<Datum>,
        env: &dyn Env,
    ) -> PgResult<Vec<usize>> {
        self.select_with_known_operands(self.operand_needs_outer_row.clone(), compute, env)
    }

    fn select_with_known_operands<'a>(
        &'a self,
        mut is_unknown: Vec<bool>,
        mut compute: impl FnMut(&'a CompiledValue) -> PgResult<Datum>,
        env: &dyn Env,
    ) -> PgResult<Vec<usize>> {
        let mut values = vec![Datum::Null; self.operands.len()];
        for (at, operand) in self.operands.iter().enumerate() {
            if is_unknown.get(at) == Some(&true) {
                continue;
            }
            match propagate_transient_error(compute(operand))? {
                Err(_) if self.ignores_error_by_operand[at] => {
                    is_unknown.resize(values.len(), false);
                    is_unknown[at] = true;
                }
                value => values[at] = value?,
            }
        }
        self.select_partitions_by_values(&values, &is_unknown, env)
    }

    fn select_partitions_by_values(
        &self,
        values: &[Datum],
        is_unknown: &[bool],
        env: &dyn Env,
    ) -> PgResult<Vec<usize>> {
        let (mut chosen, mut open) = (Vec::new(), vec![&self.root]);
        while let Some(choice) = open.pop() {
            match choice {
                PruneNode::Child(place) => chosen.extend(place),
                PruneNode::Partitioned { info, tests, partitions } => {
                    let places = BoundSearch { info, values, is_operand_unknown: is_unknown, env }
                        .matching_partitions(tests)?;
                    open.extend(places.into_iter().map(|place| &partitions[place]));
                }
            }
        }
        chosen.sort_unstable();
        Ok(chosen)
    }
}

/// One table of the partition tree that is pruned.
#[derive(Debug)]
pub(crate) enum PruneNode {
    /// A leaf partition, with the index of the child that scans it. `None` if planning already excluded it.
    Child(Option<usize>),
    /// A partitioned table, with its partitions in the order of their bounds.
    Partitioned { info: Arc<PartitionInfo>, tests: Vec<PartitionKeyCondition>, partitions: Vec<PruneNode> },
}

/// A condition on the partition key.
#[derive(Debug)]
pub(crate) enum PartitionKeyCondition {
    Compare(Comparison),
    /// A comparison with any element of an array operand.
    CompareAny(Comparison),
    /// An OR, which is true if all tests of some arm are.
    Or(Vec<Vec<PartitionKeyCondition>>),
    /// A test that a key column is NULL, or that it has a given boolean value.
    IsNullOrBoolean {
        column: usize,
        value: Datum,
    },
}

impl PartitionKeyCondition {
    /// Whether the test restricts this key column. An OR does so only if all its arms do.
    pub(crate) fn restricts_column(&self, column: usize) -> bool {
        match self {
            PartitionKeyCondition::Compare(test) | PartitionKeyCondition::CompareAny(test) => {
                test.column == column
            }
            PartitionKeyCondition::Or(arms) => {
                arms.iter().all(|arm| arm.iter().any(|test| test.restricts_column(column)))
            }
            PartitionKeyCondition::IsNullOrBoolean { column: own, .. } => *own == column,
        }
    }
}

/// A comparison of the form `key op operand`.
#[derive(Debug)]
pub(crate) struct Comparison {
    /// The index of the column in the partition key.
    pub column: usize,
    pub strategy: u8,
    /// The index of the comparison's operand in the list of operand values.
    pub operand_index: usize,
    /// For hash partitioning, the operand's hash function. Otherwise the operator's function, which is called if the
    /// operand's type differs from the key column's.
    pub function: ScalarFn,
    pub arg_types: [Oid; 2],
    /// Whether the key is the operator's second argument.
    pub is_commuted: bool,
}

/// A set of partitions, as positions in the order of their bounds. `None` means all partitions.
type CandidatePartitions = Option<BTreeSet<usize>>;

pub(crate) struct BoundSearch<'a> {
    pub info: &'a PartitionInfo,
    pub values: &'a [Datum],
    /// For each operand value, whether it is unknown and must not be used. Empty if all may be used.
    pub is_operand_unknown: &'a [bool],
    pub env: &'a dyn Env,
}

/// A test of one column against one value.
#[derive(Clone, Copy)]
struct ColumnRestriction<'a> {
    column: usize,
    value: &'a Datum,
    /// The comparison, or `None` for [`PartitionKeyCondition::IsNullOrBoolean`].
    key_comparison: Option<&'a Comparison>,
}

impl<'a> ColumnRestriction<'a> {
    fn new(test: &'a Comparison, value: &'a Datum) -> Self {
        ColumnRestriction { column: test.column, value, key_comparison: Some(test) }
    }

    fn btree_strategy(&self) -> u8 {
        self.key_comparison.map_or(EQUAL_STRATEGY, |test| test.strategy)
    }
}

/// A set of alternative tests, of which at least one must hold.
#[derive(Clone, Copy)]
enum AlternativeTests<'a> {
    Elements(&'a Comparison, &'a [Datum]),
    OrBranches(&'a [Vec<PartitionKeyCondition>]),
}

impl AlternativeTests<'_> {
    fn count(&self) -> usize {
        match self {
            AlternativeTests::Elements(_, values) => values.len(),
            AlternativeTests::OrBranches(arms) => arms.len(),
        }
    }
}

impl<'a> BoundSearch<'a> {
    /// Returns the partitions that may have rows which pass all tests, as positions in the order of their bounds.
    pub(crate) fn matching_partitions(
        &self,
        tests: &'a [PartitionKeyCondition],
    ) -> PgResult<BTreeSet<usize>> {
        let budget = if self.info.key.columns.len() > 1 { MAX_KEY_COMBINATIONS } else { 0 };
        let found = self.candidates_passing_all_tests(tests, Vec::new(), Vec::new(), budget)?;
        Ok(found.unwrap_or_else(|| (0..self.info.lookup.ordered_partitions().len()).collect()))
    }

    /// Returns the partitions that may have rows which pass every test in `tests`, `known` and `open`. At most `budget`
    /// combinations of alternatives are tried.
    fn candidates_passing_all_tests(
        &self,
        tests: &'a [PartitionKeyCondition],
        mut known: Vec<ColumnRestriction<'a>>,
        mut open: Vec<AlternativeTests<'a>>,
        budget: usize,
    ) -> PgResult<CandidatePartitions> {
        for test in tests {
            match test {
                PartitionKeyCondition::Compare(test) | PartitionKeyCondition::CompareAny(test)
                    if self.is_operand_unknown.get(test.operand_index) == Some(&true) => {}
                PartitionKeyCondition::Compare(test) => {
                    known.push(ColumnRestriction::new(test, &self.values[test.operand_index]))
                }
                PartitionKeyCondition::IsNullOrBoolean { column, value } => {
                    known.push(ColumnRestriction { column: *column, value, key_comparison: None })
                }
                PartitionKeyCondition::Or(arms) => open.push(AlternativeTests::OrBranches(arms)),
                PartitionKeyCondition::CompareAny(test) => match &self.values[test.operand_index] {
                    Datum::Array(array) => open.push(AlternativeTests::Elements(test, &array.elems)),
                    Datum::Null => return Ok(Some(BTreeSet::new())),
                    _ => {}
                },
            }
        }
        let Some((first, rest)) = open.split_first() else { return self.search(&known) };
        if open.iter().map(|one| one.count().max(1)).fold(1, usize::saturating_mul) <= budget {
            return self.candidates_for_any(*first, &known, rest, budget);
        }
        let sets = open.iter().map(|one| self.candidates_for_any(*one, &known, &[], budget));
        Ok(sets.collect::<PgResult<Vec<_>>>()?.into_iter().flatten().reduce(|a, b| &a & &b))
    }

    fn candidates_for_any(
        &self,
        alternatives: AlternativeTests<'a>,
        known: &[ColumnRestriction<'a>],
        open: &[AlternativeTests<'a>],
        budget: usize,
    ) -> PgResult<CandidatePartitions> {
        let budget = budget / alternatives.count().max(1);
        match alternatives {
            AlternativeTests::OrBranches(arms) => union(
                arms.iter()
                    .map(|arm| self.candidates_passing_all_tests(arm, known.to_vec(), open.to_vec(), budget)),
            ),
            AlternativeTests::Elements(test, values) => union(values.iter().map(|value| {
                let known = known.iter().copied().chain([ColumnRestriction::new(test, value)]).collect();
                self.candidates_passing_all_tests(&[], known, open.to_vec(), budget)
            })),
        }
    }

    fn search(&self, restrictions: &[ColumnRestriction<'_>]) -> PgResult<CandidatePartitions> {
        let table = &self.info.lookup;
        let only = |found: Option<usize>| {
            BTreeSet::from_iter(found.map(|partition| table.partition_position(partition)))
        };
        let nulls = || restrictions.iter().filter(|one| one.value.is_null());
        let has_value =
            |column: usize| restrictions.iter().any(|one| one.column == column && !one.value.is_null());
        if nulls().any(|null| null.key_comparison.is_some() || has_value(null.column)) {
            return Ok(Some(BTreeSet::new()));
        }
        if table.strategy == PartitionStrategy::Hash {
            return Ok(self.key_hash(restrictions)?.map(|code| only(table.find_partition(&[], code))));
        }
        if nulls().next().is_some() {
            return Ok(Some(only(table.find_partition(&[Datum::Null], 0))));
        }
        if !has_value(0) {
            return Ok(None);
        }
        let intervals = SelectedKeyIntervals {
            search: self,
            restrictions,
            incomparable_restriction_index: Cell::new(None),
            error: Cell::new(None),
        };
        let found = table.candidate_partitions(&intervals);
        match (intervals.error.take(), intervals.incomparable_restriction_index.get()) {
            (Some(error), _) => Err(error),
            (None, Some(at)) => self.search(&[&restrictions[..at], &restrictions[at + 1..]].concat()),
            (None, None) => Ok(Some(found)),
        }
    }

    /// Returns the key's hash code, if every column has a known value. NULLs do not contribute to it.
    fn key_hash(&self, known: &[ColumnRestriction<'_>]) -> PgResult<Option<u64>> {
        let mut all = 0;
        for column in 0..self.info.key.columns.len() {
            match known.iter().find(|one| one.column == column) {
                Some(ColumnRestriction { value: Datum::Null, .. }) => {}
                Some(&ColumnRestriction { value, key_comparison: Some(test), .. }) => {
                    let code =
                        self.call_test_function(test, [value.clone(), Datum::Int8(HASH_SEED)], types::INT8)?;
                    all = combine_hashes(all, code.as_int8()? as u64);
                }
                _ => return Ok(None),
            }
        }
        Ok(Some(all))
    }

    /// Returns whether a partition bound's value is below, among or above the keys that pass a restriction. If `side`
    /// is `Less` or `Greater`, the position just below or just above the value is tested instead.
    fn compare_bound_with_keys(
        &self,
        one: &ColumnRestriction<'_>,
        bound: &Datum,
        side: Ordering,
    ) -> PgResult<Option<Ordering>> {
        let Some(order) = compare_datums(self.info.key.columns[one.column].order(), bound, one.value) else {
            let Some(test) = one.key_comparison.filter(|test| test.strategy != EQUAL_STRATEGY) else {
                return Ok(None);
            };
            let mut args = [bound.clone(), one.value.clone()];
            args.rotate_left(usize::from(test.is_commuted));
            let passes = propagate_transient_error(self.call_test_function(test, args, types::BOOL))?.ok();
            return Ok(passes.map(|passes| match passes {
                Datum::Bool(true) => Ordering::Equal,
                _ => EQUAL_STRATEGY.cmp(&test.strategy),
            }));
        };
        Ok(Some(match (order.then(side), one.btree_strategy()) {
            (Ordering::Less, EQUAL_STRATEGY..) | (Ordering::Equal, GREATER_STRATEGY) => Ordering::Less,
            (Ordering::Greater, ..=EQUAL_STRATEGY) | (Ordering::Equal, LESS_STRATEGY) => Ordering::Greater,
            _ => Ordering::Equal,
        }))
    }

    fn call_test_function(&self, test: &Comparison, args: [Datum; 2], result_type: Oid) -> PgResult<Datum> {
        let context = CallContext::new(self.env).with_types(&test.arg_types, result_type);
        (test.function)(
            &CallContext { collation: self.info.key.columns[test.column].collation, ..context },
            &args,
        )
    }
}

/// The intervals of partition key values that one search of the partition bounds selects. Each is defined by conditions
/// that compare a key column with a non-NULL value.
struct SelectedKeyIntervals<'a> {
    search: &'a BoundSearch<'a>,
    restrictions: &'a [ColumnRestriction<'a>],
    /// The index of a restriction whose value cannot be compared with the bounds. The search must be repeated without
    /// it.
    incomparable_restriction_index: Cell<Option<usize>>,
    error: Cell<Option<PgError>>,
}

impl KeyIntervals for SelectedKeyIntervals<'_> {
    fn compare_with_interval(&self, column: usize, value: &Datum, side: Ordering) -> Ordering {
        let mut place = Ordering::Equal;
        for (at, one) in self.restrictions.iter().enumerate().filter(|(_, one)| one.column == column) {
            match self.search.compare_bound_with_keys(one, value, side) {
                Ok(Some(Ordering::Less)) => return Ordering::Less,
                Ok(Some(found)) => place = place.max(found),
                Ok(None) => self.incomparable_restriction_index.set(Some(at)),
                Err(error) => self.error.set(Some(error)),
            }
        }
        place
    }

    fn is_single_value(&self, column: usize) -> bool {
        self.restrictions.iter().any(|one| one.column == column && one.btree_strategy() == EQUAL_STRATEGY)
    }

    fn excludes_null(&self, column: usize) -> bool {
        self.restrictions.iter().any(|one| one.column == column)
    }
}

fn union(sets: impl Iterator<Item = PgResult<CandidatePartitions>>) -> PgResult<CandidatePartitions> {
    let mut all = BTreeSet::new();
    for set in sets {
        let Some(set) = set? else { return Ok(None) };
        all.extend(set);
    }
    Ok(Some(all))
}
