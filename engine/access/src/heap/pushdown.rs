//! Filter pushdown: a scan lets the storage nodes filter the pages that are not cached
//! (`docs/decisions/0019-storage-filters-versions.md`).
//!
//! Rows are returned with their headers, so their visibility is checked as usual.

use std::sync::atomic::Ordering;
use std::sync::{Arc, LazyLock};

use redoubt_buffer::{BlockNo, FilteredScanState, kinds};
use redoubt_error::PgResult;
use redoubt_functions::Datum;
use redoubt_page::Page;
use redoubt_page::filter::{
    Comparison, DROP_ROW_JUMP_TARGET, FieldRole, FieldTest, KEEP_ROW_JUMP_TARGET, MAX_OPERAND_BYTES,
    MAX_TESTS, PageAggregation, RowFilter, RowLayout,
};

use crate::heap::Heap;
use crate::heap::visibility_map::ALL_VISIBLE_FLAG;
use crate::tuple::HEADER_BYTES;
use crate::value;

/// The minimum table size for pushdown. Smaller tables are better read into the buffer pool.
const MIN_PUSHDOWN_BLOCKS: BlockNo = 1024;
/// The number of blocks in a scan's first request to the storage nodes for filtered pages. It is small because the scan
/// may end early; later requests grow enough to keep all storage nodes busy.
const FIRST_REQUEST_BLOCKS: usize = 16;
const MAX_REQUEST_BLOCKS: usize = 768;

static HEAP_ROW_LAYOUT: LazyLock<RowLayout> = LazyLock::new(|| RowLayout {
    kind: kinds::HEAP,
    header_bytes: HEADER_BYTES as u8,
    value_length_by_tag: value::filter::value_length_by_type_tag(),
});

/// A condition that a row must satisfy.
#[derive(Clone, Debug)]
pub enum PushdownCondition {
    /// Compares a column with a value. Text is compared by code point.
    Compare {
        /// The zero-based column number.
        column: u16,
        /// The comparison results that satisfy the condition, as bits from [`redoubt_page::filter`].
        accepted_orderings: u8,
        /// The value to compare with. It has the column's type, or any integer type for an integer column. If it is
        /// NULL, every column value compares greater.
        value: Datum,
        /// Whether trailing spaces are ignored.
        ignores_trailing_spaces: bool,
    },
    /// All of these conditions must hold.
    All(Vec<PushdownCondition>),
    /// At least one of these conditions must hold.
    Any(Vec<PushdownCondition>),
}

/// Describes the rows and columns that storage may omit from a scan. The parts of a parallel scan share it by cloning.
#[derive(Clone, Debug)]
pub struct Pushdown {
    filtered_scan: Arc<FilteredScanState>,
    can_filter_rows: bool,
    can_pre_aggregate: bool,
}

impl PushdownCondition {
    /// Appends the column of each comparison to `columns`. Returns false if the condition contains an empty `All` or
    /// `Any`.
    fn collect_columns(&self, columns: &mut Vec<usize>) -> bool {
        match self {
            PushdownCondition::Compare { column, .. } => columns.push(usize::from(*column)),
            PushdownCondition::All(terms) | PushdownCondition::Any(terms) => {
                return !terms.is_empty() && terms.iter().all(|term| term.collect_columns(columns));
            }
        }
        true
    }
}

impl Pushdown {
    /// Creates a pushdown. Storage nodes may omit rows that fail one of the `conditions`, and may return NULL for
    /// columns other than the zero-based `columns`.
    ///
    /// If the query has no other conditions and only aggregates the rows, pass `roles`, which says how each column is
    /// grouped or aggregated. For all-visible blocks, the scan may then return synthetic rows that give the same
    /// aggregate results.
    pub fn new(
        conditions: &[PushdownCondition],
        columns: impl Iterator<Item = usize>,
        roles: Option<Vec<FieldRole>>,
    ) -> Option<Self> {
        let (mut tests, mut wanted) = (Vec::new(), Vec::new());
        compile_conjunction(conditions, KEEP_ROW_JUMP_TARGET, DROP_ROW_JUMP_TARGET, &mut tests);
        tests.reverse();
        let count = tests.len() as u8;
        for to in tests
            .iter_mut()
            .flat_map(|test| [&mut test.jump_target_on_pass, &mut test.jump_target_on_fail])
            .filter(|to| **to < KEEP_ROW_JUMP_TARGET)
        {
            *to = count - 1 - *to;
        }
        for column in columns {
            wanted.resize(wanted.len().max(column / 8 + 1), 0);
            wanted[column / 8] |= 1 << (column % 8);
        }
        let filter = RowFilter::new(HEAP_ROW_LAYOUT.clone(), tests, wanted)?;
        let mut tested = Vec::new();
        let is_whole = conditions.iter().all(|term| term.collect_columns(&mut tested))
            && tested.len() == usize::from(count);
        let folding = roles.filter(|_| is_whole).and_then(|mut roles| {
            // The conditions are evaluated again, so the columns that they read must keep the values of a real row.
            for column in tested {
                roles
                    .get_mut(column)
                    .filter(|role| **role != FieldRole::AnyValue)
                    .into_iter()
                    .for_each(|role| *role = FieldRole::GroupKey);
            }
            filter
                .clone()
                .with_aggregation(PageAggregation { aggregatable_page_flags: ALL_VISIBLE_FLAG, roles })
        });
        let can_pre_aggregate = folding.is_some();
        Some(Self {
            filtered_scan: Arc::new(FilteredScanState::new(folding.unwrap_or(filter))),
            can_filter_rows: count > 0,
            can_pre_aggregate,
        })
    }

