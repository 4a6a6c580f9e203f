//! Partial aggregation: a page's rows that have the same key are sent as one row, with their count and totals of their
//! numeric fields.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use super::codec::{take_array, take_u16};
use super::compare::{decode_decimal, decode_signed};
use super::{LENGTH_PREFIXED_MARKER, RowFilter, RowTestResult};
use crate::{PAGE_BYTES, Page, SLOT_BYTES};

/// The two bytes that mark a filtered page in a response as holding aggregates rather than rows. They take the place of
/// the first row's slot number.
pub(super) const AGGREGATED_MARKER: [u8; 2] = [0xff; 2];
/// The maximum number of fields that a filter program can sum up.
pub const MAX_SUMMED_FIELDS: usize = 64;
const MAX_ROWS: usize = PAGE_BYTES / SLOT_BYTES;
/// The largest absolute value that is summed, chosen so that the sum over a page fits in 64 bits.
const MAX_SUMMED_VALUE: i64 = i64::MAX / MAX_ROWS as i64;
const MAX_DECIMAL_SCALE: u8 = 18;
const FIELD_TOTAL_BYTES: usize = 27;

/// How aggregation treats a field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FieldRole {
    /// The field is not aggregated: the first row's value represents the whole group. This applies only to rows for
    /// which the storage node could evaluate every test of the filter.
    AnyValue,
    /// A grouping key: rows are only grouped if their values are equal.
    GroupKey,
    /// The field is summed as a little-endian signed integer. A value that is not such an integer is treated as a
    /// grouping key.
    SummedInteger,
    /// The field is summed as a decimal number, separately for each scale. A value that is not such a number is treated
    /// as a grouping key.
    SummedDecimal,
}

impl FieldRole {
    /// All roles, in the order of their encoded values.
    pub(super) const ALL: [Self; 4] =
        [Self::AnyValue, Self::GroupKey, Self::SummedInteger, Self::SummedDecimal];
}

/// Specifies which pages are aggregated, and how.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PageAggregation {
    /// A page may be aggregated only if one of these flag bits is set in the first byte of its special area. Such a
    /// flag means that the page's row headers can be ignored.
    pub aggregatable_page_flags: u8,
    /// The role of each field. Fields beyond the end have [`FieldRole::AnyValue`].
    pub roles: Vec<FieldRole>,
}

/// The minimum, maximum and sum of one field over the rows that share a grouping key, in units of `10^-scale`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FieldTotal {
    /// The zero-based field number.
    pub field_index: u16,
    scale: u8,
    min: i64,
    max: i64,
    sum: i64,
}

/// A group of rows that have the same key.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Group<Row> {
    /// The first of the page's rows that were aggregated into this group.
    pub row: Row,
    /// The number of rows in the group.
    pub row_count: u16,
    /// The minimum, maximum and sum of each aggregated field, in field order. Empty for a group of one row.
    pub totals: Vec<FieldTotal>,
}

impl FieldTotal {
    /// The number of decimal places in the values, at most 18.
    pub fn scale(&self) -> u8 {
        self.scale
    }

    /// Returns element `at` of a synthetic list of `count` values that has this minimum, maximum and sum. The list can
    /// replace the original rows as input to an aggregate.
    pub fn synthetic_value(&self, at: u16, count: u16) -> i64 {
        let (rest, others) = (self.sum.wrapping_sub(self.min).wrapping_sub(self.max), i64::from(count) - 2);
        match at {
            0 => self.min,
            1 => self.max,
            _ => rest.div_euclid(others) + i64::from(i64::from(at) - 2 < rest.rem_euclid(others)),
        }
    }

    fn add(&mut self, other: &Self) {
        (self.min, self.max, self.sum) =
            (self.min.min(other.min), self.max.max(other.max), self.sum + other.sum);
    }

    fn decode(bytes: &mut &[u8]) -> Option<Self> {
        let (field_index, [scale]) = (take_u16(bytes)?, take_array(bytes)?);
        let [min, max, sum] = [(); 3].map(|()| take_array(bytes).map(i64::from_le_bytes));
        (scale <= MAX_DECIMAL_SCALE).then_some(Self { field_index, scale, min: min?, max: max?, sum: sum? })
    }
}

impl<'a> Group<&'a [u8]> {
    /// Whether the items of a page built by [`RowFilter::filter_page`] are aggregated groups of rows rather than single
    /// rows.
    pub fn is_aggregated_page(page: &Page) -> bool {
        page.special() == AGGREGATED_MARKER
    }

    /// Decodes an item of an aggregated page.
    pub fn decode(item: &'a [u8]) -> Option<Self> {
        let (rest, &[totals, low, high]) = item.split_last_chunk()?;
        let (row, mut rest) = rest.split_at(rest.len().checked_sub(usize::from(totals) * FIELD_TOTAL_BYTES)?);
        let totals = (0..totals).map(|_| FieldTotal::decode(&mut rest)).collect::<Option<_>>()?;
        let row_count = u16::from_le_bytes([low, high]);
        (usize::from(row_count) <= MAX_ROWS).then_some(Self { row, row_count, totals })
    }
}

