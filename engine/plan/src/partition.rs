//! Partition keys, partition bounds, and the lookup of a row's partition (PostgreSQL's
//! src/backend/partitioning/partbounds.c).

mod user_order;

pub use user_order::UserDefinedOrder;

use redoubt_analyze::query::Expr;
use redoubt_functions::collation::{Collator, ValueOrder};
use redoubt_functions::{Datum, Oid};
use std::cmp::Ordering;
use std::collections::BTreeSet;
use std::sync::Arc;

/// The partitioning strategy of PARTITION BY.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PartitionStrategy {
    /// Each partition holds a list of key values.
    List,
    /// Each partition has the values between two bounds.
    Range,
    /// Each partition holds the keys whose hash code has a given remainder.
    Hash,
}

impl PartitionStrategy {
    /// Converts from `pg_partitioned_table.partstrat`.
    pub fn from_partstrat(letter: char) -> PartitionStrategy {
        match letter {
            'l' => PartitionStrategy::List,
            'h' => PartitionStrategy::Hash,
            _ => PartitionStrategy::Range,
        }
    }

    /// Converts to `pg_partitioned_table.partstrat`.
    pub fn to_partstrat(self) -> char {
        match self {
            PartitionStrategy::List => 'l',
            PartitionStrategy::Range => 'r',
            PartitionStrategy::Hash => 'h',
        }
    }

    /// Returns the strategy's name, for messages.
    pub fn name(self) -> &'static str {
        match self {
            PartitionStrategy::List => "list",
            PartitionStrategy::Range => "range",
            PartitionStrategy::Hash => "hash",
        }
    }
}

/// One column or expression of a partition key.
#[derive(Clone, Debug)]
pub struct PartitionColumn {
    /// Its attribute number, 0 for an expression.
    pub attno: i16,
    /// The column's name or the expression's SQL text, for messages.
    pub display_name: Arc<str>,
    /// The expression that computes the key column from a row. It refers to the table as range-table entry 0.
    pub expr: Expr,
    /// Its type.
    pub type_oid: Oid,
    /// Its type modifier.
    pub typmod: i32,
    /// The collation it is compared by.
    pub collation: Oid,
    /// The operator family of the column's operator class, which is a B-tree or a hash family.
    pub family: Oid,
    /// The type that the operator class is for.
    pub opclass_input_type: Oid,
    /// The collator for strings, or `None` for code point order.
    pub collator: Option<&'static Collator>,
    /// A user-defined comparison that replaces [`PartitionColumn::order`].
    pub user_defined_order: Option<UserDefinedOrder>,
}

impl PartitionColumn {
    /// Whether the planner can infer a row's partition from this key column. That requires queries to compute and
    /// compare the column's values exactly as was done when the rows were stored.
    pub(crate) fn can_infer_partition(
        &self,
        env: &dyn redoubt_functions::Env,
    ) -> redoubt_error::PgResult<bool> {
        Ok(self.user_defined_order.is_none()
            && !redoubt_functions::collation::nests_bpchar_or_oidvector_domain(env, self.type_oid)?
            && !redoubt_analyze::properties::has_mutable_text_cast(&self.expr, env)?)
    }

    /// Returns the comparison for the column's values.
    pub fn order(&self) -> ValueOrder {
        let is_polymorphic = crate::planner::inspect::is_polymorphic(self.opclass_input_type);
        ValueOrder {
            type_oid: if is_polymorphic { self.type_oid } else { self.opclass_input_type },
            collator: self.collator,
        }
    }
}

/// The partition key of a table.
#[derive(Clone, Debug)]
pub struct PartitionKey {
    /// The partitioning strategy.
    pub strategy: PartitionStrategy,
    /// The key's columns and expressions.
    pub columns: Vec<PartitionColumn>,
}

/// One column of the lower or upper bound of a range partition.
#[derive(Clone, Debug)]
pub enum RangeDatum {
    /// MINVALUE, which is below all values.
    Min,
    /// An ordinary bound value.
    Value(Datum),
    /// MAXVALUE, which is above all values.
    Max,
}

