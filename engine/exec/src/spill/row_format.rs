//! The format of rows in temporary files.
//!
//! A row is its values in sequence, encoded as in tables (`redoubt_access::value`), with three differences: `void` and
//! unread TOASTed values can be stored, and records keep their column names, which are stored in the in-memory
//! [`RowFormat`] and not in the file.
//!
//! ```text
//! 70          void
//! 71          record: type u32, index of its descriptor in the format u32, then the fields
//! 72          array that contains records, arrays or void: element type u32, dimensions u8,
//!             each length i32 and lower bound i32, then the elements
//! 73          unread TOASTed value: storage u32, stored bytes u32, block u32, slot u16
//! other       as in tables
//! ```

use redoubt_access::value::{self, ValueReader};
use redoubt_error::{PgError, PgResult};
use redoubt_functions::{ArrayValue, Attribute, Datum, Dimension, RecordValue, ToastPointer, TupleDesc};
use std::sync::Arc;

const TAG_VOID: u8 = 0x70;
const TAG_RECORD: u8 = 0x71;
const TAG_ARRAY: u8 = 0x72;
const TAG_TOAST_POINTER: u8 = 0x73;

/// Serialises and deserialises the spilled rows of one operator.
#[derive(Debug, Default)]
pub(crate) struct RowFormat {
    /// The descriptors of all records written so far.
    descs: Vec<TupleDesc>,
}

impl RowFormat {
    /// Appends a serialised row to `out`.
    ///
    /// # Errors
    /// `54000` for values nested too deeply.
    pub(crate) fn write<'d>(
        &mut self,
        row: impl IntoIterator<Item = &'d Datum>,
        out: &mut Vec<u8>,
    ) -> PgResult<()> {
        row.into_iter().try_for_each(|value| self.write_value(value, out))
    }

    fn write_value(&mut self, value: &Datum, out: &mut Vec<u8>) -> PgResult<()> {
        match value {
            Datum::Void => out.push(TAG_VOID),
            Datum::Toasted(ToastPointer {
                storage_number,
                stored_bytes,
                block,
                slot,
                inline_column: None,
            }) => {
                out.push(TAG_TOAST_POINTER);
                out.extend(
                    [storage_number, stored_bytes, block].into_iter().flat_map(|field| field.to_le_bytes()),
                );
                out.extend(slot.to_le_bytes());
            }
            Datum::Record(record) => {
                let desc = self.intern_descriptor(&record.desc);
                out.push(TAG_RECORD);
                out.extend(record.type_oid.to_le_bytes());
                out.extend(desc.to_le_bytes());
                self.write(&record.fields[..], out)?;
            }
            Datum::Array(array) if array.elems.iter().any(needs_spill_encoding) => {
                out.push(TAG_ARRAY);
                out.extend(array.elem_type.to_le_bytes());
                out.push(array.dims.len() as u8);
                for dim in &array.dims {
                    out.extend(dim.len.to_le_bytes());
                    out.extend(dim.lower_bound.to_le_bytes());
                }
                self.write(&array.elems, out)?;
            }
            other => value::encode(other, out)?,
        }
        Ok(())
    }

    fn intern_descriptor(&mut self, desc: &TupleDesc) -> u32 {
        let same = |known: &TupleDesc| {
            Arc::ptr_eq(&known.attrs, &desc.attrs)
                || known.attrs.len() == desc.attrs.len()
                    && known.attrs.iter().zip(desc.attrs.iter()).all(|(a, b)| is_same_column(a, b))
        };
        let at = self.descs.iter().position(same).unwrap_or_else(|| {
            self.descs.push(desc.clone());
            self.descs.len() - 1
        });
        at as u32
    }

    /// Reads a row of `width` values.
    ///
    /// # Errors
    /// `XX001` if the file is corrupt.
    pub(crate) fn read(&self, bytes: &[u8], width: usize, row: &mut Vec<Datum>) -> PgResult<()> {
        let mut bytes = bytes;
        for _ in 0..width {
            row.push(self.read_value(&mut bytes)?);
        }
        if bytes.is_empty() { Ok(()) } else { Err(corrupt_row_error()) }
    }

    fn read_value(&self, bytes: &mut &[u8]) -> PgResult<Datum> {
        match bytes.first() {
            Some(&TAG_VOID) => {
                *bytes = &bytes[1..];
                Ok(Datum::Void)
            }
            Some(&TAG_TOAST_POINTER) => {
                *bytes = &bytes[1..];
                let [storage_number, stored_bytes, block] =
                    [take_bytes(bytes)?, take_bytes(bytes)?, take_bytes(bytes)?].map(u32::from_le_bytes);
                Ok(Datum::Toasted(ToastPointer {
                    storage_number,
                    stored_bytes,
                    block,
                    slot: u16::from_le_bytes(take_bytes(bytes)?),
                    inline_column: None,
                }))
            }
            Some(&TAG_RECORD) => {
                *bytes = &bytes[1..];
                let type_oid = u32::from_le_bytes(take_bytes(bytes)?);
                let desc = u32::from_le_bytes(take_bytes(bytes)?) as usize;
                let desc = self.descs.get(desc).ok_or_else(corrupt_row_error)?.clone();
                let fields =
                    (0..desc.len()).map(|_| self.read_value(bytes)).collect::<PgResult<Box<[Datum]>>>()?;
                Ok(Datum::Record(Arc::new(RecordValue { type_oid, desc, fields })))
            }
            Some(&TAG_ARRAY) => {
                *bytes = &bytes[1..];
                let mut array = ArrayValue::empty(u32::from_le_bytes(take_bytes(bytes)?));
                let [dims] = take_bytes(bytes)?;
                let mut count = 1;
                for _ in 0..dims {
                    let len = i32::from_le_bytes(take_bytes(bytes)?);
                    let lower_bound = i32::from_le_bytes(take_bytes(bytes)?);
                    count *= len.max(0) as usize;
                    array.dims.push(Dimension { len, lower_bound });
                }
                array.elems = (0..count).map(|_| self.read_value(bytes)).collect::<PgResult<_>>()?;
                Ok(Datum::Array(Arc::new(array)))
            }
            _ => {
                let mut values = ValueReader::new(bytes);
                let length = values.next_stored_bytes()?.len();
                let (value, rest) = bytes.split_at(length);
                *bytes = rest;
                ValueReader::new(value).read()
            }
        }
    }
}

