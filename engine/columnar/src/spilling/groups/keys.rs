//! Hash tables for grouping keys. A single integer key has a custom table, because DataFusion's table is slower in two
//! ways. It stores keys outside the table, which costs a second CPU cache miss per row. It also repeats the lookup for
//! consecutive rows with equal keys.

use arrow::array::{Array, ArrayRef, AsArray, PrimitiveArray};
use arrow::buffer::{BooleanBuffer, NullBuffer};
use arrow::datatypes::{ArrowPrimitiveType, DataType, Int32Type, Int64Type, SchemaRef};
use datafusion_common::Result;
use datafusion_expr::EmitTo;
use datafusion_physical_plan::aggregates::group_values::{GroupValues, new_group_values};
use datafusion_physical_plan::aggregates::order::GroupOrdering;
use hashbrown::HashMap;
use std::hash::Hash;
use std::sync::Arc;

/// Creates the best hash table for keys of the given types.
pub(super) fn new_key_table(keys: SchemaRef) -> Result<Box<dyn GroupValues>> {
    Ok(match keys.fields().iter().map(|key| key.data_type()).collect::<Vec<_>>()[..] {
        [] => Box::new(NoKeys),
        [DataType::Int32] => Box::new(IntegerKeys::<Int32Type>::new()),
        [DataType::Int64] => Box::new(IntegerKeys::<Int64Type>::new()),
        _ => new_group_values(keys, &GroupOrdering::None)?,
    })
}

/// The key table for aggregation without keys. It has one group, even if there are no rows.
struct NoKeys;

impl GroupValues for NoKeys {
    /// Assigns every row to group 0. `groups` already has one entry per row.
    fn intern(&mut self, _: &[ArrayRef], groups: &mut Vec<usize>) -> Result<()> {
        groups.fill(0);
        Ok(())
    }

    fn size(&self) -> usize {
        0
    }

    fn is_empty(&self) -> bool {
        false
    }

    fn len(&self) -> usize {
        1
    }

    fn emit(&mut self, _: EmitTo) -> Result<Vec<ArrayRef>> {
        Ok(Vec::new())
    }

    fn clear_shrink(&mut self, _: usize) {}
}

struct IntegerKeys<T: ArrowPrimitiveType> {
    groups: HashMap<T::Native, usize>,
    null_group: Option<usize>,
    keys: Vec<T::Native>,
}

impl<T: ArrowPrimitiveType> IntegerKeys<T> {
    fn new() -> Self {
        IntegerKeys { groups: HashMap::new(), null_group: None, keys: Vec::new() }
    }
}

impl<T: ArrowPrimitiveType<Native: Hash + Eq>> GroupValues for IntegerKeys<T> {
    fn intern(&mut self, columns: &[ArrayRef], groups: &mut Vec<usize>) -> Result<()> {
        let (column, mut last) = (columns[0].as_primitive::<T>(), None);
        groups.clear();
        groups.extend(column.values().iter().enumerate().map(|(row, &key)| {
            let add = || {
                self.keys.push(key);
                self.keys.len() - 1
            };
            match last {
                _ if column.is_null(row) => *self.null_group.get_or_insert_with(add),
                Some((same, group)) if same == key => group,
                _ => last.insert((key, *self.groups.entry(key).or_insert_with(add))).1,
            }
        }));
        Ok(())
    }

    fn size(&self) -> usize {
        self.groups.allocation_size() + self.keys.capacity() * size_of::<T::Native>()
    }

    fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    fn len(&self) -> usize {
        self.keys.len()
    }

    fn emit(&mut self, to: EmitTo) -> Result<Vec<ArrayRef>> {
        assert!(to == EmitTo::All, "groups do not come sorted");
        let IntegerKeys { null_group, keys, .. } = std::mem::replace(self, Self::new());
        let nulls = null_group.map(|null| BooleanBuffer::collect_bool(keys.len(), |group| group != null));
        Ok(vec![Arc::new(PrimitiveArray::<T>::new(keys.into(), nulls.map(NullBuffer::new)))])
    }

    fn clear_shrink(&mut self, _: usize) {
        *self = Self::new();
    }
}
