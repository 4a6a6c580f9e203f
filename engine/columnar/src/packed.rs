//! The compressed form in which the cache stores one column of a batch. It is unpacked only for the selected rows.

use crate::decimal;
use crate::flow::RowSelection;
use crate::repr::{ArrowRepr, widen_to_int64};
use arrow::array::{
    Array, ArrayRef, AsArray, BooleanArray, GenericByteViewArray, Int32Array, Int64Array, UInt8Array,
    UInt32Array,
};
use arrow::buffer::{BooleanBuffer, NullBuffer, ScalarBuffer};
use arrow::compute::take;
use arrow::datatypes::ByteViewType;
use hashbrown::HashMap;
use std::hash::Hash;
use std::sync::Arc;

#[derive(Clone, Debug)]
pub(crate) struct PackedColumn {
    pub repr: ArrowRepr,
    pub encoding: PackedEncoding,
}

#[derive(Clone, Debug)]
pub(crate) enum PackedEncoding {
    Plain(ArrayRef),
    /// Up to 256 distinct values, one of which may be NULL, and each row's index into them.
    Dictionary {
        values: ArrayRef,
        keys: ScalarBuffer<u8>,
    },
    /// Integers, or numerics with a common scale, stored as offsets from their minimum.
    FrameOfReference {
        min: i64,
        max: i64,
        scale: u32,
        offsets: PackedOffsets,
        nulls: Option<NullBuffer>,
    },
}

#[derive(Clone, Debug)]
pub(crate) enum PackedOffsets {
    U16(ScalarBuffer<u16>),
    U32(ScalarBuffer<u32>),
    U64(ScalarBuffer<u64>),
}

impl PackedColumn {
    pub(crate) fn plain(repr: ArrowRepr, array: ArrayRef) -> PackedColumn {
        PackedColumn { repr, encoding: PackedEncoding::Plain(array) }
    }

    /// Packs an array in the most compact encoding that applies.
    pub(crate) fn new(repr: ArrowRepr, mut array: ArrayRef) -> PackedColumn {
        let form = match repr {
            ArrowRepr::Text => encode_dictionary(array.as_string_view())
                .or_else(|| Some(PackedEncoding::Plain(Arc::new(array.as_string_view().gc())))),
            ArrowRepr::Numeric => encode_dictionary(array.as_binary_view()).or_else(|| {
                let numbers = array.as_binary_view();
                let units = numbers.views().iter().map(|view| decimal::inline_scaled_value(*view)).collect();
                let units = Int64Array::new(units, array.nulls().cloned());
                let packed =
                    decimal::common_scale(numbers).and_then(|scale| encode_frame_of_reference(&units, scale));
                packed.or_else(|| Some(PackedEncoding::Plain(Arc::new(numbers.gc()))))
            }),
            ArrowRepr::Int4
            | ArrowRepr::Date
            | ArrowRepr::Int8
            | ArrowRepr::Timestamp
            | ArrowRepr::TimestampTz => encode_frame_of_reference(&widen_to_int64(&array), 0),
            ArrowRepr::Enum => build_dictionary(&array, widen_to_int64(&array).iter())
                .map(|(values, keys)| PackedEncoding::Dictionary { values, keys }),
            _ => None,
        };
        array.shrink_to_fit();
        PackedColumn { repr, encoding: form.unwrap_or(PackedEncoding::Plain(array)) }
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        let contents = match &self.encoding {
            PackedEncoding::Plain(array) => array.get_array_memory_size(),
            PackedEncoding::Dictionary { values, keys } => values.get_array_memory_size() + keys.len(),
            PackedEncoding::FrameOfReference { offsets, nulls, .. } => {
                let buffer = match offsets {
                    PackedOffsets::U16(all) => all.inner(),
                    PackedOffsets::U32(all) => all.inner(),
                    PackedOffsets::U64(all) => all.inner(),
                };
                buffer.len() + nulls.as_ref().map_or(0, |nulls| nulls.buffer().capacity())
            }
        };
        size_of::<PackedColumn>() + contents
    }

    /// Returns the minimum and maximum, if they are known and no value is NULL.
    pub(crate) fn min_and_max(&self) -> Option<ArrayRef> {
        let PackedEncoding::FrameOfReference { min, max, scale, nulls: None, .. } = self.encoding else {
            return None;
        };
        Some(self.to_array([min, max].into_iter(), scale, None))
    }