/// The bound of a partition, which defines the rows that it holds.
#[derive(Clone, Debug)]
pub enum PartitionBound {
    /// The rows that fit no other partition.
    Default,
    /// The rows whose key is one of these values, which may include NULL.
    List(Vec<Datum>),
    /// The rows whose key is between `from` (inclusive) and `to` (exclusive).
    Range {
        /// The lower bound.
        from: Vec<RangeDatum>,
        /// The upper bound.
        to: Vec<RangeDatum>,
    },
    /// The rows whose key's hash code has this remainder.
    Hash {
        /// The modulus by which the key's hash code is divided.
        modulus: i32,
        /// The remainder that this partition's hash codes have.
        remainder: i32,
    },
}

impl PartitionBound {
    /// Whether this is the bound of a DEFAULT partition.
    pub fn is_default(&self) -> bool {
        matches!(self, PartitionBound::Default)
    }
}

/// Compares two range bounds.
pub fn compare_range_bounds(types: &[ValueOrder], a: &[RangeDatum], b: &[RangeDatum]) -> Ordering {
    for ((a, b), ty) in a.iter().zip(b).zip(types) {
        let order = match (a, b) {
            (RangeDatum::Value(a), RangeDatum::Value(b)) => ty.compare(a, b),
            // After MINVALUE or MAXVALUE in both bounds, the remaining columns are ignored.
            (RangeDatum::Min, RangeDatum::Min) | (RangeDatum::Max, RangeDatum::Max) => {
                return Ordering::Equal;
            }
            (RangeDatum::Min, _) | (_, RangeDatum::Max) => Ordering::Less,
            (RangeDatum::Max, _) | (_, RangeDatum::Min) => Ordering::Greater,
        };
        if order.is_ne() {
            return order;
        }
    }
    Ordering::Equal
}

/// Compares a row's key with a range bound.
fn compare_key_with_bound(types: &[ValueOrder], key: &[Datum], end: &[RangeDatum]) -> Ordering {
    for ((value, end), ty) in key.iter().zip(end).zip(types) {
        let order = match end {
            RangeDatum::Min => Ordering::Greater,
            RangeDatum::Max => Ordering::Less,
            RangeDatum::Value(end) => ty.compare(value, end),
        };
        if order.is_ne() {
            return order;
        }
    }
    Ordering::Equal
}

/// The interval of values that a query selects for each column of a partition key.
pub(crate) trait KeyIntervals {
    /// Returns whether a value is below, inside or above the interval that the query selects for a key column. If
    /// `side` is `Less` or `Greater`, the position just below or just above the value is tested instead.
    fn compare_with_interval(&self, column: usize, value: &Datum, side: Ordering) -> Ordering;
    /// Whether the column's interval contains at most one value.
    fn is_single_value(&self, column: usize) -> bool;
    fn excludes_null(&self, column: usize) -> bool;
}

/// Returns whether the keys next to a range bound are below, inside or above the intervals in `wanted`. With
/// `is_before`, the last keys before the bound are tested. Otherwise the first keys at or after the bound are tested. A
/// key column is considered only if each earlier column is restricted to one value.
fn compare_bound_with_intervals(wanted: &impl KeyIntervals, end: &[RangeDatum], is_before: bool) -> Ordering {
    for (column, part) in end.iter().enumerate() {
        let side = match (end.get(column + 1), is_before) {
            (None | Some(RangeDatum::Min), true) => Ordering::Less,
            (Some(RangeDatum::Max), false) => Ordering::Greater,
            _ => Ordering::Equal,
        };
        let place = match part {
            RangeDatum::Min => Ordering::Less,
            RangeDatum::Value(value) => wanted.compare_with_interval(column, value, side),
            RangeDatum::Max => Ordering::Greater,
        };
        if place.is_ne() || !wanted.is_single_value(column) {
            return place;
        }
    }
    Ordering::Equal
}

