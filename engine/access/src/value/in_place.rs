//! Fast paths for skipping values, and for decoding a value into an existing datum (that of the same column in the
//! previous row).
//!
//! Functions that are not inlined get a copy of the cursor, so that the caller's cursor can stay in registers.

use super::*;
use redoubt_functions::compare::eq_bytes;

/// The size of a value, including its tag, for each tag; 0 if the tag does not determine it. This is a table because
/// branching on the varying tags of adjacent columns would be mispredicted.
static STORED_SIZE_BY_TAG: [u8; 256] = {
    let (mut table, mut at) = ([0; 256], 0);
    while at < table.len() {
        table[at] = match at as u8 {
            tag @ TAG_SHORT_TEXT.. => 1 + (tag - TAG_SHORT_TEXT),
            TAG_NULL | TAG_FALSE | TAG_TRUE => 1,
            tag @ TAG_INT2..=0x06 => 1 + tag - TAG_INT2,
            tag @ TAG_INT4..=0x0c => 1 + tag - TAG_INT4,
            tag @ TAG_INT8..=0x18 => 1 + tag - TAG_INT8,
            tag @ TAG_OID..=0x24 => 1 + tag - TAG_OID,
            tag @ TAG_DATE..=0x2c => 1 + tag - TAG_DATE,
            TAG_CHAR => 2,
            TAG_FLOAT4 => 5,
            TAG_TID | TAG_MACADDR => 7,
            TAG_FLOAT8 | TAG_XID8 | TAG_LSN | TAG_TIME | TAG_TIMESTAMP | TAG_TIMESTAMPTZ | TAG_ENUM
            | TAG_MACADDR8 => 9,
            TAG_EXTERNAL => 11,
            TAG_TIMETZ => 13,
            TAG_UUID | TAG_INTERVAL => 17,
            TAG_INET => 1 + INET_BYTES as u8,
            _ => 0,
        };
        at += 1;
    }
    table
};

/// Assigns a value to a datum, writing only the payload if the datum already has the right variant. A plain assignment
/// would build a whole datum on the stack and then copy it, which stalls the CPU.
macro_rules! overwrite {
    ($to:ident, $variant:ident, $value:expr) => {
        match ($value, $to) {
            (new, Datum::$variant(old)) => *old = new,
            (new, other) => other.set(Datum::$variant(new)),
        }
    };
}

/// An aligned buffer for UTF-8 validation, which is faster on aligned bytes: it processes them 16 at a time, and
/// unaligned ones one by one.
#[repr(align(16))]
struct AlignedTextBuffer<const N: usize>([u8; N]);

#[inline(never)]
fn decode_short_text_into(bytes: &[u8], to: &mut Datum) -> PgResult<()> {
    if matches!(to, Datum::Text(old) if eq_bytes(old.as_bytes(), bytes)) {
        return Ok(());
    }
    let len = bytes.len();
    let mut small = AlignedTextBuffer([0; 16]);
    let mut large;
    // Two overlapping copies of a fixed size avoid a call of `memcpy`.
    let padded = match len {
        8..=16 => {
            small.0[..8].copy_from_slice(&bytes[..8]);
            small.0[len - 8..len].copy_from_slice(&bytes[len - 8..]);
            &small.0[..]
        }
        4..8 => {
            small.0[..4].copy_from_slice(&bytes[..4]);
            small.0[len - 4..len].copy_from_slice(&bytes[len - 4..]);
            &small.0[..]
        }
        _ => {
            large = AlignedTextBuffer([0; 128]);
            large.0[..len].copy_from_slice(bytes);
            &large.0[..(len + 15) & !15]
        }
    };
    let checked = str::from_utf8(padded).ok();
    let text = checked
        .and_then(|text| text.get(..len))
        .ok_or_else(|| corrupt_value_error("text that is not UTF-8"))?;
    match to {
        Datum::Text(old) => *old = text.into(),
        _ => to.set(Datum::Text(text.into())),
    }
    Ok(())
}

#[inline(never)]
fn decode_numeric_into(bytes: &[u8], to: &mut Datum) -> PgResult<()> {
    if let Datum::Numeric(old) = to
        && let Some(unshared) = Arc::get_mut(old)
    {
        return numeric::decode(bytes, unshared);
    }
    decode_new_numeric_into(bytes, to)
}

#[inline(never)]
fn decode_new_numeric_into(bytes: &[u8], to: &mut Datum) -> PgResult<()> {
    let mut new = Arc::new(redoubt_functions::numeric::Numeric::zero());
    numeric::decode(bytes, Arc::make_mut(&mut new))?;
    to.set(Datum::Numeric(new));
    Ok(())
}

