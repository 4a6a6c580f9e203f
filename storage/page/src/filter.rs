//! Row filters: small programs that a node runs to omit the rows and fields of a page that a scan does not need.
//!
//! A program includes the row layout, so storage needs no knowledge of tables or types. Its jumps only go forward. A
//! test that cannot be evaluated passes, so the client must recheck the rows. See `storage/protocol/MESSAGES.md` for
//! the encoding.

use alloc::vec::Vec;
use core::ops::RangeInclusive;

use crate::{MAX_SPECIAL_BYTES, Op, Page, PageId, PageKind, SLOT_BYTES, apply_op};

mod aggregate;
mod codec;
mod compare;

pub use aggregate::{FieldRole, FieldTotal, Group, MAX_SUMMED_FIELDS, PageAggregation};
pub use compare::Comparison;

/// The maximum number of tests in a row filter program.
pub const MAX_TESTS: usize = 128;
/// The maximum length of a test's operand.
pub const MAX_OPERAND_BYTES: usize = 255;
/// The entry in [`RowLayout::value_length_by_tag`] for a field tag (type byte) whose values vary in length. In a row,
/// such a tag is followed by the value's length as a varint.
pub const LENGTH_PREFIXED_MARKER: u8 = 0xfe;
/// The value in [`RowLayout::value_length_by_tag`] that marks a field tag as unused.
pub const UNUSED_TAG_MARKER: u8 = 0xff;
/// The jump target that ends a filter program and keeps the row.
pub const KEEP_ROW_JUMP_TARGET: u8 = 0xfe;
/// The jump target that ends a filter program and drops the row.
pub const DROP_ROW_JUMP_TARGET: u8 = 0xff;
/// The bit for "the field is less than the operand", in a row filter's mask of comparison outcomes.
pub const OUTCOME_LESS_BIT: u8 = 1;
/// The outcome bit for a field that equals the operand.
pub const OUTCOME_EQUAL_BIT: u8 = 2;
/// The bit for "the field is greater than the operand", in a row filter's mask of comparison outcomes.
pub const OUTCOME_GREATER_BIT: u8 = 4;
/// The outcome bit for a NULL field, which has tag zero and no value.
pub const OUTCOME_NULL_BIT: u8 = 8;

/// Describes how rows are encoded: a header, then fields up to the end of the row, each beginning with a tag.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RowLayout {
    /// The kind of page that contains rows with this layout. Pages of other kinds are not filtered.
    pub kind: PageKind,
    /// The length of a row's header. Shorter items are not rows.
    pub header_bytes: u8,
    /// The length of a field's value for each possible tag (the type byte that precedes the value), indexed by tag.
    pub value_length_by_tag: [u8; 256],
}

/// One instruction of a filter program: it compares a field with an operand and jumps according to the outcome.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FieldTest {
    /// The zero-based number of the field to test.
    pub field_index: u16,
    /// The range of field tags (type bytes) whose values can be compared with the operand.
    pub comparable_tags: RangeInclusive<u8>,
    /// How the field and the operand are compared.
    pub comparison: Comparison,
    /// The value to compare with, without its tag and length.
    pub operand: Vec<u8>,
    /// A bit mask of the comparison outcomes (less, equal, greater, NULL) that pass the test.
    pub passing_outcome_mask: u8,
    /// The jump target if the test passes: the index of a later test, [`KEEP_ROW_JUMP_TARGET`] or
    /// [`DROP_ROW_JUMP_TARGET`].
    pub jump_target_on_pass: u8,
    /// The jump target if the test fails: the index of a later test, [`KEEP_ROW_JUMP_TARGET`] or
    /// [`DROP_ROW_JUMP_TARGET`].
    pub jump_target_on_fail: u8,
}

/// A validated filter program.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RowFilter {
    layout: RowLayout,
    tests: Vec<FieldTest>,
    /// A bitmap of the fields to return.
    field_mask: Vec<u8>,
    aggregation: Option<PageAggregation>,
}

/// The result of running the tests on a row.
#[derive(Clone, Copy, PartialEq, Eq)]
enum RowTestResult {
    Fails,
    MayPass,
    Passes,
}

impl RowLayout {
    /// Removes the first field from `fields`, and returns its tag and value.
    #[inline]
    pub fn take_field<'a>(&self, fields: &mut &'a [u8]) -> Option<(u8, &'a [u8])> {
        let tag = *fields.split_off_first()?;
        let length = match self.value_length_by_tag[usize::from(tag)] {
            UNUSED_TAG_MARKER => return None,
            // Two varint bytes suffice for any length within a page.
            LENGTH_PREFIXED_MARKER => match usize::from(*fields.split_off_first()?) {
                low @ ..0x80 => low,
                low => low & 0x7f | usize::from(*fields.split_off_first()?) << 7,
            },
            length => usize::from(length),
        };
        Some((tag, fields.split_off(..length)?))
    }
}

