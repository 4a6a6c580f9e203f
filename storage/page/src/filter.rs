//! Row filters: programs by which a node leaves out the rows and fields of a page that a scan has no use for.
//!
//! A program describes the rows itself, so storage knows neither tables nor types. Its jumps only go forward. A test that
//! cannot be decided passes, so whoever gets the rows checks them again. `storage/protocol/MESSAGES.md` has the bytes.

use alloc::vec::Vec;
use core::ops::RangeInclusive;

use crate::{MAX_SPECIAL_BYTES, Op, Page, PageId, PageKind, SLOT_BYTES, apply_op};

mod codec;
mod compare;
mod fold;

pub use compare::Comparison;
pub use fold::{Folding, Group, MAX_TOTALS, Role, Total};

/// The most tests of a program.
pub const MAX_TESTS: usize = 128;
/// The longest operand.
pub const MAX_OPERAND_BYTES: usize = 255;
/// In [`RowLayout::lengths`]: a varint with the length follows the tag.
pub const COUNTED: u8 = 0xfe;
/// In [`RowLayout::lengths`]: no field has this tag.
pub const NO_FIELD: u8 = 0xff;
/// A jump that keeps the row.
pub const KEEP: u8 = 0xfe;
/// A jump that leaves it out.
pub const DROP: u8 = 0xff;
/// An outcome: the field is below the operand.
pub const LESS: u8 = 1;
/// It equals the operand.
pub const EQUAL: u8 = 2;
/// It is above.
pub const GREATER: u8 = 4;
/// It has the tag zero, and no value.
pub const NULL: u8 = 8;

/// A row is a header, then fields to its end, each beginning with a tag.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RowLayout {
    /// Pages of other kinds are not filtered.
    pub kind: PageKind,
    /// Shorter items are no rows.
    pub header_bytes: u8,
    /// By tag, how many bytes follow it.
    pub lengths: [u8; 256],
}

/// One instruction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Test {
    /// Counted from zero.
    pub field: u16,
    /// The tags of values that can be compared.
    pub tags: RangeInclusive<u8>,
    /// How.
    pub comparison: Comparison,
    /// With what: a value without its tag and length.
    pub operand: Vec<u8>,
    /// The outcomes that pass, as bits.
    pub passing: u8,
    /// The number of a later test, [`KEEP`] or [`DROP`].
    pub on_pass: u8,
    /// Likewise.
    pub on_fail: u8,
}

/// A program that has been checked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RowFilter {
    layout: RowLayout,
    tests: Vec<Test>,
    /// A bit for each field that is wanted.
    wanted: Vec<u8>,
    folding: Option<Folding>,
}

/// What the tests say of a row.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Verdict {
    Fails,
    MayPass,
    Passes,
}

impl RowLayout {
    /// Takes the first field off, and returns its tag and value.
    #[inline]
    pub fn take_field<'a>(&self, fields: &mut &'a [u8]) -> Option<(u8, &'a [u8])> {
        let tag = *fields.split_off_first()?;
        let length = match self.lengths[usize::from(tag)] {
            NO_FIELD => return None,
            // Two digits count more bytes than a page has.
            COUNTED => match usize::from(*fields.split_off_first()?) {
                low @ ..0x80 => low,
                low => low & 0x7f | usize::from(*fields.split_off_first()?) << 7,
            },
            length => usize::from(length),
        };
        Some((tag, fields.split_off(..length)?))
    }
}

impl RowFilter {
    /// Nothing when a jump does not go forward, or a limit is passed. `wanted` has a bit for each field, lowest first.
    pub fn new(layout: RowLayout, tests: Vec<Test>, wanted: Vec<u8>) -> Option<Self> {
        let is_sound = |(at, test): (usize, &Test)| {
            let goes_on = |to: u8| to >= KEEP || (at + 1..tests.len()).contains(&usize::from(to));
            goes_on(test.on_pass) && goes_on(test.on_fail) && test.operand.len() <= MAX_OPERAND_BYTES
        };
        let fits = tests.len() <= MAX_TESTS && wanted.len() <= MAX_OPERAND_BYTES;
        (fits && tests.iter().enumerate().all(is_sound)).then_some(Self {
            layout,
            tests,
            wanted,
            folding: None,
        })
    }

