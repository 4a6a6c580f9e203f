//! The compressed form in which the cache stores one column of a batch. It is unpacked only for the selected rows.

use crate::decimal;
use crate::flow::Rows;
use crate::repr::{Repr, widen};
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
pub(crate) struct Packed {
    pub repr: Repr,
    pub form: Form,
}

#[derive(Clone, Debug)]
pub(crate) enum Form {
    Plain(ArrayRef),
    /// Up to 256 distinct values, one of which may be NULL, and each row's index into them.
    Dictionary {
        values: ArrayRef,
        keys: ScalarBuffer<u8>,
    },
    /// Integers, or numerics with a common scale, stored as offsets from their minimum.
    Distances {
        least: i64,
        greatest: i64,
        scale: u32,
        distances: Distances,
        nulls: Option<NullBuffer>,
    },
}

#[derive(Clone, Debug)]
pub(crate) enum Distances {
    Short(ScalarBuffer<u16>),
    Medium(ScalarBuffer<u32>),
    Long(ScalarBuffer<u64>),
}

impl Packed {
    pub(crate) fn plain(repr: Repr, array: ArrayRef) -> Packed {
        Packed { repr, form: Form::Plain(array) }
    }

    /// Packs an array in the most compact encoding that applies.
    pub(crate) fn new(repr: Repr, mut array: ArrayRef) -> Packed {
        let form = match repr {
            Repr::Text => dictionary(array.as_string_view())
                .or_else(|| Some(Form::Plain(Arc::new(array.as_string_view().gc())))),
            Repr::Numeric => dictionary(array.as_binary_view()).or_else(|| {
                let numbers = array.as_binary_view();
                let units = numbers.views().iter().map(|view| decimal::units_of(*view)).collect();
                let units = Int64Array::new(units, array.nulls().cloned());
                let packed = decimal::common_scale(numbers).and_then(|scale| distances(&units, scale));
                packed.or_else(|| Some(Form::Plain(Arc::new(numbers.gc()))))
            }),
            Repr::Int4 | Repr::Date | Repr::Int8 | Repr::Timestamp | Repr::TimestampTz => {
                distances(&widen(&array), 0)
            }
            Repr::Enum => {
                distinct(&array, widen(&array).iter()).map(|(values, keys)| Form::Dictionary { values, keys })
            }
            _ => None,
        };
        array.shrink_to_fit();
        Packed { repr, form: form.unwrap_or(Form::Plain(array)) }
    }

    pub(crate) fn bytes(&self) -> usize {
        let contents = match &self.form {
            Form::Plain(array) => array.get_array_memory_size(),
            Form::Dictionary { values, keys } => values.get_array_memory_size() + keys.len(),
            Form::Distances { distances, nulls, .. } => {
                let buffer = match distances {
                    Distances::Short(all) => all.inner(),
                    Distances::Medium(all) => all.inner(),
                    Distances::Long(all) => all.inner(),
                };
                buffer.len() + nulls.as_ref().map_or(0, |nulls| nulls.buffer().capacity())
            }
        };
        size_of::<Packed>() + contents
    }

    /// Returns the minimum and maximum, if they are known and no value is NULL.
    pub(crate) fn bounds(&self) -> Option<ArrayRef> {
        let Form::Distances { least, greatest, scale, nulls: None, .. } = self.form else { return None };
        Some(self.numbers([least, greatest].into_iter(), scale, None))
    }

    pub(crate) fn unpack(&self, rows: &Rows) -> ArrayRef {
        match &self.form {
            Form::Plain(array) => rows.of_array(array),
            Form::Dictionary { values, keys } => {
                let keys = match rows {
                    Rows::All => keys.clone(),
                    Rows::Some(rows) => rows.iter().map(|row| keys[*row as usize]).collect(),
                };
                look_up(values, keys)
            }
            Form::Distances { least, scale, distances, nulls, .. } => {
                let nulls = nulls.as_ref().map(|nulls| match rows {
                    Rows::All => nulls.clone(),
                    Rows::Some(rows) => rows.iter().map(|row| nulls.is_valid(*row as usize)).collect(),
                });
                match distances {
                    Distances::Short(all) => self.numbers_from(*least, all, rows, *scale, nulls),
                    Distances::Medium(all) => self.numbers_from(*least, all, rows, *scale, nulls),
                    Distances::Long(all) => self.numbers_from(*least, all, rows, *scale, nulls),
                }
            }
        }
    }

    fn numbers_from<T: Copy + Into<u64>>(
        &self,
        least: i64,
        all: &[T],
        rows: &Rows,
        scale: u32,
        nulls: Option<NullBuffer>,
    ) -> ArrayRef {
        let number = move |distance: T| least.wrapping_add_unsigned(distance.into());
        match rows {
            Rows::All => self.numbers(all.iter().copied().map(number), scale, nulls),
            Rows::Some(rows) => self.numbers(rows.iter().map(|row| number(all[*row as usize])), scale, nulls),
        }
    }

    fn numbers(&self, numbers: impl Iterator<Item = i64>, scale: u32, nulls: Option<NullBuffer>) -> ArrayRef {
        match self.repr {
            Repr::Numeric => Arc::new(decimal::array(numbers, scale, nulls)),
            Repr::Int4 | Repr::Date => {
                Arc::new(Int32Array::new(numbers.map(|number| number as i32).collect(), nulls))
            }
            _ => Arc::new(Int64Array::new(numbers.collect(), nulls)),
        }
    }
}

fn look_up(values: &ArrayRef, keys: ScalarBuffer<u8>) -> ArrayRef {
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

fn dictionary<T: ByteViewType>(array: &GenericByteViewArray<T>) -> Option<Form> {
    let all = array.bytes_iter().enumerate().map(|(row, bytes)| array.is_valid(row).then_some(bytes));
    let (values, keys) = distinct(array, all)?;
    Some(Form::Dictionary { values: Arc::new(values.as_byte_view::<T>().gc()), keys })
}

/// Returns an array's distinct values and each row's index among them, or `None` if there are more than 256.
fn distinct<V: Hash + Eq>(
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

fn distances(numbers: &Int64Array, scale: u32) -> Option<Form> {
    let (least, greatest) = (numbers.iter().flatten().min()?, numbers.iter().flatten().max()?);
    let all = numbers.values().iter().map(|number| number.wrapping_sub(least) as u64);
    let distances = match greatest.abs_diff(least) {
        ..=0xffff => Distances::Short(all.map(|distance| distance as u16).collect()),
        0x1_0000..=0xffff_ffff => Distances::Medium(all.map(|distance| distance as u32).collect()),
        _ => Distances::Long(all.collect()),
    };
    Some(Form::Distances { least, greatest, scale, distances, nulls: numbers.nulls().cloned() })
}