impl Group<Vec<u8>> {
    fn encode(&self, slot: u16, out: &mut Vec<u8>) {
        let totals = if self.row_count > 1 { self.totals.as_slice() } else { &[] };
        let length = (self.row.len() + totals.len() * FIELD_TOTAL_BYTES + 3) as u16;
        out.extend(slot.to_le_bytes().into_iter().chain(length.to_le_bytes()));
        out.extend_from_slice(&self.row);
        for total in totals {
            out.extend(total.field_index.to_le_bytes().into_iter().chain([total.scale]));
            out.extend([total.min, total.max, total.sum].into_iter().flat_map(i64::to_le_bytes));
        }
        out.extend([totals.len() as u8].into_iter().chain(self.row_count.to_le_bytes()));
    }
}

impl RowFilter {
    /// Adds aggregation to the filter program. Returns `None` if more than [`MAX_SUMMED_FIELDS`] fields are to be
    /// summed.
    pub fn with_aggregation(self, folding: PageAggregation) -> Option<Self> {
        let numbers = folding
            .roles
            .iter()
            .filter(|role| matches!(role, FieldRole::SummedInteger | FieldRole::SummedDecimal));
        let fits = numbers.count() <= MAX_SUMMED_FIELDS && u16::try_from(folding.roles.len()).is_ok();
        fits.then_some(Self { aggregation: Some(folding), ..self })
    }

    /// Aggregates the page's passing rows, and appends the groups in the order of their first rows.
    pub(super) fn aggregate_and_write_groups(
        &self,
        roles: &[FieldRole],
        page: &Page,
        out: &mut Vec<u8>,
    ) -> Option<()> {
        let (mut groups, mut places) = (Vec::<Group<Vec<u8>>>::new(), BTreeMap::<Vec<u8>, usize>::new());
        let (mut seen, mut key, mut totals) = (Vec::new(), Vec::new(), Vec::new());
        for (_, item) in page.items() {
            let Some((header, fields)) = item.split_at_checked(self.layout.header_bytes.into()) else {
                continue;
            };
            let verdict = self.evaluate(fields, &mut seen)?;
            if verdict == RowTestResult::Fails {
                continue;
            }
            self.extract_key_and_totals(roles, fields, verdict, (&mut key, &mut totals))?;
            if let Some(group) = places.get(&key).map(|place| &mut groups[*place]) {
                group.row_count += 1;
                group.totals.iter_mut().zip(&totals).for_each(|(total, one)| total.add(one));
                continue;
            }
            let mut row = header.to_vec();
            self.encode_requested_fields(fields, &mut row)?;
            places.insert(key.clone(), groups.len());
            groups.push(Group { row, row_count: 1, totals: totals.clone() });
        }
        out.extend(AGGREGATED_MARKER);
        (0..).zip(&groups).for_each(|(slot, group)| group.encode(slot, out));
        Some(())
    }

    /// Computes a row's grouping key, and the values that it contributes to the totals.
    fn extract_key_and_totals(
        &self,
        roles: &[FieldRole],
        mut fields: &[u8],
        verdict: RowTestResult,
        (key, totals): (&mut Vec<u8>, &mut Vec<FieldTotal>),
    ) -> Option<()> {
        key.clear();
        totals.clear();
        key.push(verdict as u8);
        for (field_index, role) in (0..).zip(roles) {
            if fields.is_empty() {
                break;
            }
            let before = fields;
            let (tag, value) = self.layout.take_field(&mut fields)?;
            let is_counted = self.layout.value_length_by_tag[usize::from(tag)] == LENGTH_PREFIXED_MARKER;
            let number = match role {
                FieldRole::SummedInteger if tag != 0 && !is_counted => {
                    decode_signed(value).map(|units| (units, 0))
                }
                FieldRole::SummedDecimal if is_counted => decimal_to_units(value),
                _ => None,
            };
            match number.filter(|(units, _)| (-MAX_SUMMED_VALUE..=MAX_SUMMED_VALUE).contains(units)) {
                Some((units, scale)) => {
                    key.extend([0, scale]);
                    totals.push(FieldTotal { field_index, scale, min: units, max: units, sum: units });
                }
                None if *role == FieldRole::AnyValue
                    && (verdict == RowTestResult::Passes || !self.is_field_requested(field_index.into())) =>
                {
                    key.push(1)
                }
                None => {
                    key.push(2);
                    key.extend_from_slice(&before[..before.len() - fields.len()]);
                }
            }
        }
        Some(())
    }
}

/// Converts a decimal to an integer in units of `10^-scale`, and returns it with the scale.
fn decimal_to_units(value: &[u8]) -> Option<(i64, u8)> {
    let ((sign, weight, _), scale) = (decode_decimal(value)?, value.first()? >> 3);
    let (digits, []) = value.get(2..)?.as_chunks() else { return None };
    let add = |whole: i64, digit: &[u8; 2]| {
        whole.checked_mul(10_000)?.checked_add(u16::from_be_bytes(*digit).into())
    };
    let whole = digits.iter().try_fold(0, add)?;
    let shift = (i32::from(weight) + 1 - i32::try_from(digits.len()).ok()?) * 4 + i32::from(scale);
    let power = 10_i64.checked_pow(shift.unsigned_abs())?;
    let units =
        if shift < 0 { (whole % power == 0).then_some(whole / power) } else { whole.checked_mul(power) };
    (scale <= MAX_DECIMAL_SCALE).then_some((units? * i64::from(sign), scale))
}
