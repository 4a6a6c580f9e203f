//! Synthetic rows that stand in for the rows that storage nodes have pre-aggregated
//! (`docs/decisions/0019-storage-filters-versions.md`). They have the same grouping keys, count, sums, minimums and
//! maximums as the real rows, so the aggregates above the scan need no special handling.

use std::ops::Range;

use redoubt_error::PgResult;
use redoubt_page::Page;
use redoubt_page::filter::Group;

use crate::heap::scan::RowLocation;
use crate::tuple::HEADER_BYTES;
use crate::value::{self, ValueReader};

/// The rows generated for a page that a storage node has pre-aggregated. They give the same aggregate results as the
/// page's real rows.
#[derive(Default)]
pub(super) struct SyntheticRows {
    bytes: Vec<u8>,
    row_ranges: Vec<Range<usize>>,
}

impl SyntheticRows {
    /// Generates rows from a page that a storage node has pre-aggregated, and does nothing for other pages. Each of the
    /// `rows` holds one aggregated group. It is repeated in `rows` once for each row generated from that group.
    pub(super) fn generate_from_aggregates(
        &mut self,
        page: &Page,
        rows: &mut Vec<RowLocation>,
    ) -> PgResult<()> {
        self.bytes.clear();
        self.row_ranges.clear();
        if !Group::is_aggregated_page(page) {
            return Ok(());
        }
        for row in std::mem::take(rows) {
            let group = page
                .item(row.slot - 1)
                .and_then(Group::decode)
                .filter(|group| group.row.len() >= HEADER_BYTES);
            let group = group.ok_or_else(|| value::corrupt_value_error("a group of rows"))?;
            self.add_group_rows(&group)?;
            rows.resize(self.row_ranges.len(), row);
        }
        Ok(())
    }

    #[inline]
    pub(super) fn get(&self, at: usize) -> Option<&[u8]> {
        self.row_ranges.get(at).map(|row| &self.bytes[row.clone()])
    }

    fn add_group_rows(&mut self, group: &Group<&[u8]>) -> PgResult<()> {
        // For each total, collect its field and the bytes between that field and the previous total's.
        let (mut parts, mut copied) = (Vec::new(), 0);
        let (mut values, mut field, mut end) =
            (ValueReader::new(&group.row[HEADER_BYTES..]), 0, HEADER_BYTES);
        for total in &group.totals {
            for _ in field..u32::from(total.field_index) {
                end += values.next_stored_bytes()?.len();
            }
            let first = values.next_stored_bytes()?;
            parts.push((&group.row[copied..end], first, total));
            (field, end) = (u32::from(total.field_index) + 1, end + first.len());
            copied = end;
        }
        let mut row = 0..0;
        for at in 0..group.row_count {
            if at == 0 || !parts.is_empty() {
                let start = self.bytes.len();
                for (before, first, total) in &parts {
                    self.bytes.extend_from_slice(before);
                    value::filter::put_with_same_type(
                        first,
                        total.synthetic_value(at, group.row_count),
                        total.scale(),
                        &mut self.bytes,
                    )?;
                }
                self.bytes.extend_from_slice(&group.row[copied..]);
                row = start..self.bytes.len();
            }
            self.row_ranges.push(row.clone());
        }
        Ok(())
    }
}
