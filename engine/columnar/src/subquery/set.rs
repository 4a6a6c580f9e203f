//! The hash set of a subquery's rows for IN.
//!
//! IN returns NULL for a row that is not in the set but equals a member in all columns where neither is NULL. This case
//! is also detected by a hash lookup. That lookup uses a copy of the set, in which the columns that are NULL in the row
//! are set to NULL.

use super::{HashSet, SubqueryReader};
use redoubt_error::PgResult;
use redoubt_functions::{Datum, Oid, key};
use redoubt_plan::subplan::HashedKey;
use serde::{Deserialize, Serialize};
use std::sync::OnceLock;

/// The maximum number of columns in a hashed IN subquery. It is small because each combination of NULL columns may need
/// its own hash set.
pub(crate) const MAX_KEY_COLUMNS: usize = 4;
/// The memory overhead of each row in the hash set of an IN subquery's results, in addition to the row's own bytes.
const MEMBER_OVERHEAD_BYTES: usize = 32;
/// The size of the length prefix before each column of an encoded row in the set. A NULL has length zero.
const LENGTH_PREFIX_BYTES: usize = size_of::<u32>();

/// A bitmask of the columns that are NULL.
type NullMask = usize;
type EncodedRowSet = HashSet<Box<[u8]>>;

#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct InSubquerySet {
    /// The type that each column is compared as.
    types: Vec<Oid>,
    /// The members that consist of a single integer.
    integers: HashSet<i64>,
    others: EncodedRowSet,
    /// The distinct patterns of NULL columns among the rows in the set.
    nulls: Vec<NullMask>,
    /// Copies of the set with some columns replaced by NULL, indexed by the bit mask of those columns. Each copy is
    /// built on the first lookup of a row that has NULLs in exactly those columns.
    #[serde(skip)]
    blanked: Box<[OnceLock<EncodedRowSet>; 1 << MAX_KEY_COLUMNS]>,
}

impl InSubquerySet {
    /// Builds the set from a subquery's rows. Returns `None` if there are none.
    pub(super) fn from_rows(
        keys: &[HashedKey],
        rows: &mut SubqueryReader<'_>,
    ) -> PgResult<Option<InSubquerySet>> {
        let mut set = InSubquerySet {
            types: keys.iter().map(|key| key.equality.type_oid).collect(),
            ..InSubquerySet::default()
        };
        let (mut values, mut bytes, copies) = (Vec::new(), Vec::new(), (1 << keys.len()) - 1);
        while rows.next()? {
            values.clear();
            values.extend(keys.iter().map(|key| rows.get(key.right).clone()));
            let nulls = null_mask(&values);
            if !set.nulls.contains(&nulls) {
                set.nulls.push(nulls);
            }
            let is_new = if let Some(integer) = as_single_integer(&values) {
                bytes.clear();
                set.integers.insert(integer)
            } else {
                set.encode(&values, 0, &mut bytes)?;
                !set.others.contains(&*bytes) && set.others.insert(bytes.as_slice().into())
            };
            rows.charge_memory(usize::from(is_new) * copies * (MEMBER_OVERHEAD_BYTES + bytes.len()))?;
        }
        Ok((!set.nulls.is_empty()).then_some(set))
    }

    pub(super) fn contains(&self, values: &[Datum], bytes: &mut Vec<u8>) -> PgResult<Datum> {
        let (own, all) = (null_mask(values), (1 << values.len()) - 1);
        if own == all {
            return Ok(Datum::Null);
        }
        let members = if own == 0 { &self.others } else { self.members_with_columns_nulled(own) };
        let mut is_unknown = false;
        for nulls in self.nulls.iter().map(|theirs| theirs | own) {
            let is_found = match as_single_integer(values) {
                _ if nulls == all => true,
                Some(integer) => self.integers.contains(&integer),
                None => self.encode(values, nulls, bytes).map(|()| members.contains(&**bytes))?,
            };
            if is_found && nulls == 0 {
                return Ok(Datum::Bool(true));
            }
            is_unknown |= is_found;
        }
        Ok(if is_unknown { Datum::Null } else { Datum::Bool(false) })
    }

    /// Encodes a row in the form that the set stores, treating the columns in `nulls` as NULL.
    fn encode(&self, values: &[Datum], nulls: NullMask, bytes: &mut Vec<u8>) -> PgResult<()> {
        bytes.clear();
        for (at, (value, type_oid)) in values.iter().zip(&self.types).enumerate() {
            let start = bytes.len() + LENGTH_PREFIX_BYTES;
            bytes.resize(start, 0);
            match as_integer(value) {
                _ if value.is_null() || nulls >> at & 1 == 1 => {}
                Some(integer) => bytes.extend(integer.to_le_bytes()),
                None => key::encode(*type_oid, value, false, false, bytes)?,
            }
            let length = (bytes.len() - start) as u32;
            bytes[start - LENGTH_PREFIX_BYTES..start].copy_from_slice(&length.to_le_bytes());
        }
        Ok(())
    }

    fn members_with_columns_nulled(&self, nulls: NullMask) -> &EncodedRowSet {
        let blank = |mut rest: &[u8]| {
            let mut bytes = Vec::new();
            for at in 0..self.types.len() {
                let length = rest.first_chunk().map_or(0, |length| u32::from_le_bytes(*length) as usize);
                let column = rest.split_off(..LENGTH_PREFIX_BYTES + length).unwrap_or_default();
                bytes.extend(if nulls >> at & 1 == 1 { &[0; LENGTH_PREFIX_BYTES] } else { column });
            }
            bytes.into()
        };
        self.blanked[nulls].get_or_init(|| self.others.iter().map(|member| blank(member)).collect())
    }
}

fn null_mask(values: &[Datum]) -> NullMask {
    values.iter().enumerate().map(|(at, value)| usize::from(value.is_null()) << at).sum()
}

fn as_single_integer(values: &[Datum]) -> Option<i64> {
    if let [value] = values { as_integer(value) } else { None }
}

/// Converts an integer, date or timestamp to `i64`, so that integers of different widths can be compared.
fn as_integer(datum: &Datum) -> Option<i64> {
    match *datum {
        Datum::Int2(value) => Some(value.into()),
        Datum::Int4(value) | Datum::Date(value) => Some(value.into()),
        Datum::Int8(value) | Datum::Timestamp(value) | Datum::TimestampTz(value) => Some(value),
        _ => None,
    }
}
