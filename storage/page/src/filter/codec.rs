//! The encoding of filter programs.

use alloc::vec::Vec;

use super::{Comparison, FieldRole, FieldTest, PageAggregation, RowFilter, RowLayout};
use crate::PageKind;

impl RowFilter {
    /// Appends the encoded program.
    pub fn encode(&self, out: &mut Vec<u8>) {
        out.extend([self.layout.kind.get(), self.layout.header_bytes]);
        out.extend(self.layout.value_length_by_tag);
        put_length_prefixed(out, &self.field_mask);
        out.push(self.tests.len() as u8);
        for test in &self.tests {
            out.extend(test.field_index.to_le_bytes());
            out.extend([*test.comparable_tags.start(), *test.comparable_tags.end(), test.comparison as u8]);
            out.extend([test.passing_outcome_mask, test.jump_target_on_pass, test.jump_target_on_fail]);
            put_length_prefixed(out, &test.operand);
        }
        if let Some(PageAggregation { aggregatable_page_flags: page_flag_mask, roles }) = &self.aggregation {
            out.push(*page_flag_mask);
            out.extend(roles.iter().map(|role| *role as u8));
        }
    }

    /// Decodes a program. Returns `None` if the bytes are not exactly one valid program.
    pub fn decode(mut bytes: &[u8]) -> Option<Self> {
        let bytes = &mut bytes;
        let [kind, header_bytes] = take_array(bytes)?;
        let layout =
            RowLayout { kind: PageKind::new(kind), header_bytes, value_length_by_tag: take_array(bytes)? };
        let (wanted, [count]) = (take_length_prefixed(bytes)?, take_array(bytes)?);
        let tests = (0..count).map(|_| decode_field_test(bytes)).collect::<Option<_>>()?;
        let filter = Self::new(layout, tests, wanted)?;
        let Some((&page_flag_mask, codes)) = bytes.split_first() else { return Some(filter) };
        let roles = codes.iter().map(|code| FieldRole::ALL.get(usize::from(*code)).copied());
        filter.with_aggregation(PageAggregation {
            aggregatable_page_flags: page_flag_mask,
            roles: roles.collect::<Option<_>>()?,
        })
    }
}

fn decode_field_test(bytes: &mut &[u8]) -> Option<FieldTest> {
    let (field_index, [low, high, comparison, passing_outcomes, pass_target, fail_target]) =
        (take_u16(bytes)?, take_array(bytes)?);
    let comparison = *Comparison::ALL.get(usize::from(comparison))?;
    Some(FieldTest {
        field_index,
        comparable_tags: low..=high,
        comparison,
        operand: take_length_prefixed(bytes)?,
        passing_outcome_mask: passing_outcomes,
        jump_target_on_pass: pass_target,
        jump_target_on_fail: fail_target,
    })
}

fn put_length_prefixed(out: &mut Vec<u8>, bytes: &[u8]) {
    out.push(bytes.len() as u8);
    out.extend_from_slice(bytes);
}

fn take_length_prefixed(bytes: &mut &[u8]) -> Option<Vec<u8>> {
    let [length] = take_array(bytes)?;
    Some(bytes.split_off(..usize::from(length))?.to_vec())
}

pub(super) fn take_u16(bytes: &mut &[u8]) -> Option<u16> {
    take_array(bytes).map(u16::from_le_bytes)
}

pub(super) fn take_array<const N: usize>(bytes: &mut &[u8]) -> Option<[u8; N]> {
    bytes.split_off(..N)?.try_into().ok()
}