    pub(crate) fn unpack(&self, rows: &RowSelection) -> ArrayRef {
        match &self.encoding {
            PackedEncoding::Plain(array) => rows.take_from(array),
            PackedEncoding::Dictionary { values, keys } => {
                let keys = match rows {
                    RowSelection::All => keys.clone(),
                    RowSelection::Some(rows) => rows.iter().map(|row| keys[*row as usize]).collect(),
                };
                unpack_dictionary(values, keys)
            }
            PackedEncoding::FrameOfReference { min, scale, offsets, nulls, .. } => {
                let nulls = nulls.as_ref().map(|nulls| match rows {
                    RowSelection::All => nulls.clone(),
                    RowSelection::Some(rows) => {
                        rows.iter().map(|row| nulls.is_valid(*row as usize)).collect()
                    }
                });
                match offsets {
                    PackedOffsets::U16(all) => self.unpack_offsets(*min, all, rows, *scale, nulls),
                    PackedOffsets::U32(all) => self.unpack_offsets(*min, all, rows, *scale, nulls),
                    PackedOffsets::U64(all) => self.unpack_offsets(*min, all, rows, *scale, nulls),
                }
            }
        }
    }

    fn unpack_offsets<T: Copy + Into<u64>>(
        &self,
        min: i64,
        all: &[T],
        rows: &RowSelection,
        scale: u32,
        nulls: Option<NullBuffer>,
    ) -> ArrayRef {
        let number = move |distance: T| min.wrapping_add_unsigned(distance.into());
        match rows {
            RowSelection::All => self.to_array(all.iter().copied().map(number), scale, nulls),
            RowSelection::Some(rows) => {
                self.to_array(rows.iter().map(|row| number(all[*row as usize])), scale, nulls)
            }
        }
    }

    fn to_array(
        &self,
        numbers: impl Iterator<Item = i64>,
        scale: u32,
        nulls: Option<NullBuffer>,
    ) -> ArrayRef {
        match self.repr {
            ArrowRepr::Numeric => Arc::new(decimal::array_from_scaled_ints(numbers, scale, nulls)),
            ArrowRepr::Int4 | ArrowRepr::Date => {
                Arc::new(Int32Array::new(numbers.map(|number| number as i32).collect(), nulls))
            }
            _ => Arc::new(Int64Array::new(numbers.collect(), nulls)),
        }
    }
}

fn unpack_dictionary(values: &ArrayRef, keys: ScalarBuffer<u8>) -> ArrayRef {
    match values.as_boolean_opt() {
        Some(truths) if truths.null_count() == 0 => {
            let table: [bool; 256] = std::array::from_fn(|key| key < truths.len() && truths.value(key));
            Arc::new(BooleanArray::from(BooleanBuffer::collect_bool(keys.len(), |row| {
                table[usize::from(keys[row])]
            })))
        }
        _ => take(values, &UInt8Array::new(keys, None), None).expect("keys are places of values"),
    }
}

fn encode_dictionary<T: ByteViewType>(array: &GenericByteViewArray<T>) -> Option<PackedEncoding> {
    let all = array.bytes_iter().enumerate().map(|(row, bytes)| array.is_valid(row).then_some(bytes));
    let (values, keys) = build_dictionary(array, all)?;
    Some(PackedEncoding::Dictionary { values: Arc::new(values.as_byte_view::<T>().gc()), keys })
}

/// Returns an array's distinct values and each row's index among them, or `None` if there are more than 256.
fn build_dictionary<V: Hash + Eq>(
    array: &dyn Array,
    all: impl Iterator<Item = V>,
) -> Option<(ArrayRef, ScalarBuffer<u8>)> {
    let (mut known, mut firsts, mut keys) = (HashMap::new(), Vec::new(), Vec::with_capacity(array.len()));
    for (row, value) in all.enumerate() {
        let key = *known.entry(value).or_insert_with(|| {
            firsts.push(row as u32);
            firsts.len() - 1
        });
        keys.push(u8::try_from(key).ok()?);
    }
    Some((take(array, &UInt32Array::from(firsts), None).ok()?, keys.into()))
}

fn encode_frame_of_reference(numbers: &Int64Array, scale: u32) -> Option<PackedEncoding> {
    let (min, max) = (numbers.iter().flatten().min()?, numbers.iter().flatten().max()?);
    let all = numbers.values().iter().map(|number| number.wrapping_sub(min) as u64);
    let offsets = match max.abs_diff(min) {
        ..=0xffff => PackedOffsets::U16(all.map(|distance| distance as u16).collect()),
        0x1_0000..=0xffff_ffff => PackedOffsets::U32(all.map(|distance| distance as u32).collect()),
        _ => PackedOffsets::U64(all.collect()),
    };
    Some(PackedEncoding::FrameOfReference { min, max, scale, offsets, nulls: numbers.nulls().cloned() })
}