/// The partition bounds of a table, organized for looking up a row's partition.
#[derive(Clone, Debug)]
pub struct PartitionLookup {
    /// The partitioning strategy.
    pub strategy: PartitionStrategy,
    key_orders: Vec<ValueOrder>,
    /// For list partitioning, the sorted values, each with its partition.
    list_values: Vec<(Datum, usize)>,
    /// For list partitioning, the partition that accepts NULL.
    null_partition: Option<usize>,
    /// For range partitioning: the lower bound, upper bound and partition index of each range, in sorted order.
    ranges: Vec<(Vec<RangeDatum>, Vec<RangeDatum>, usize)>,
    /// For hash partitioning, the partition for each remainder of the greatest modulus.
    partitions_by_remainder: Vec<Option<usize>>,
    default_partition: Option<usize>,
    /// The partitions in the order of their bounds: the order in which they are read.
    partitions_in_order: Vec<usize>,
    /// For each partition, its position in `partitions_in_order`.
    order_position_by_partition: Vec<usize>,
    /// The sorted bound values of each key column that has a user-defined order. For those columns, the stored bounds
    /// hold ranks among these values instead of the values themselves.
    user_order_ranks: Vec<user_order::BoundRanks>,
}

impl PartitionLookup {
    /// Sorts the bounds, which may be given in any order. A partition is identified by its index in `bounds`.
    pub fn new(
        strategy: PartitionStrategy,
        key_orders: Vec<ValueOrder>,
        bounds: &[PartitionBound],
    ) -> PartitionLookup {
        let mut table = PartitionLookup {
            strategy,
            key_orders,
            list_values: Vec::new(),
            null_partition: None,
            ranges: Vec::new(),
            partitions_by_remainder: Vec::new(),
            default_partition: None,
            partitions_in_order: Vec::new(),
            order_position_by_partition: vec![usize::MAX; bounds.len()],
            user_order_ranks: Vec::new(),
        };
        let mut hashes: Vec<(i32, i32, usize)> = Vec::new();
        for (at, bound) in bounds.iter().enumerate() {
            match bound {
                PartitionBound::Default => table.default_partition = Some(at),
                PartitionBound::List(values) => {
                    for value in values {
                        match value {
                            Datum::Null => table.null_partition = Some(at),
                            value => table.list_values.push((value.clone(), at)),
                        }
                    }
                }
                PartitionBound::Range { from, to } => table.ranges.push((from.clone(), to.clone(), at)),
                PartitionBound::Hash { modulus, remainder } => hashes.push((*modulus, *remainder, at)),
            }
        }
        let types = &table.key_orders;
        table.list_values.sort_by(|a, b| types[0].compare(&a.0, &b.0));
        table.ranges.sort_by(|a, b| compare_range_bounds(types, &a.0, &b.0));
        hashes.sort_unstable();
        let greatest = hashes.last().map_or(0, |(modulus, ..)| *modulus as usize);
        table.partitions_by_remainder = vec![None; greatest];
        for (modulus, remainder, at) in &hashes {
            for place in (*remainder as usize..greatest).step_by(*modulus as usize) {
                table.partitions_by_remainder[place] = Some(*at);
            }
        }
        let in_order = table.list_values.iter().map(|(_, at)| *at);
        let in_order = in_order.chain(table.ranges.iter().map(|(.., at)| *at));
        let in_order = in_order
            .chain(hashes.iter().map(|(.., at)| *at))
            .chain(table.null_partition)
            .chain(table.default_partition);
        let mut order: Vec<usize> = Vec::with_capacity(bounds.len());
        for at in in_order {
            if table.order_position_by_partition[at] == usize::MAX {
                table.order_position_by_partition[at] = order.len();
                order.push(at);
            }
        }
        table.partitions_in_order = order;
        table
    }

