//! Partial aggregation: the rows of a page that are alike go as one, with their count and totals of their numbers.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use super::codec::{take, take_u16};
use super::compare::{decimal, signed};
use super::{COUNTED, RowFilter, Verdict};
use crate::{PAGE_BYTES, Page, SLOT_BYTES};

/// Where an answer's first slot would be, it says that the rows are folded.
pub(super) const MARK: [u8; 2] = [0xff; 2];
/// The most fields of a program that are numbers.
pub const MAX_TOTALS: usize = 64;
const MAX_ROWS: usize = PAGE_BYTES / SLOT_BYTES;
/// Larger numbers are not totalled: a page's sum fits 64 bits.
const MAX_UNITS: i64 = i64::MAX / MAX_ROWS as i64;
const MAX_SCALE: u8 = 18;
const TOTAL_BYTES: usize = 27;

/// What folding does with a field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// The first row's value stands for all, if their tests were decided.
    Any,
    /// Rows are alike only if it is the same.
    Key,
    /// It is totalled as [`super::Comparison::Signed`] reads it. What is no such number counts as a key.
    Signed,
    /// The same for [`super::Comparison::Decimal`], each scale apart.
    Decimal,
}

impl Role {
    /// In the order of their codes.
    pub(super) const ALL: [Self; 4] = [Self::Any, Self::Key, Self::Signed, Self::Decimal];
}

/// Which pages are folded, and how.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Folding {
    /// Those that have one of these bits in the first byte of their special area. It says that headers make no difference.
    pub flag: u8,
    /// By field; [`Role::Any`] for those beyond.
    pub roles: Vec<Role>,
}

/// Of one field in all rows of a group, in units of `10^-scale`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Total {
    /// Counted from zero.
    pub field: u16,
    scale: u8,
    min: i64,
    max: i64,
    sum: i64,
}

/// Rows that are alike.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Group<Row> {
    /// The first of them.
    pub row: Row,
    /// How many there are.
    pub count: u16,
    /// In the order of the fields; none of a single row.
    pub totals: Vec<Total>,
}

impl Total {
    /// Decimals of its numbers, at most 18.
    pub fn scale(&self) -> u8 {
        self.scale
    }

    /// The one at `at` of `count` numbers that have this minimum, maximum and sum.
    pub fn stand_in(&self, at: u16, count: u16) -> i64 {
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

    fn take(bytes: &mut &[u8]) -> Option<Self> {
        let (field, [scale]) = (take_u16(bytes)?, take(bytes)?);
        let [min, max, sum] = [(); 3].map(|()| take(bytes).map(i64::from_le_bytes));
        (scale <= MAX_SCALE).then_some(Self { field, scale, min: min?, max: max?, sum: sum? })
    }
}

impl<'a> Group<&'a [u8]> {
    /// Whether the items of a page that [`RowFilter::page_of`] has made are groups.
    pub fn are_on(page: &Page) -> bool {
        page.special() == MARK
    }

    /// Takes such an item apart.
    pub fn of(item: &'a [u8]) -> Option<Self> {
        let (rest, &[totals, low, high]) = item.split_last_chunk()?;
        let (row, mut rest) = rest.split_at(rest.len().checked_sub(usize::from(totals) * TOTAL_BYTES)?);
        let totals = (0..totals).map(|_| Total::take(&mut rest)).collect::<Option<_>>()?;
        let count = u16::from_le_bytes([low, high]);
        (usize::from(count) <= MAX_ROWS).then_some(Self { row, count, totals })
    }
}

impl Group<Vec<u8>> {
    fn put(&self, slot: u16, out: &mut Vec<u8>) {
        let totals = if self.count > 1 { self.totals.as_slice() } else { &[] };
        let length = (self.row.len() + totals.len() * TOTAL_BYTES + 3) as u16;
        out.extend(slot.to_le_bytes().into_iter().chain(length.to_le_bytes()));
        out.extend_from_slice(&self.row);
        for total in totals {
            out.extend(total.field.to_le_bytes().into_iter().chain([total.scale]));
            out.extend([total.min, total.max, total.sum].into_iter().flat_map(i64::to_le_bytes));
        }
        out.extend([totals.len() as u8].into_iter().chain(self.count.to_le_bytes()));
    }
}

impl RowFilter {
    /// The same program, folding. Nothing when more than [`MAX_TOTALS`] fields are numbers.
    pub fn folding(self, folding: Folding) -> Option<Self> {
        let numbers = folding.roles.iter().filter(|role| matches!(role, Role::Signed | Role::Decimal));
        let fits = numbers.count() <= MAX_TOTALS && u16::try_from(folding.roles.len()).is_ok();
        fits.then_some(Self { folding: Some(folding), ..self })
    }

