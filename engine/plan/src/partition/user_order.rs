//! Partition keys that are ordered by a user-defined function.
//!
//! Such a function may fail and needs a session. The values of all bounds are therefore sorted once, and the
//! [`PartitionLookup`] holds their ranks. A row's key is converted to a rank before it is looked up.

use super::{PartitionBound, PartitionColumn, PartitionKey, PartitionLookup, RangeDatum};
use crate::metadata::SupportFunction;
use redoubt_error::{PgError, PgResult};
use redoubt_functions::collation::ValueOrder;
use redoubt_functions::{CallContext, Datum, Env, Oid, types};
use std::borrow::Cow;
use std::cmp::Ordering;

/// The comparison function of a user's operator class, for values of one type and collation.
#[derive(Clone, Copy, Debug)]
pub struct UserDefinedOrder {
    pub(crate) compare_function: SupportFunction,
    pub(crate) type_oid: Oid,
    pub(crate) collation: Oid,
}

impl UserDefinedOrder {
    pub(crate) fn compare(&self, env: &dyn Env, a: &Datum, b: &Datum) -> PgResult<Ordering> {
        let ((call, function_oid), arg_types) = (self.compare_function, [self.type_oid; 2]);
        let context = CallContext::new(env).with_types(&arg_types, types::INT4);
        match call(
            &CallContext { collation: self.collation, function_oid, ..context },
            &[a.clone(), b.clone()],
        )? {
            Datum::Null => Err(PgError::internal(format!("function {function_oid} returned NULL"))),
            sign => Ok(sign.as_int4()?.cmp(&0)),
        }
    }
}

/// The sorted distinct values that the partition bounds have in one key column. A value's rank is derived from its
/// position among them.
#[derive(Clone, Debug)]
pub(super) struct BoundRanks {
    column_index: usize,
    order: UserDefinedOrder,
    values: Vec<Datum>,
}

impl BoundRanks {
    /// Returns the rank of a value: 2n + 1 if it equals the value at index n, and 2n if it sorts just before that.
    fn rank(&self, env: &dyn Env, value: &Datum) -> PgResult<usize> {
        let (mut low, mut high) = (0, self.values.len());
        while low < high {
            let middle = usize::midpoint(low, high);
            match self.order.compare(env, &self.values[middle], value)? {
                Ordering::Less => low = middle + 1,
                Ordering::Equal => return Ok(2 * middle + 1),
                Ordering::Greater => high = middle,
            }
        }
        Ok(2 * low)
    }

    fn replace_with_rank(&self, env: &dyn Env, value: &mut Datum) -> PgResult<()> {
        if !value.is_null() {
            *value = Datum::Int8(self.rank(env, value)? as i64);
        }
        Ok(())
    }
}

impl PartitionLookup {
    /// Builds the partition lookup for the first `count` entries of `bounds`. Values with a user-defined order are
    /// replaced by their ranks in that order. The replacement covers all of `bounds`, so that the remaining bounds can
    /// be compared with the lookup too.
    ///
    /// # Errors
    /// Fails if a user-defined comparison function fails.
    pub fn for_key(
        env: &dyn Env,
        key: &PartitionKey,
        bounds: &mut Cow<'_, [PartitionBound]>,
        count: usize,
    ) -> PgResult<Self> {
        let mut orders = Vec::from_iter(key.columns.iter().map(PartitionColumn::order));
        let mut user_order_ranks = Vec::new();
        for (column, order) in
            key.columns.iter().enumerate().filter_map(|(at, part)| Some((at, part.user_defined_order?)))
        {
            let mut ranks = BoundRanks { column_index: column, order, values: Vec::new() };
            let values =
                Vec::from_iter(bounds.to_mut().iter_mut().flat_map(|bound| bound_values(bound, column)));
            for value in values.iter().filter(|value| !value.is_null()) {
                let rank = ranks.rank(env, value)?;
                if rank.is_multiple_of(2) {
                    ranks.values.insert(rank / 2, Datum::clone(value));
                }
            }
            values.into_iter().try_for_each(|value| ranks.replace_with_rank(env, value))?;
            orders[column] = ValueOrder::by_code_point(types::INT8);
            user_order_ranks.push(ranks);
        }
        Ok(Self { user_order_ranks, ..Self::new(key.strategy, orders, &bounds[..count]) })
    }

    /// Returns the comparison for the stored values of each key column.
    pub fn key_orders(&self) -> &[ValueOrder] {
        &self.key_orders
    }

    /// Finds the partition of a key like [`PartitionLookup::find_partition`], after converting the values with a
    /// user-defined order to ranks.
    ///
    /// # Errors
    /// Fails if a user-defined comparison function fails.
    #[inline]
    pub fn route_key(&self, env: &dyn Env, key: &[Datum], hash: u64) -> PgResult<Option<usize>> {
        if self.user_order_ranks.is_empty() {
            return Ok(self.find_partition(key, hash));
        }
        let mut ranked = key.to_vec();
        self.user_order_ranks
            .iter()
            .try_for_each(|ranks| ranks.replace_with_rank(env, &mut ranked[ranks.column_index]))?;
        Ok(self.find_partition(&ranked, hash))
    }
}

fn bound_values(bound: &mut PartitionBound, column: usize) -> Vec<&mut Datum> {
    match bound {
        PartitionBound::List(values) => values.iter_mut().collect(),
        PartitionBound::Range { from, to } => {
            let ends = from.get_mut(column).into_iter().chain(to.get_mut(column));
            ends.filter_map(|end| if let RangeDatum::Value(value) = end { Some(value) } else { None })
                .collect()
        }
        PartitionBound::Default | PartitionBound::Hash { .. } => Vec::new(),
    }
}
