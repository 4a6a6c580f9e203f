//! Conversion of stored values that predate their column's type. For some type changes, ALTER COLUMN TYPE does not
//! rewrite the table, so stored values remain marked as the old type. Code that builds datums from a table's row must
//! convert such values.

use crate::Datum;
use crate::extension::CtypeRules;
use redoubt_error::PgResult;

/// The conversion to apply when reading a column whose stored values may still have an earlier type. Each variant names
/// the column's current type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadConversion {
    /// A `timestamp` column whose older rows may still store `timestamptz` values.
    Timestamp,
    /// A `timestamptz` column whose older rows may still store `timestamp` values. Those values are read as UTC.
    TimestampTz,
    /// A `citext` column whose older rows may still store `text` values.
    Citext(CtypeRules),
}

impl ReadConversion {
    /// Converts a stored value to this type.
    ///
    /// # Errors
    /// As [`Datum::citext`].
    #[inline]
    pub fn convert(self, value: &mut Datum) -> PgResult<()> {
        *value = match (self, &*value) {
            (ReadConversion::Timestamp, Datum::TimestampTz(us)) => Datum::Timestamp(*us),
            (ReadConversion::TimestampTz, Datum::Timestamp(us)) => Datum::TimestampTz(*us),
            (ReadConversion::Citext(letters), Datum::Text(text)) => Datum::citext(text, letters)?,
            _ => return Ok(()),
        };
        Ok(())
    }
}

impl Datum {
    /// Builds a `citext`. It stores the lower-cased text, which is the key used in comparisons, followed by the
    /// original text if that differs.
    ///
    /// # Errors
    /// Fails if the value exceeds the maximum size.
    pub fn citext(text: &str, letters: CtypeRules) -> PgResult<Datum> {
        let key = letters.lower_text(text);
        Datum::from_extension_bytes(key.as_bytes(), if key == text { &[] } else { text.as_bytes() })
    }
}
