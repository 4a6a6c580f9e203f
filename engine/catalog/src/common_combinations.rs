//! The type `pg_mcv_list`: the most common combinations of a statistics object's keys.
//!
//! Its bytes are stored values: an array of the keys' types, then of each combination two shares and the keys.

use redoubt_access::value::{Values, encode};
use redoubt_error::PgResult;
use redoubt_functions::{ArrayValue, Datum, Oid, types};

/// A list, the most common first.
#[derive(Default)]
pub struct CommonCombinations {
    /// The type of each key.
    pub types: Vec<Oid>,
    /// The combinations.
    pub items: Vec<Combination>,
}

/// A value for each key.
pub struct Combination {
    /// The share of rows that have it.
    pub frequency: f64,
    /// The share that would have it if the keys were independent.
    pub base_frequency: f64,
    /// The values.
    pub values: Vec<Datum>,
}

impl CommonCombinations {
    /// The stored form; NULL for an empty list.
    ///
    /// # Errors
    /// A value cannot be stored.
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

    /// Reads the stored form.
    ///
    /// # Errors
    /// It is damaged.
    pub fn from_datum(stored: &Datum) -> PgResult<Self> {
        let mut list = Self::default();
        let Datum::Bytea(bytes) = stored else { return Ok(list) };
        let mut values = Values::new(bytes);
        let Datum::Array(types) = values.read()? else { return Err(stored.mismatch("pg_mcv_list")) };
        list.types = types.elems.iter().map(Datum::as_oid).collect::<PgResult<_>>()?;
        while !values.is_empty() {
            list.items.push(Combination {
                frequency: values.read()?.as_float8()?,
                base_frequency: values.read()?.as_float8()?,
                values: list.types.iter().map(|_| values.read()).collect::<PgResult<_>>()?,
            });
        }
        Ok(list)
    }
}