impl RowFilter {
    /// Creates a filter. Returns `None` if a jump does not go forward or a limit is exceeded. `field_mask` has one bit
    /// per field to return, lowest bit first.
    pub fn new(layout: RowLayout, tests: Vec<FieldTest>, field_mask: Vec<u8>) -> Option<Self> {
        let is_sound = |(at, test): (usize, &FieldTest)| {
            let goes_on =
                |to: u8| to >= KEEP_ROW_JUMP_TARGET || (at + 1..tests.len()).contains(&usize::from(to));
            goes_on(test.jump_target_on_pass)
                && goes_on(test.jump_target_on_fail)
                && test.operand.len() <= MAX_OPERAND_BYTES
        };
        let fits = tests.len() <= MAX_TESTS && field_mask.len() <= MAX_OPERAND_BYTES;
        (fits && tests.iter().enumerate().all(is_sound)).then_some(Self {
            layout,
            tests,
            field_mask,
            aggregation: None,
        })
    }

    /// Filters a page, and appends the slot, length and bytes of each passing row, with NULL for unrequested fields.
    /// The output is smaller than a page. Returns false and appends nothing if the page does not match the layout or
    /// would hardly shrink.
    pub fn filter_page(&self, page: &Page, out: &mut Vec<u8>) -> bool {
        let start = out.len();
        let has_flag = |folding: &&PageAggregation| {
            page.special().first().is_some_and(|flags| flags & folding.aggregatable_page_flags != 0)
        };
        let mut put = || match self.aggregation.as_ref().filter(has_flag) {
            Some(folding) => self.aggregate_and_write_groups(&folding.roles, page, out),
            None => self.encode_matching_rows(page, out),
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

    /// Builds a page from the output of [`RowFilter::filter_page`]. Each row goes into its original slot. Each slot
    /// between those rows gets a placeholder item of one zero byte.
    pub fn page_from_filtered_rows(&self, id: PageId, mut rows: &[u8]) -> Option<Page> {
        let mut page = Page::never_written(id);
        let special = if rows.starts_with(&aggregate::AGGREGATED_MARKER) {
            rows.split_off(..aggregate::AGGREGATED_MARKER.len())?
        } else {
            &[]
        };
        apply_op(&mut page, &Op::Initialise { kind: self.layout.kind, special }).ok()?;
        while !rows.is_empty() {
            let (slot, length) = (codec::take_u16(&mut rows)?, codec::take_u16(&mut rows)?);
            for slot in page.slot_count()..slot {
                apply_op(&mut page, &Op::InsertItem { slot, bytes: &[0], shifts_slots: false }).ok()?;
            }
            let bytes = rows.split_off(..usize::from(length))?;
            apply_op(&mut page, &Op::InsertItem { slot, bytes, shifts_slots: false }).ok()?;
        }
        Some(page)
    }

    /// Counts the rows at the start of `rows` that definitely fail the filter, stopping at the first that may pass.
    pub fn count_failing_rows<'a>(&self, rows: impl Iterator<Item = &'a [u8]>) -> usize {
        let mut seen = Vec::with_capacity(16);
        let fields = rows.map_while(|row| row.get(usize::from(self.layout.header_bytes)..));
        fields.take_while(|fields| self.evaluate(fields, &mut seen) == Some(RowTestResult::Fails)).count()
    }

    fn encode_matching_rows(&self, page: &Page, out: &mut Vec<u8>) -> Option<()> {
        let mut seen = Vec::new();
        for (slot, item) in page.items() {
            let Some((header, fields)) = item.split_at_checked(self.layout.header_bytes.into()) else {
                continue;
            };
            if self.evaluate(fields, &mut seen)? == RowTestResult::Fails {
                continue;
            }
            out.extend(slot.to_le_bytes().into_iter().chain([0; 2]));
            let start = out.len();
            out.extend_from_slice(header);
            self.encode_requested_fields(fields, out)?;
            let length = (out.len() - start) as u16;
            out[start - 2..start].copy_from_slice(&length.to_le_bytes());
        }
        Some(())
    }

    fn is_field_requested(&self, field: usize) -> bool {
        self.field_mask.get(field / 8).is_some_and(|bits| bits >> (field % 8) & 1 != 0)
    }

    fn encode_requested_fields(&self, mut fields: &[u8], out: &mut Vec<u8>) -> Option<()> {
        let mut number = 0;
        while !fields.is_empty() {
            let field = fields;
            self.layout.take_field(&mut fields)?;
            out.extend_from_slice(if self.is_field_requested(number) {
                &field[..field.len() - fields.len()]
            } else {
                &[0]
            });
            number += 1;
        }
        Some(())
    }

    /// Runs the tests on a row. Fields are decoded into `seen` only as far as the tests need them.
    fn evaluate<'a>(&self, mut fields: &'a [u8], seen: &mut Vec<(u8, &'a [u8])>) -> Option<RowTestResult> {
        let (mut next, mut verdict) = (0, RowTestResult::Passes);
        seen.clear();
        while let Some(test) = self.tests.get(usize::from(next)) {
            while seen.len() <= usize::from(test.field_index) && !fields.is_empty() {
                seen.push(self.layout.take_field(&mut fields)?);
            }
            let outcome = seen
                .get(usize::from(test.field_index))
                .and_then(|(tag, value)| test.compare_field(*tag, value));
            if outcome.is_none() {
                verdict = RowTestResult::MayPass;
            }
            next = if outcome.is_none_or(|outcome| outcome & test.passing_outcome_mask != 0) {
                test.jump_target_on_pass
            } else {
                test.jump_target_on_fail
            };
        }
        Some(if next == DROP_ROW_JUMP_TARGET { RowTestResult::Fails } else { verdict })
    }
}
