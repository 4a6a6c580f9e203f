//! Summarizes the rows of each block range during a BRIN index build.

use super::build_entry::BuildEntry;
use redoubt_access::Tid;
use redoubt_error::PgResult;
use redoubt_exec::ExternalSort;
use redoubt_functions::brin::BrinLayout;

/// The summary of the block range that is being read.
#[derive(Default)]
pub(super) struct RangeSummarizer {
    /// The range's first row, or `None` if it has none yet.
    first_row: Option<Tid>,
    summary: Vec<u8>,
    /// A buffer for the next value of `summary`.
    merged: Vec<u8>,
}

impl RangeSummarizer {
    /// Adds the summary of a row. If the row starts a new range, the finished one is added to `sort`.
    pub(super) fn add(
        &mut self,
        layout: &BrinLayout,
        row: Tid,
        summary: &[u8],
        sort: &mut ExternalSort<BuildEntry>,
    ) -> PgResult<()> {
        let pages = layout.pages_per_range;
        self.merged.clear();
        if self.first_row.is_some_and(|first| first.block / pages == row.block / pages) {
            layout.write_merged_summaries(&self.summary, summary, false, &mut self.merged)?;
        } else {
            self.flush(sort)?;
            self.first_row = Some(row);
            self.merged.extend_from_slice(summary);
        }
        std::mem::swap(&mut self.summary, &mut self.merged);
        Ok(())
    }

    /// Adds the current range, if there is one, to `sort`.
    pub(super) fn flush(&mut self, sort: &mut ExternalSort<BuildEntry>) -> PgResult<()> {
        let Some(row) = self.first_row.take() else { return Ok(()) };
        sort.push(BuildEntry::new(&[], &self.summary, row, (true, false)), &mut BuildEntry::try_compare)
    }
}