impl<'a> ValueReader<'a> {
    /// Consumes the next value and returns its bytes if it is text. A value of any other type is left unread.
    ///
    /// # Errors
    /// `XX001` if the data is truncated.
    #[inline(always)]
    pub fn take_text_bytes(&mut self) -> PgResult<Option<&'a [u8]>> {
        match self.rest {
            [tag @ TAG_SHORT_TEXT..=u8::MAX, rest @ ..] => {
                self.rest = rest;
                self.take_bytes(usize::from(tag - TAG_SHORT_TEXT)).map(Some)
            }
            [TAG_TEXT, rest @ ..] => {
                let mut copy = ValueReader::new(rest);
                let text = copy.read_length_prefixed()?;
                self.rest = copy.rest;
                Ok(Some(text))
            }
            _ => Ok(None),
        }
    }

    /// Like [`ValueReader::read`], but decodes directly into `to`. This avoids moving a newly built datum, which takes
    /// longer than decoding an integer.
    #[inline(always)]
    pub fn read_into(&mut self, to: &mut Datum) -> PgResult<()> {
        let tag = self.read_byte()?;
        if tag >= TAG_SHORT_TEXT {
            return decode_short_text_into(self.take_bytes(usize::from(tag - TAG_SHORT_TEXT))?, to);
        }
        if let len @ ..=4 = tag.wrapping_sub(TAG_INT4) {
            overwrite!(to, Int4, self.read_signed(len)? as i32);
        } else if let len @ ..=8 = tag.wrapping_sub(TAG_INT8) {
            overwrite!(to, Int8, self.read_signed(len)?);
        } else if tag == TAG_NULL {
            if !to.is_null() {
                to.set(Datum::Null);
            }
        } else if tag == TAG_NUMERIC
            && let [len @ ..0x80, rest @ ..] = self.rest
        {
            self.rest = rest;
            decode_numeric_into(self.take_bytes(usize::from(*len))?, to)?;
        } else {
            let mut copy = ValueReader { rest: self.rest, depth: self.depth };
            copy.read_uncommon_type_into(tag, to)?;
            self.rest = copy.rest;
        }
        Ok(())
    }

    #[inline(never)]
    fn read_uncommon_type_into(&mut self, tag: u8, to: &mut Datum) -> PgResult<()> {
        match tag {
            TAG_FALSE | TAG_TRUE => overwrite!(to, Bool, tag == TAG_TRUE),
            TAG_DATE..=0x2c => overwrite!(to, Date, self.read_signed(tag - TAG_DATE)? as i32),
            TAG_FLOAT8 => overwrite!(to, Float8, f64::from_le_bytes(self.read_fixed_bytes()?)),
            TAG_TIMESTAMP => overwrite!(to, Timestamp, i64::from_le_bytes(self.read_fixed_bytes()?)),
            TAG_TIMESTAMPTZ => overwrite!(to, TimestampTz, i64::from_le_bytes(self.read_fixed_bytes()?)),
            TAG_UUID => overwrite!(to, Uuid, self.read_fixed_bytes()?),
            TAG_NUMERIC => decode_numeric_into(self.read_length_prefixed()?, to)?,
            TAG_ARRAY => self.nested_reader()?.read_array_into(to)?,
            _ => to.set(self.read_uncommon_type(tag)?),
        }
        Ok(())
    }

    /// Skips `count` values.
    ///
    /// # Errors
    /// `XX001` if the data is corrupt.
    #[inline(always)]
    pub fn skip_many(&mut self, count: usize) -> PgResult<()> {
        for _ in 0..count {
            let bytes =
                match (self.rest.first().map_or(0, |tag| STORED_SIZE_BY_TAG[usize::from(*tag)]), self.rest) {
                    (0, [TAG_NUMERIC..=TAG_COMPRESSED, length @ ..0x80, ..]) => 2 + usize::from(*length),
                    (0, rest) => length_prefixed_size(rest)?,
                    (bytes, _) => usize::from(bytes),
                };
            self.take_bytes(bytes)?;
        }
        Ok(())
    }
}

/// Returns the total size of a value whose length follows its tag.
#[inline(never)]
fn length_prefixed_size(stored: &[u8]) -> PgResult<usize> {
    let mut values = ValueReader::new(stored);
    let TAG_NUMERIC..=TAG_COMPRESSED = values.read_byte()? else {
        return Err(corrupt_value_error("unknown tag"));
    };
    values.read_length_prefixed().map(|_| stored.len() - values.rest.len())
}

#[cfg(test)]
mod tests {
    use super::*;
    use redoubt_functions::{PlainEnv, io, types};

    #[test]
    fn decoding_does_not_depend_on_the_overwritten_datum_or_the_previous_value() -> PgResult<()> {
        let mut samples = vec![Datum::Null, Datum::Int4(-7)];
        samples.extend([0, 1, 127, 128, 20_000].map(|bytes| Datum::text("x".repeat(bytes))));
        samples.extend((3..=17).map(|bytes| Datum::text(&"aébcdefghijklmnopq"[..bytes])));
        for text in ["0", "0.00", "-1.5", "NaN", "-Infinity", "1e300", &"7".repeat(248), &"7".repeat(300)] {
            samples.push(io::input(types::NUMERIC, -1, text, &PlainEnv::default())?);
        }
        for (type_oid, text) in [
            (types::INT4_ARRAY, "{}"),
            (types::INT4_ARRAY, "[0:1][2:3]={{1,NULL},{3,4}}"),
            (types::TEXT_ARRAY, "{a}"),
            (types::TEXT_ARRAY, &format!("{{{}b}}", "abc,".repeat(5000))),
        ] {
            samples.push(io::input(type_oid, -1, text, &PlainEnv::default())?);
        }
        for (first, second) in samples.iter().flat_map(|a| samples.iter().map(move |b| (a, b))) {
            let mut bytes = Vec::new();
            [first, second].into_iter().try_for_each(|value| encode(value, &mut bytes))?;
            for is_shared in [false, true] {
                let mut slot = ValueReader::new(&bytes).read()?;
                let kept = if is_shared { slot.clone() } else { first.clone() };
                let mut values = ValueReader::new(&bytes);
                values.skip_many(1)?;
                values.read_into(&mut slot)?;
                assert_eq!(format!("{kept:?} {slot:?}"), format!("{first:?} {second:?}"));
                assert!(values.skip_many(1).is_err());
            }
        }
        Ok(())
    }
}