    /// The partitions in the order of their bounds, the default one last.
    pub fn ordered_partitions(&self) -> &[usize] {
        &self.partitions_in_order
    }

    /// Returns the list or range partitions that may hold keys within these intervals, as positions in
    /// [`PartitionLookup::ordered_partitions`].
    pub(crate) fn candidate_partitions(&self, wanted: &impl KeyIntervals) -> BTreeSet<usize> {
        let locate = |value: &Datum| wanted.compare_with_interval(0, value, Ordering::Equal);
        let values =
            &self.list_values[self.list_values.partition_point(|(value, _)| locate(value).is_lt())..];
        let values = &values[..values.partition_point(|(value, _)| locate(value).is_le())];
        let none_before = |end: &[RangeDatum]| compare_bound_with_intervals(wanted, end, true).is_lt();
        let none_from = |end: &[RangeDatum]| compare_bound_with_intervals(wanted, end, false).is_gt();
        let ranges = &self.ranges[self.ranges.partition_point(|(_, to, _)| none_before(to))..];
        let ranges = &ranges[..ranges.partition_point(|(from, ..)| !none_from(from))];
        // The default partition holds the gaps between ranges, and every key that contains a NULL.
        let is_covered = || match ranges.first().zip(ranges.last()) {
            Some(((from, ..), (_, to, _))) => {
                (0..self.key_orders.len()).all(|column| wanted.excludes_null(column))
                    && none_before(from)
                    && none_from(to)
                    && ranges
                        .windows(2)
                        .all(|pair| compare_range_bounds(&self.key_orders, &pair[0].1, &pair[1].0).is_eq())
            }
            None => wanted.is_single_value(0) && !values.is_empty(),
        };
        let found = values.iter().map(|(_, at)| *at).chain(ranges.iter().map(|(.., at)| *at));
        found
            .chain(self.default_partition.filter(|_| !is_covered()))
            .map(|at| self.order_position_by_partition[at])
            .collect()
    }

    /// Returns a partition's position in [`PartitionLookup::ordered_partitions`].
    pub(crate) fn partition_position(&self, partition: usize) -> usize {
        self.order_position_by_partition[partition]
    }

    /// Returns a `PartitionLookup` for the same partition key, with a single partition that accepts every row.
    pub(crate) fn with_single_partition(&self) -> PartitionLookup {
        PartitionLookup::new(self.strategy, self.key_orders.clone(), &[PartitionBound::Default])
    }

    /// The default partition.
    pub fn default_partition(&self) -> Option<usize> {
        self.default_partition
    }

    /// The partition of a row with this key; `hash` is the key's hash code where the strategy needs it.
    pub fn find_partition(&self, key: &[Datum], hash: u64) -> Option<usize> {
        let found = match self.strategy {
            PartitionStrategy::Hash => {
                let greatest = self.partitions_by_remainder.len() as u64;
                return (greatest > 0)
                    .then(|| self.partitions_by_remainder[(hash % greatest) as usize])
                    .flatten();
            }
            PartitionStrategy::List => match &key[0] {
                Datum::Null => self.null_partition,
                value => {
                    let place = self
                        .list_values
                        .binary_search_by(|(known, _)| self.key_orders[0].compare(known, value));
                    place.ok().map(|place| self.list_values[place].1)
                }
            },
            // No range contains NULL.
            PartitionStrategy::Range if key.iter().any(Datum::is_null) => None,
            PartitionStrategy::Range => {
                let after = self.ranges.partition_point(|(from, ..)| {
                    compare_key_with_bound(&self.key_orders, key, from).is_ge()
                });
                after.checked_sub(1).and_then(|place| {
                    let (_, to, at) = &self.ranges[place];
                    compare_key_with_bound(&self.key_orders, key, to).is_lt().then_some(*at)
                })
            }
        };
        found.or(self.default_partition)
    }