    /// Groups come in the order of their first rows.
    pub(super) fn put_groups(&self, roles: &[Role], page: &Page, out: &mut Vec<u8>) -> Option<()> {
        let (mut groups, mut places) = (Vec::<Group<Vec<u8>>>::new(), BTreeMap::<Vec<u8>, usize>::new());
        let (mut seen, mut key, mut totals) = (Vec::new(), Vec::new(), Vec::new());
        for (_, item) in page.items() {
            let Some((header, fields)) = item.split_at_checked(self.layout.header_bytes.into()) else {
                continue;
            };
            let verdict = self.judge(fields, &mut seen)?;
            if verdict == Verdict::Fails {
                continue;
            }
            self.classify(roles, fields, verdict, (&mut key, &mut totals))?;
            if let Some(group) = places.get(&key).map(|place| &mut groups[*place]) {
                group.count += 1;
                group.totals.iter_mut().zip(&totals).for_each(|(total, one)| total.add(one));
                continue;
            }
            let mut row = header.to_vec();
            self.put_wanted(fields, &mut row)?;
            places.insert(key.clone(), groups.len());
            groups.push(Group { row, count: 1, totals: totals.clone() });
        }
        out.extend(MARK);
        (0..).zip(&groups).for_each(|(slot, group)| group.put(slot, out));
        Some(())
    }

    /// What makes a row like others, and its numbers.
    fn classify(
        &self,
        roles: &[Role],
        mut fields: &[u8],
        verdict: Verdict,
        (key, totals): (&mut Vec<u8>, &mut Vec<Total>),
    ) -> Option<()> {
        key.clear();
        totals.clear();
        key.push(verdict as u8);
        for (field, role) in (0..).zip(roles) {
            if fields.is_empty() {
                break;
            }
            let before = fields;
            let (tag, value) = self.layout.take_field(&mut fields)?;
            let is_counted = self.layout.lengths[usize::from(tag)] == COUNTED;
            let number = match role {
                Role::Signed if tag != 0 && !is_counted => signed(value).map(|units| (units, 0)),
                Role::Decimal if is_counted => units(value),
                _ => None,
            };
            match number.filter(|(units, _)| (-MAX_UNITS..=MAX_UNITS).contains(units)) {
                Some((units, scale)) => {
                    key.extend([0, scale]);
                    totals.push(Total { field, scale, min: units, max: units, sum: units });
                }
                None if *role == Role::Any && (verdict == Verdict::Passes || !self.wants(field.into())) => {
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

/// A decimal as a whole number of `10^-scale`, and its scale.
fn units(value: &[u8]) -> Option<(i64, u8)> {
    let ((sign, weight, _), scale) = (decimal(value)?, value.first()? >> 3);
    let (digits, []) = value.get(2..)?.as_chunks() else { return None };
    let add = |whole: i64, digit: &[u8; 2]| {
        whole.checked_mul(10_000)?.checked_add(u16::from_be_bytes(*digit).into())
    };
    let whole = digits.iter().try_fold(0, add)?;
    let shift = (i32::from(weight) + 1 - i32::try_from(digits.len()).ok()?) * 4 + i32::from(scale);
    let power = 10_i64.checked_pow(shift.unsigned_abs())?;
    let units =
        if shift < 0 { (whole % power == 0).then_some(whole / power) } else { whole.checked_mul(power) };
    (scale <= MAX_SCALE).then_some((units? * i64::from(sign), scale))
}
