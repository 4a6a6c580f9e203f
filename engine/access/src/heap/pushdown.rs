//! Filter pushdown: a scan lets the storage nodes filter the pages that are not cached
//! (`docs/decisions/0019-storage-filters-versions.md`).
//!
//! Rows are returned with their headers, so their visibility is checked as usual.

use std::sync::atomic::Ordering;
use std::sync::{Arc, LazyLock};

use redoubt_buffer::{BlockNo, FilteredScan, kinds};
use redoubt_error::PgResult;
use redoubt_functions::Datum;
use redoubt_page::Page;
use redoubt_page::filter::{
    Comparison, DROP, FieldRole, FieldTest, KEEP, MAX_OPERAND_BYTES, MAX_TESTS, PageAggregation, RowFilter,
    RowLayout,
};

use crate::heap::Heap;
use crate::heap::visibility_map::ALL_VISIBLE;
use crate::tuple::HEADER_BYTES;
use crate::value;

/// The minimum table size for pushdown. Smaller tables are better read into the buffer pool.
const MIN_PUSHDOWN_BLOCKS: BlockNo = 1024;
/// The number of blocks in a scan's first request for filtered pages. It is small because the scan may end early; later
/// requests grow enough to keep all storage nodes busy.
const FIRST_WINDOW: usize = 16;
const MAX_WINDOW: usize = 768;

static LAYOUT: LazyLock<RowLayout> = LazyLock::new(|| RowLayout {
    kind: kinds::HEAP,
    header_bytes: HEADER_BYTES as u8,
    lengths: value::filter::lengths_by_tag(),
});

/// A condition that a row must satisfy.
#[derive(Clone, Debug)]
pub enum Condition {
    /// Compares a column with a value. Text is compared by code point.
    Compare {
        /// The zero-based column number.
        column: u16,
        /// The comparison results that satisfy the condition, as bits from [`redoubt_page::filter`].
        passing: u8,
        /// The value to compare with. It has the column's type, or any integer type for an integer column. If it is
        /// NULL, every column value compares greater.
        value: Datum,
        /// Whether trailing spaces are ignored.
        is_padded: bool,
    },
    /// All of these conditions must hold.
    All(Vec<Condition>),
    /// At least one of these conditions must hold.
    Any(Vec<Condition>),
}

/// Describes the rows and columns that storage may omit from a scan. The parts of a parallel scan share it by cloning.
#[derive(Clone, Debug)]
pub struct Pushdown {
    filtering: Arc<FilteredScan>,
    drops_rows: bool,
    pre_aggregates: bool,
}