    /// Returns the pairs of partitions, one from `self` and one from `other`, that may hold equal non-NULL keys. The
    /// two tables must have compatible partition keys. Pairs may be repeated. Returns `None` for hash partitioning if
    /// neither modulus divides the other.
    pub(crate) fn overlapping_partition_pairs(&self, other: &PartitionLookup) -> Option<Vec<(usize, usize)>> {
        let mut pairs = Vec::from_iter(self.default_partition.zip(other.default_partition));
        for (value, _) in self.list_values.iter().chain(&other.list_values) {
            let key = std::slice::from_ref(value);
            pairs.extend(self.find_partition(key, 0).zip(other.find_partition(key, 0)));
        }
        for end in self.ranges.iter().chain(&other.ranges).flat_map(|(from, to, _)| [from, to]) {
            pairs.extend(self.partition_at_bound(end).zip(other.partition_at_bound(end)));
        }
        let moduli = [self, other].map(|table| table.partitions_by_remainder.len() as u64);
        let greatest = moduli[0].max(moduli[1]);
        pairs.extend(
            (0..greatest)
                .filter_map(|hash| self.find_partition(&[], hash).zip(other.find_partition(&[], hash))),
        );
        moduli.iter().all(|modulus| greatest.is_multiple_of(*modulus)).then_some(pairs)
    }

    /// Returns the partition that holds the first keys at or after a range bound.
    fn partition_at_bound(&self, end: &[RangeDatum]) -> Option<usize> {
        let begun = self
            .ranges
            .partition_point(|(from, ..)| compare_range_bounds(&self.key_orders, from, end).is_le());
        let last = self.ranges[..begun]
            .last()
            .filter(|(_, to, _)| compare_range_bounds(&self.key_orders, end, to).is_lt());
        last.map(|(.., at)| *at).or(self.default_partition)
    }

    /// Returns an existing partition whose bound overlaps `bound`.
    pub fn find_overlapping_partition(&self, bound: &PartitionBound) -> Option<usize> {
        match bound {
            PartitionBound::Default => self.default_partition,
            PartitionBound::List(values) => values.iter().find_map(|value| match value {
                Datum::Null => self.null_partition,
                value => {
                    let same =
                        |(known, _): &&(Datum, usize)| self.key_orders[0].compare(known, value).is_eq();
                    self.list_values.iter().find(same).map(|(_, at)| *at)
                }
            }),
            PartitionBound::Range { from, to } => {
                let overlaps = |(start, end, _): &&(Vec<RangeDatum>, Vec<RangeDatum>, usize)| {
                    compare_range_bounds(&self.key_orders, start, to).is_lt()
                        && compare_range_bounds(&self.key_orders, from, end).is_lt()
                };
                self.ranges.iter().find(overlaps).map(|(.., at)| *at)
            }
            PartitionBound::Hash { modulus, remainder } => {
                let greatest = self.partitions_by_remainder.len();
                let (modulus, remainder) = (*modulus as usize, *remainder as usize);
                if greatest >= modulus {
                    return (remainder..greatest)
                        .step_by(modulus)
                        .find_map(|place| self.partitions_by_remainder[place]);
                }
                self.partitions_by_remainder.get(remainder % greatest.max(1)).copied().flatten()
            }
        }
    }
}

/// `pg_proc.oid` of `satisfies_hash_partition`.
pub const SATISFIES_HASH_PARTITION_OID: Oid = 5028;

/// The seed of the hash function for hash partitioning (`HASH_PARTITION_SEED`).
pub const HASH_SEED: i64 = 0x7A5B_2236_7996_DCFD;

/// The seeded hash functions that may have to hash a `jsonb` value. Version 4 of the on-disk data format hashed `jsonb`
/// values differently from PostgreSQL.
pub const JSONB_HASH_FUNCTIONS: [&str; 5] = [
    "jsonb_hash_extended",
    "hash_array_extended",
    "hash_record_extended",
    "hash_range_extended",
    "hash_multirange_extended",
];

