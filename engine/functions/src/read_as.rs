//! Values that are older than their column's type. ALTER COLUMN TYPE leaves some as they are stored, with the tag of
//! the old type, so whoever makes datums of a table's row converts them.

use crate::Datum;
use crate::extension::Letters;
use redoubt_error::PgResult;

/// The type of a column that may hold values of another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadAs {
    /// It may hold `timestamptz`.
    Timestamp,
    /// It may hold `timestamp`, in UTC.
    TimestampTz,
    /// It may hold `text`.
    Citext(Letters),
}

impl ReadAs {
    /// Makes a stored value one of this type.
    ///
    /// # Errors
    /// As [`Datum::citext`].
    #[inline]
    pub fn convert(self, value: &mut Datum) -> PgResult<()> {
        *value = match (self, &*value) {
            (ReadAs::Timestamp, Datum::TimestampTz(us)) => Datum::Timestamp(*us),
            (ReadAs::TimestampTz, Datum::Timestamp(us)) => Datum::TimestampTz(*us),
            (ReadAs::Citext(letters), Datum::Text(text)) => Datum::citext(text, letters)?,
            _ => return Ok(()),
        };
        Ok(())
    }
}

impl Datum {
    /// A `citext`: its lower case is the key, and its spelling follows if that differs.
    ///
    /// # Errors
    /// When it is larger than a value may be.
    pub fn citext(text: &str, letters: Letters) -> PgResult<Datum> {
        let key = letters.lower_text(text);
        Datum::extension(key.as_bytes(), if key == text { &[] } else { text.as_bytes() })
    }
}
