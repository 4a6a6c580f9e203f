//! The sorted bounds of a table's partitions, in which the few that may conflict with a new one are found without
//! reading the others. They may include bounds of former partitions, so what is found is read from the catalogs.

use redoubt_functions::collation::ValueOrder;
use redoubt_functions::{Datum, Oid, builtin_type};
use redoubt_plan::Partitions;
use redoubt_plan::partition::{PartitionBound, RangeDatum, compare_range_bounds};
use std::collections::BTreeMap;
use std::ops::Range;

/// Bounds that do not overlap, each with the OID of its partition. The default partition is not among them.
#[derive(Default)]
pub(super) struct KnownBounds {
    orders: Vec<ValueOrder>,
    /// The lower and upper bounds of ranges, in order. A value of a list counts as a range from itself to itself.
    ranges: Vec<(Vec<RangeDatum>, Vec<RangeDatum>, Oid)>,
    null_partition: Option<Oid>,
    /// The hash partitions, by modulus and remainder.
    remainders: BTreeMap<i32, BTreeMap<i32, Oid>>,
}

impl KnownBounds {
    /// Sorts the bounds of all partitions of a table. Returns `None` if their order may change with a user's type or
    /// function.
    pub(super) fn new(all: &Partitions) -> Option<KnownBounds> {
        let columns = &all.key.columns;
        if columns.iter().any(|own| own.user_defined_order.is_some() || builtin_type(own.type_oid).is_none())
        {
            return None;
        }
        let mut known = KnownBounds { orders: all.lookup.key_orders().to_vec(), ..KnownBounds::default() };
        for &at in all.lookup.ordered_partitions() {
            known.insert(&all.bounds[at], all.tables[at].oid);
        }
        Some(known)
    }

    /// Returns the partitions whose bounds overlap `bound`. For a hash bound, it adds one partition of each
    /// modulus.
    pub(super) fn conflicting_partitions(&self, bound: &PartitionBound) -> Vec<Oid> {
        let owners = |places: Range<usize>| self.ranges[places].iter().map(|(.., oid)| *oid);
        let mut found = Vec::new();
        match bound {
            PartitionBound::Default => {}
            PartitionBound::List(values) => {
                for value in values {
                    match value {
                        Datum::Null => found.extend(self.null_partition),
                        value => found.extend(owners(self.places_of_value(value))),
                    }
                }
            }
            PartitionBound::Range { from, to } => found.extend(owners(self.places_of_range(from, to))),
            &PartitionBound::Hash { modulus, remainder } => {
                for (&other, partitions) in &self.remainders {
                    found.extend(partitions.values().next());
                    if other <= modulus {
                        found.extend(partitions.get(&(remainder % other)));
                    } else {
                        let overlapping = partitions.iter().filter(|(own, _)| **own % modulus == remainder);
                        found.extend(overlapping.map(|(_, oid)| oid));
                    }
                }
            }
        }
        found.sort_unstable();
        found.dedup();
        found
    }

    /// Removes the bound of a former partition.
    pub(super) fn remove(&mut self, partition: Oid) {
        self.ranges.retain(|(.., oid)| *oid != partition);
        self.null_partition.take_if(|oid| *oid == partition);
        self.remainders.retain(|_, partitions| {
            partitions.retain(|_, oid| *oid != partition);
            !partitions.is_empty()
        });
    }

    /// Adds a bound that overlaps no other.
    pub(super) fn insert(&mut self, bound: &PartitionBound, partition: Oid) {
        match bound {
            PartitionBound::Default => {}
            PartitionBound::List(values) => {
                for value in values {
                    if value.is_null() {
                        self.null_partition = Some(partition);
                    } else {
                        let end = vec![RangeDatum::Value(value.clone())];
                        self.ranges.insert(self.places_of_value(value).start, (end.clone(), end, partition));
                    }
                }
            }
            PartitionBound::Range { from, to } => {
                self.ranges
                    .insert(self.places_of_range(from, to).start, (from.clone(), to.clone(), partition));
            }
            &PartitionBound::Hash { modulus, remainder } => {
                self.remainders.entry(modulus).or_default().insert(remainder, partition);
            }
        }
    }

    fn places_of_value(&self, value: &Datum) -> Range<usize> {
        let value = [RangeDatum::Value(value.clone())];
        let order = |own: &[RangeDatum]| compare_range_bounds(&self.orders, own, &value);
        self.ranges.partition_point(|(own, ..)| order(own).is_lt())
            ..self.ranges.partition_point(|(own, ..)| order(own).is_le())
    }

    fn places_of_range(&self, from: &[RangeDatum], to: &[RangeDatum]) -> Range<usize> {
        let first =
            self.ranges.partition_point(|(_, end, _)| compare_range_bounds(&self.orders, end, from).is_le());
        let begins_before_end = |start: &[RangeDatum]| compare_range_bounds(&self.orders, start, to).is_lt();
        first..first + self.ranges[first..].partition_point(|(start, ..)| begins_before_end(start))
    }
}