/// The function that replaces each of `JSONB_HASH_FUNCTIONS` for a table that was partitioned under version 4 or
/// earlier of the on-disk data format.
pub const FORMAT_4_HASH_FUNCTION: &str = "hash_extended_format_4";

/// The function that replaces the hash of an array or a row for a table that was partitioned under version 7 or earlier
/// of the on-disk data format, if its key nests a domain over `char(n)` or `oidvector`.
pub const FORMAT_7_HASH_FUNCTION: &str = "hash_extended_format_7";

/// The functions that keep the routing of tables from older formats.
pub const OLD_HASH_FUNCTIONS: [&str; 2] = [FORMAT_4_HASH_FUNCTION, FORMAT_7_HASH_FUNCTION];

/// Adds a column's hash code to that of the columns before it (`hash_combine64`).
pub fn combine_hashes(all: u64, next: u64) -> u64 {
    all ^ next.wrapping_add(0x49a0_f4dd_15e5_a8e3).wrapping_add(all << 54).wrapping_add(all >> 7)
}

#[cfg(test)]
mod tests {
    use super::*;
    use redoubt_functions::types::INT4;

    fn int(value: i32) -> Datum {
        Datum::Int4(value)
    }

    fn range_bound(from: RangeDatum, to: RangeDatum) -> PartitionBound {
        PartitionBound::Range { from: vec![from], to: vec![to] }
    }

    #[test]
    fn rows_are_routed_by_partition_bounds() {
        let check = |strategy, bounds: &[PartitionBound], expect: &[(Datum, Option<usize>)]| {
            let table = PartitionLookup::new(strategy, vec![ValueOrder::by_code_point(INT4)], bounds);
            for (value, at) in expect {
                assert_eq!(
                    table.find_partition(std::slice::from_ref(value), 0),
                    *at,
                    "{value:?} in {bounds:?}"
                );
            }
        };
        let value = |value| RangeDatum::Value(int(value));
        check(
            PartitionStrategy::Range,
            &[
                range_bound(value(10), value(20)),
                range_bound(RangeDatum::Min, value(5)),
                range_bound(value(20), RangeDatum::Max),
            ],
            &[(int(4), Some(1)), (int(5), None), (int(10), Some(0)), (int(20), Some(2)), (Datum::Null, None)],
        );
        check(
            PartitionStrategy::List,
            &[
                PartitionBound::List(vec![int(3), Datum::Null]),
                PartitionBound::Default,
                PartitionBound::List(vec![int(1)]),
            ],
            &[(int(1), Some(2)), (int(2), Some(1)), (int(3), Some(0)), (Datum::Null, Some(0))],
        );
    }

    #[test]
    fn overlapping_partition_bounds_are_detected() {
        let value = |value| RangeDatum::Value(int(value));
        let known = [range_bound(value(10), value(20)), range_bound(RangeDatum::Min, value(5))];
        let table =
            PartitionLookup::new(PartitionStrategy::Range, vec![ValueOrder::by_code_point(INT4)], &known);
        assert_eq!(table.find_overlapping_partition(&range_bound(value(5), value(10))), None);
        assert_eq!(table.find_overlapping_partition(&range_bound(value(5), value(11))), Some(0));
        assert_eq!(table.find_overlapping_partition(&range_bound(value(4), value(6))), Some(1));
        assert_eq!(table.find_overlapping_partition(&range_bound(value(20), RangeDatum::Max)), None);
        let hash = |modulus, remainder| PartitionBound::Hash { modulus, remainder };
        let table = PartitionLookup::new(
            PartitionStrategy::Hash,
            vec![ValueOrder::by_code_point(INT4)],
            &[hash(4, 1), hash(2, 0)],
        );
        assert_eq!(table.find_overlapping_partition(&hash(4, 3)), None);
        assert_eq!(table.find_overlapping_partition(&hash(8, 5)), Some(0));
        assert_eq!(table.find_overlapping_partition(&hash(2, 1)), Some(0));
    }
}