    /// Appends slot, length and bytes of the rows that pass, with NULL for the fields that are not wanted. That is less than a
    /// page. Returns false, and appends nothing, for a page that is not as the layout says, or would hardly shrink.
    pub fn run(&self, page: &Page, out: &mut Vec<u8>) -> bool {
        let start = out.len();
        let has_flag =
            |folding: &&Folding| page.special().first().is_some_and(|flags| flags & folding.flag != 0);
        let mut put = || match self.folding.as_ref().filter(has_flag) {
            Some(folding) => self.put_groups(&folding.roles, page, out),
            None => self.put_rows(page, out),
        };
        let is_done = page.is_initialised()
            && page.kind() == self.layout.kind
            && put().is_some()
            && out.len() - start + usize::from(page.slot_count()) * (SLOT_BYTES + 1) <= MAX_SPECIAL_BYTES;
        if !is_done {
            out.truncate(start);
        }
        is_done
    }

    /// A page with the rows that [`RowFilter::run`] gave in their slots, and a zero byte in those between.
    pub fn page_of(&self, id: PageId, mut rows: &[u8]) -> Option<Page> {
        let mut page = Page::absent(id);
        let special = if rows.starts_with(&fold::MARK) { rows.split_off(..fold::MARK.len())? } else { &[] };
        apply_op(&mut page, &Op::Initialise { kind: self.layout.kind, special }).ok()?;
        while !rows.is_empty() {
            let (slot, length) = (codec::take_u16(&mut rows)?, codec::take_u16(&mut rows)?);
            for slot in page.slot_count()..slot {
                apply_op(&mut page, &Op::InsertItem { slot, bytes: &[0], shift: false }).ok()?;
            }
            let bytes = rows.split_off(..usize::from(length))?;
            apply_op(&mut page, &Op::InsertItem { slot, bytes, shift: false }).ok()?;
        }
        Some(page)
    }

    /// How many of these rows of a page, from the first on, certainly fail.
    pub fn count_failing<'a>(&self, rows: impl Iterator<Item = &'a [u8]>) -> usize {
        let mut seen = Vec::with_capacity(16);
        let fields = rows.map_while(|row| row.get(usize::from(self.layout.header_bytes)..));
        fields.take_while(|fields| self.judge(fields, &mut seen) == Some(Verdict::Fails)).count()
    }

    fn put_rows(&self, page: &Page, out: &mut Vec<u8>) -> Option<()> {
        let mut seen = Vec::new();
        for (slot, item) in page.items() {
            let Some((header, fields)) = item.split_at_checked(self.layout.header_bytes.into()) else {
                continue;
            };
            if self.judge(fields, &mut seen)? == Verdict::Fails {
                continue;
            }
            out.extend(slot.to_le_bytes().into_iter().chain([0; 2]));
            let start = out.len();
            out.extend_from_slice(header);
            self.put_wanted(fields, out)?;
            let length = (out.len() - start) as u16;
            out[start - 2..start].copy_from_slice(&length.to_le_bytes());
        }
        Some(())
    }

    fn wants(&self, field: usize) -> bool {
        self.wanted.get(field / 8).is_some_and(|bits| bits >> (field % 8) & 1 != 0)
    }

    fn put_wanted(&self, mut fields: &[u8], out: &mut Vec<u8>) -> Option<()> {
        let mut number = 0;
        while !fields.is_empty() {
            let field = fields;
            self.layout.take_field(&mut fields)?;
            out.extend_from_slice(if self.wants(number) {
                &field[..field.len() - fields.len()]
            } else {
                &[0]
            });
            number += 1;
        }
        Some(())
    }

    /// Fields are taken apart into `seen`, as far as the tests come.
    fn judge<'a>(&self, mut fields: &'a [u8], seen: &mut Vec<(u8, &'a [u8])>) -> Option<Verdict> {
        let (mut next, mut verdict) = (0, Verdict::Passes);
        seen.clear();
        while let Some(test) = self.tests.get(usize::from(next)) {
            while seen.len() <= usize::from(test.field) && !fields.is_empty() {
                seen.push(self.layout.take_field(&mut fields)?);
            }
            let outcome =
                seen.get(usize::from(test.field)).and_then(|(tag, value)| test.outcome(*tag, value));
            if outcome.is_none() {
                verdict = Verdict::MayPass;
            }
            next = if outcome.is_none_or(|outcome| outcome & test.passing != 0) {
                test.on_pass
            } else {
                test.on_fail
            };
        }
        Some(if next == DROP { Verdict::Fails } else { verdict })
    }
}