impl Condition {
    /// Appends the column of each comparison to `columns`. Returns false if the condition contains an empty `All` or
    /// `Any`.
    fn list_columns(&self, columns: &mut Vec<usize>) -> bool {
        match self {
            Condition::Compare { column, .. } => columns.push(usize::from(*column)),
            Condition::All(terms) | Condition::Any(terms) => {
                return !terms.is_empty() && terms.iter().all(|term| term.list_columns(columns));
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
        conditions: &[Condition],
        columns: impl Iterator<Item = usize>,
        roles: Option<Vec<FieldRole>>,
    ) -> Option<Self> {
        let (mut tests, mut wanted) = (Vec::new(), Vec::new());
        emit_all(conditions, KEEP, DROP, &mut tests);
        tests.reverse();
        let count = tests.len() as u8;
        for to in
            tests.iter_mut().flat_map(|test| [&mut test.on_pass, &mut test.on_fail]).filter(|to| **to < KEEP)
        {
            *to = count - 1 - *to;
        }
        for column in columns {
            wanted.resize(wanted.len().max(column / 8 + 1), 0);
            wanted[column / 8] |= 1 << (column % 8);
        }
        let filter = RowFilter::new(LAYOUT.clone(), tests, wanted)?;
        let mut tested = Vec::new();
        let is_whole = conditions.iter().all(|term| term.list_columns(&mut tested))
            && tested.len() == usize::from(count);
        let folding = roles.filter(|_| is_whole).and_then(|mut roles| {
            // The conditions are evaluated again, so the columns that they read must keep the values of a real row.
            for column in tested {
                roles
                    .get_mut(column)
                    .filter(|role| **role != FieldRole::Any)
                    .into_iter()
                    .for_each(|role| *role = FieldRole::Key);
            }
            filter.clone().with_aggregation(PageAggregation { flag: ALL_VISIBLE, roles })
        });
        let pre_aggregates = folding.is_some();
        Some(Self {
            filtering: Arc::new(FilteredScan::new(folding.unwrap_or(filter))),
            drops_rows: count > 0,
            pre_aggregates,
        })
    }

    /// Whether storage nodes can partially aggregate the rows before returning them.
    pub fn pre_aggregates(&self) -> bool {
        self.pre_aggregates
    }

    /// Whether storage nodes can evaluate at least one of the conditions, and so filter out rows.
    pub fn drops_rows(&self) -> bool {
        self.drops_rows
    }

    /// Returns the filter, with statistics on the work that storage has done so far.
    pub fn filtering(&self) -> &FilteredScan {
        &self.filtering
    }
}

impl Heap {
    /// Whether a scan of this table should let the storage nodes filter its pages. Filtered pages are not cached, so a
    /// table that fits in memory is filtered only on its first scan, and read into the buffer pool on the next.
    pub fn is_worth_pushdown(&self) -> bool {
        let blocks = self.nblocks();
        let fits = blocks as usize <= self.pool().capacity_pages();
        blocks >= MIN_PUSHDOWN_BLOCKS && (!fits || self.filtered_blocks.load(Ordering::Relaxed) < blocks / 2)
    }

    /// Whether most of a few sampled blocks are known to be all-visible.
    pub fn seems_all_visible(&self) -> bool {
        const SAMPLES: u32 = 7;
        let blocks = (0..SAMPLES).map(|sample| self.nblocks() / SAMPLES * sample);
        blocks.filter(|block| self.is_all_visible(*block).unwrap_or(false)).count() as u32 > SAMPLES / 2
    }
}

/// The filtered pages that have been fetched ahead of a scan.
pub(super) struct FilteredPageWindow {
    pushdown: Pushdown,
    first: BlockNo,
    pages: Vec<Option<Page>>,
}

impl FilteredPageWindow {
    pub(super) fn new(pushdown: Pushdown) -> Self {
        Self { pushdown, first: 0, pages: Vec::new() }
    }

    /// Returns the filtered page for a block below `end`, or `None` if the caller must read it through the buffer pool.
    pub(super) fn take(&mut self, heap: &Heap, block: BlockNo, end: BlockNo) -> PgResult<Option<Page>> {
        let Some(at) = block.checked_sub(self.first) else { return Ok(None) };
        if let Some(page) = self.pages.get_mut(at as usize) {
            return Ok(page.take());
        }
        let blocks = (block..end).take((self.pages.len() * 4).clamp(FIRST_WINDOW, MAX_WINDOW));
        let ids = blocks.map(|block| heap.space.page_of(&heap.main, block)).collect::<PgResult<Vec<_>>>()?;
        (self.first, self.pages) = (block, heap.pool().read_filtered(&ids, &self.pushdown.filtering)?);
        heap.filtered_blocks.fetch_add(self.pages.iter().flatten().count() as u32, Ordering::Relaxed);
        Ok(self.pages.first_mut().and_then(Option::take))
    }
}

/// Compiles a condition into tests that storage nodes can run. Tests are emitted from last to first, so that their jump
/// targets are known. Returns the index of the test to run first, or `None` if storage nodes cannot evaluate the
/// condition.
fn emit(condition: &Condition, on_pass: u8, on_fail: u8, tests: &mut Vec<FieldTest>) -> Option<u8> {
    match condition {
        Condition::All(terms) => emit_all(terms, on_pass, on_fail, tests),
        Condition::Any(terms) if terms.is_empty() => None,
        Condition::Any(terms) => {
            terms.iter().try_rfold(on_fail, |next, term| emit(term, on_pass, next, tests))
        }
        &Condition::Compare { column: field, passing, ref value, is_padded } => {
            let stored = value::encode_short(value, MAX_OPERAND_BYTES)?;
            let (tag, body) = LAYOUT.take_field(&mut stored.as_slice())?;
            let (tags, comparison) = match value {
                Datum::Null => (0..=u8::MAX, Comparison::Tag),
                _ => value::filter::comparison(tag)?,
            };
            let operand = if comparison == Comparison::Tag { vec![tag] } else { body.to_vec() };
            let comparison = if is_padded { Comparison::Padded } else { comparison };
            (tests.len() < MAX_TESTS).then(|| {
                tests.push(FieldTest { field, tags, comparison, operand, passing, on_pass, on_fail });
                tests.len() as u8 - 1
            })
        }
    }
}

/// Compiles a conjunction, omitting the terms that storage cannot test.
fn emit_all(terms: &[Condition], on_pass: u8, on_fail: u8, tests: &mut Vec<FieldTest>) -> Option<u8> {
    let mut first = None;
    for term in terms.iter().rev() {
        let before = tests.len();
        match emit(term, first.unwrap_or(on_pass), on_fail, tests) {
            None => tests.truncate(before),
            entry => first = entry,
        }
    }
    first
}