    /// Whether storage nodes can partially aggregate the rows before returning them.
    pub fn can_pre_aggregate(&self) -> bool {
        self.can_pre_aggregate
    }

    /// Whether storage nodes can evaluate at least one of the conditions, and so filter out rows.
    pub fn can_filter_rows(&self) -> bool {
        self.can_filter_rows
    }

    /// Returns the filter that is sent to the storage nodes, with statistics on the work that they have done for it so
    /// far.
    pub fn filtered_scan(&self) -> &FilteredScanState {
        &self.filtered_scan
    }
}

impl Heap {
    /// Whether a scan of this table should let the storage nodes filter its pages. Filtered pages are not cached, so a
    /// table that fits in memory is filtered only on its first scan, and read into the buffer pool on the next.
    pub fn is_worth_pushdown(&self) -> bool {
        let blocks = self.nblocks();
        let fits = blocks as usize <= self.pool().capacity_pages();
        blocks >= MIN_PUSHDOWN_BLOCKS
            && (!fits || self.pushdown_block_count.load(Ordering::Relaxed) < blocks / 2)
    }

    /// Whether most of a few sampled blocks are known to be all-visible.
    pub fn is_mostly_all_visible(&self) -> bool {
        const SAMPLE_BLOCKS: u32 = 7;
        let blocks = (0..SAMPLE_BLOCKS).map(|sample| self.nblocks() / SAMPLE_BLOCKS * sample);
        blocks.filter(|block| self.is_all_visible(*block).unwrap_or(false)).count() as u32 > SAMPLE_BLOCKS / 2
    }
}

/// The filtered pages that have been fetched ahead of a scan.
pub(super) struct PrefetchedFilteredPages {
    pushdown: Pushdown,
    first_block: BlockNo,
    pages: Vec<Option<Page>>,
}

impl PrefetchedFilteredPages {
    pub(super) fn new(pushdown: Pushdown) -> Self {
        Self { pushdown, first_block: 0, pages: Vec::new() }
    }

    /// Returns the page that a storage node has filtered for a block below `end`, or `None` if the caller must read the
    /// block through the buffer pool.
    pub(super) fn take_page(&mut self, heap: &Heap, block: BlockNo, end: BlockNo) -> PgResult<Option<Page>> {
        let Some(at) = block.checked_sub(self.first_block) else { return Ok(None) };
        if let Some(page) = self.pages.get_mut(at as usize) {
            return Ok(page.take());
        }
        let blocks =
            (block..end).take((self.pages.len() * 4).clamp(FIRST_REQUEST_BLOCKS, MAX_REQUEST_BLOCKS));
        let ids = blocks
            .map(|block| heap.space.block_page_id(&heap.main_fork, block))
            .collect::<PgResult<Vec<_>>>()?;
        (self.first_block, self.pages) =
            (block, heap.pool().read_filtered(&ids, &self.pushdown.filtered_scan)?);
        heap.pushdown_block_count.fetch_add(self.pages.iter().flatten().count() as u32, Ordering::Relaxed);
        Ok(self.pages.first_mut().and_then(Option::take))
    }
}

/// Compiles a condition into tests that storage nodes can run. Tests are emitted from last to first, so that their jump
/// targets are known. Returns the index of the test to run first, or `None` if storage nodes cannot evaluate the
/// condition.
fn compile_condition(
    condition: &PushdownCondition,
    pass_target: u8,
    fail_target: u8,
    tests: &mut Vec<FieldTest>,
) -> Option<u8> {
    match condition {
        PushdownCondition::All(terms) => compile_conjunction(terms, pass_target, fail_target, tests),
        PushdownCondition::Any(terms) if terms.is_empty() => None,
        PushdownCondition::Any(terms) => terms
            .iter()
            .try_rfold(fail_target, |next, term| compile_condition(term, pass_target, next, tests)),
        &PushdownCondition::Compare {
            column: field_index,
            accepted_orderings,
            ref value,
            ignores_trailing_spaces,
        } => {
            let stored = value::encode_if_short(value, MAX_OPERAND_BYTES)?;
            let (tag, body) = HEAP_ROW_LAYOUT.take_field(&mut stored.as_slice())?;
            let (comparable_tags, comparison) = match value {
                Datum::Null => (0..=u8::MAX, Comparison::FieldTag),
                _ => value::filter::comparison_for_tag(tag)?,
            };
            let operand = if comparison == Comparison::FieldTag { vec![tag] } else { body.to_vec() };
            let comparison = if ignores_trailing_spaces { Comparison::BlankPadded } else { comparison };
            (tests.len() < MAX_TESTS).then(|| {
                tests.push(FieldTest {
                    field_index,
                    comparable_tags,
                    comparison,
                    operand,
                    passing_outcome_mask: accepted_orderings,
                    jump_target_on_pass: pass_target,
                    jump_target_on_fail: fail_target,
                });
                tests.len() as u8 - 1
            })
        }
    }
}

/// Compiles a conjunction into tests for the storage nodes, omitting the terms that they cannot evaluate.
fn compile_conjunction(
    terms: &[PushdownCondition],
    on_pass: u8,
    on_fail: u8,
    tests: &mut Vec<FieldTest>,
) -> Option<u8> {
    let mut first = None;
    for term in terms.iter().rev() {
        let before = tests.len();
        match compile_condition(term, first.unwrap_or(on_pass), on_fail, tests) {
            None => tests.truncate(before),
            entry => first = entry,
        }
    }
    first
}