/// Whether an array element must be written in the spill file's own encoding, because the encoding used in tables could
/// lose information about it.
fn needs_spill_encoding(element: &Datum) -> bool {
    matches!(element, Datum::Record(_) | Datum::Array(_) | Datum::Void)
}

fn is_same_column(a: &Attribute, b: &Attribute) -> bool {
    a.name == b.name
        && (a.type_oid, a.typmod, a.collation, a.dropped) == (b.type_oid, b.typmod, b.collation, b.dropped)
}

fn take_bytes<const N: usize>(bytes: &mut &[u8]) -> PgResult<[u8; N]> {
    let (taken, rest) = bytes.split_first_chunk().ok_or_else(corrupt_row_error)?;
    *bytes = rest;
    Ok(*taken)
}

#[cold]
fn corrupt_row_error() -> PgError {
    PgError::new(redoubt_error::code::DATA_CORRUPTED, "a row in a temporary file is damaged")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn make_record(names: &[&str], fields: Vec<Datum>) -> Datum {
        let attrs: Vec<Attribute> = names.iter().map(|name| Attribute::new(*name, 23)).collect();
        let desc = TupleDesc::new(attrs);
        Datum::Record(Arc::new(RecordValue { type_oid: 2249, desc, fields: fields.into() }))
    }

    #[test]
    fn rows_round_trip() {
        let mut format = RowFormat::default();
        let inner = make_record(&["x"], vec![Datum::Int4(7)]);
        let row = [
            Datum::Void,
            Datum::Null,
            Datum::text("a text"),
            make_record(&["a", "b"], vec![Datum::Int4(1), inner.clone()]),
            Datum::Array(Arc::new(ArrayValue::with_lower_bound(2249, vec![inner.clone(), Datum::Null], -3))),
            Datum::Array(Arc::new(ArrayValue::from_elems(23, vec![Datum::Int4(-1), Datum::Int4(1 << 20)]))),
        ];
        for _ in 0..3 {
            let mut bytes = Vec::new();
            format.write(&row, &mut bytes).unwrap();
            let mut read = Vec::new();
            format.read(&bytes, row.len(), &mut read).unwrap();
            assert_eq!(format!("{read:?}"), format!("{row:?}"));
        }
        assert_eq!(format.descs.len(), 2, "equal columns are kept once");
    }
}
