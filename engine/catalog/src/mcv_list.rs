//! The type `pg_mcv_list`: the most common value combinations of an extended statistics object.
//!
//! It is stored as a sequence of encoded datums: an array of the key types, then, for each combination, its two
//! frequencies and its values.

use redoubt_access::value::{ValueReader, encode};
use redoubt_error::PgResult;
use redoubt_functions::{ArrayValue, Datum, Oid, types};

/// A multivariate most-common-values list, in order of decreasing frequency.
#[derive(Default)]
pub struct McvList {
    /// The type of each key.
    pub types: Vec<Oid>,
    /// The most common combinations of values, most frequent first.
    pub items: Vec<McvItem>,
}

/// One combination of values in an MCV list, with one value per key.
pub struct McvItem {
    /// The fraction of rows that have this combination.
    pub frequency: f64,
    /// The fraction of rows that would have this combination if the keys were independent.
    pub base_frequency: f64,
    /// The values of the combination, one per key.
    pub values: Vec<Datum>,
}

impl McvList {
    /// Returns the stored form, or NULL for an empty list.
    ///
    /// # Errors
    /// Fails if a value cannot be encoded.
    pub fn to_datum(&self) -> PgResult<Datum> {
        let mut bytes = Vec::new();
        let types = ArrayValue::from_elems(types::OID, self.types.iter().copied().map(Datum::Oid).collect());
        encode(&Datum::Array(types.into()), &mut bytes)?;
        for item in &self.items {
            let shares = [item.frequency, item.base_frequency].map(Datum::Float8);
            shares.iter().chain(&item.values).try_for_each(|value| encode(value, &mut bytes))?;
        }
        Ok(if self.items.is_empty() { Datum::Null } else { Datum::Bytea(bytes.into()) })
    }

    /// Decodes the stored form.
    ///
    /// # Errors
    /// Fails if the data is corrupt.
    pub fn from_datum(stored: &Datum) -> PgResult<Self> {
        let mut list = Self::default();
        let Datum::Bytea(bytes) = stored else { return Ok(list) };
        let mut values = ValueReader::new(bytes);
        let Datum::Array(types) = values.read()? else {
            return Err(stored.type_mismatch_error("pg_mcv_list"));
        };
        list.types = types.elems.iter().map(Datum::as_oid).collect::<PgResult<_>>()?;
        while !values.is_empty() {
            list.items.push(McvItem {
                frequency: values.read()?.as_float8()?,
                base_frequency: values.read()?.as_float8()?,
                values: list.types.iter().map(|_| values.read()).collect::<PgResult<_>>()?,
            });
        }
        Ok(list)
    }
}
