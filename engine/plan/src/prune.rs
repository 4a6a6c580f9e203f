//! The partitions that conditions on the key leave, found by search in the bounds: while planning for constants, and
//! whenever a scan starts for all other values.
//!
//! Only the first column of a key is looked at. The answer may have too many partitions, never too few.

use crate::facts::PartitionFacts;
use crate::partition::{HASH_SEED, PartitionStrategy, combine_hashes};
use crate::planner::conditions::implied::order_of_datums;
use crate::program::Value;
use redoubt_error::{PgResult, unless_transient};
use redoubt_functions::{CallContext, Datum, Env, Oid, ScalarFn, types};
use std::cell::Cell;
use std::cmp::Ordering;
use std::collections::BTreeSet;
use std::sync::Arc;

/// Strategy numbers of B-trees; `<=` and `>=` lie between.
const LESS: u8 = 1;
pub(crate) const EQUAL: u8 = 3;
const GREATER: u8 = 5;

/// How an Append or MergeAppend chooses among its children.
#[derive(Debug)]
pub struct Pruning {
    /// What the keys are compared with.
    pub operands: Vec<Value>,
    pub(crate) root: Choice,
}

impl Pruning {
    /// The places of the children that may have rows, given the operands' values; ascending.
    ///
    /// # Errors
    /// Those of hash functions.
    pub fn choose(&self, values: &[Datum], env: &dyn Env) -> PgResult<Vec<usize>> {
        let (mut chosen, mut open) = (Vec::new(), vec![&self.root]);
        while let Some(choice) = open.pop() {
            match choice {
                Choice::Child(place) => chosen.extend(place),
                Choice::Among { facts, tests, partitions } => {
                    let places = Search { facts, values, env }.places(tests)?;
                    open.extend(places.into_iter().map(|place| &partitions[place]));
                }
            }
        }
        chosen.sort_unstable();
        Ok(chosen)
    }
}

/// A table of the tree.
#[derive(Debug)]
pub(crate) enum Choice {
    /// The child that reads it, unless planning has left it out.
    Child(Option<usize>),
    /// A partitioned one, with its partitions in the order of their bounds.
    Among { facts: Arc<PartitionFacts>, tests: Vec<KeyTest>, partitions: Vec<Choice> },
}

/// A condition on the key.
#[derive(Debug)]
pub(crate) enum KeyTest {
    Compare(Comparison),
    /// With some element of the operand.
    CompareAny(Comparison),
    /// All tests of some arm hold.
    Or(Vec<Vec<KeyTest>>),
}

/// `key op operand`.
#[derive(Debug)]
pub(crate) struct Comparison {
    pub strategy: u8,
    /// The operand's place among the values.
    pub operand: usize,
    /// Of a hash key: the operand's hash function. Otherwise the operator's, for an operand of another type.
    pub function: ScalarFn,
    pub arg_types: [Oid; 2],
    /// The key is the operator's second argument.
    pub commuted: bool,
}

/// Places in the order of a table's partitions; `None` for all of them.
type Candidates = Option<BTreeSet<usize>>;

pub(crate) struct Search<'a> {
    pub facts: &'a PartitionFacts,
    pub values: &'a [Datum],
    pub env: &'a dyn Env,
}

impl Search<'_> {
    /// Places in the order of the partitions that may have rows which pass all tests.
    pub(crate) fn places(&self, tests: &[KeyTest]) -> PgResult<BTreeSet<usize>> {
        Ok(self.for_all(tests)?.unwrap_or_else(|| (0..self.facts.table.in_order().len()).collect()))
    }

    fn for_all(&self, tests: &[KeyTest]) -> PgResult<Candidates> {
        let (mut sets, mut comparisons) = (Vec::new(), Vec::new());
        for test in tests {
            match test {
                KeyTest::Compare(test) => comparisons.push((test, &self.values[test.operand])),
                KeyTest::Or(arms) => sets.extend(union(arms.iter().map(|arm| self.for_all(arm)))?),
                KeyTest::CompareAny(test) => {
                    if let Datum::Array(array) = &self.values[test.operand] {
                        sets.extend(union(array.elems.iter().map(|value| self.search(&[(test, value)])))?);
                    }
                }
            }
        }
        sets.extend(self.search(&comparisons)?);
        Ok(sets.into_iter().reduce(|a, b| &a & &b))
    }

    fn search(&self, comparisons: &[(&Comparison, &Datum)]) -> PgResult<Candidates> {
        let Some(&(first, value)) = comparisons.first() else { return Ok(None) };
        let table = &self.facts.table;
        if comparisons.iter().any(|(_, value)| value.is_null()) {
            return Ok(Some(BTreeSet::new()));
        }
        if table.strategy == PartitionStrategy::Hash {
            let code = self.call(first, [value.clone(), Datum::Int8(HASH_SEED)], types::INT8)?.as_int8()?;
            let found = table.find(&[], combine_hashes(0, code as u64));
            return Ok(Some(found.map(|partition| table.place_of(partition)).into_iter().collect()));
        }
        let (comparable, failure) = (Cell::new(true), Cell::new(None));
        let locate = |bound: &Datum, just_below: bool| {
            let mut place = Ordering::Equal;
            for (test, value) in comparisons {
                match self.locate(test, value, bound, just_below) {
                    Ok(Some(Ordering::Less)) => return Ordering::Less,
                    Ok(Some(found)) => place = place.max(found),
                    Ok(None) => comparable.set(false),
                    Err(error) => failure.set(Some(error)),
                }
            }
            place
        };
        let found = table.candidates(&locate, comparisons.iter().any(|(test, _)| test.strategy == EQUAL));
        failure.take().map_or_else(|| Ok(comparable.get().then(|| found.into_iter().collect())), Err)
    }

    /// Whether a bound, or what lies just below it, is below, among or above the keys that pass the test.
    fn locate(
        &self,
        test: &Comparison,
        value: &Datum,
        bound: &Datum,
        just_below: bool,
    ) -> PgResult<Option<Ordering>> {
        let Some(order) = order_of_datums(self.facts.key.columns[0].order(), bound, value) else {
            let mut args = [bound.clone(), value.clone()];
            args.rotate_left(usize::from(test.commuted));
            let passes = unless_transient(self.call(test, args, types::BOOL))?.ok();
            return Ok(passes.filter(|_| test.strategy != EQUAL).map(|passes| match passes {
                Datum::Bool(true) => Ordering::Equal,
                _ => EQUAL.cmp(&test.strategy),
            }));
        };
        Ok(Some(match (if just_below { order.then(Ordering::Less) } else { order }, test.strategy) {
            (Ordering::Less, EQUAL..) | (Ordering::Equal, GREATER) => Ordering::Less,
            (Ordering::Greater, ..=EQUAL) | (Ordering::Equal, LESS) => Ordering::Greater,
            _ => Ordering::Equal,
        }))
    }

    fn call(&self, test: &Comparison, args: [Datum; 2], result_type: Oid) -> PgResult<Datum> {
        let context = CallContext::new(self.env).with_types(&test.arg_types, result_type);
        (test.function)(&CallContext { collation: self.facts.key.columns[0].collation, ..context }, &args)
    }
}

fn union(sets: impl Iterator<Item = PgResult<Candidates>>) -> PgResult<Candidates> {
    let mut all = BTreeSet::new();
    for set in sets {
        let Some(set) = set? else { return Ok(None) };
        all.extend(set);
    }
    Ok(Some(all))
}
