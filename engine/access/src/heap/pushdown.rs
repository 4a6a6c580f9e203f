//! Scans that have storage filter the pages which are not cached (decision 19).
//!
//! Rows come back with their headers, so the snapshot judges them as it does any others.

use std::sync::atomic::Ordering;
use std::sync::{Arc, LazyLock};

use redoubt_buffer::{BlockNo, Filtering, kinds};
use redoubt_error::PgResult;
use redoubt_functions::Datum;
use redoubt_page::Page;
use redoubt_page::filter::{
    Comparison, DROP, Folding, KEEP, MAX_OPERAND_BYTES, MAX_TESTS, Role, RowFilter, RowLayout, Test,
};

use crate::heap::Heap;
use crate::heap::visibility_map::ALL_VISIBLE;
use crate::tuple::HEADER_BYTES;
use crate::value;

/// Smaller tables are better read into the cache.
const WORTHWHILE_BLOCKS: BlockNo = 1024;
/// A scan asks for few blocks at first, since it may end early, and then for enough to keep all nodes busy.
const FIRST_WINDOW: usize = 16;
const LAST_WINDOW: usize = 768;

static LAYOUT: LazyLock<RowLayout> = LazyLock::new(|| RowLayout {
    kind: kinds::HEAP,
    header_bytes: HEADER_BYTES as u8,
    lengths: value::filter::lengths(),
});

/// What a row has to satisfy.
#[derive(Clone, Debug)]
pub enum Condition {
    /// A column compared with a value, texts by code point.
    Compare {
        /// Counted from zero.
        column: u16,
        /// The outcomes that satisfy it, as bits of [`redoubt_page::filter`].
        passing: u8,
        /// Of the column's type, or any integer for an integer. With NULL every value is greater.
        value: Datum,
        /// Trailing spaces do not count.
        is_padded: bool,
    },
    /// Each of these.
    All(Vec<Condition>),
    /// One of these.
    Any(Vec<Condition>),
}

/// What storage may leave out of a scan. The parts of a divided scan share it by cloning.
#[derive(Clone, Debug)]
pub struct Pushdown {
    filtering: Arc<Filtering>,
    drops_rows: bool,
    folds: bool,
}

impl Condition {
    /// Adds the column of each comparison. Returns false if a part says nothing.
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
    /// Rows that fail one of the conditions may be left out, and columns other than these (from zero) may read as NULL.
    ///
    /// `roles`, by column, are given if the conditions are all that there is and the rows are only aggregated. On blocks that everybody
    /// sees, the scan may then give other rows with the same totals.
    pub fn new(
        conditions: &[Condition],
        columns: impl Iterator<Item = usize>,
        roles: Option<Vec<Role>>,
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
            // The conditions are evaluated again, so what they look at must be a real row's.
            for column in tested {
                roles
                    .get_mut(column)
                    .filter(|role| **role != Role::Any)
                    .into_iter()
                    .for_each(|role| *role = Role::Key);
            }
            filter.clone().folding(Folding { flag: ALL_VISIBLE, roles })
        });
        let folds = folding.is_some();
        Some(Self {
            filtering: Arc::new(Filtering::new(folding.unwrap_or(filter))),
            drops_rows: count > 0,
            folds,
        })
    }

    /// Whether storage can aggregate.
    pub fn folds(&self) -> bool {
        self.folds
    }

    /// Whether storage can test any of the conditions.
    pub fn drops_rows(&self) -> bool {
        self.drops_rows
    }

    /// What storage has done so far.
    pub fn filtering(&self) -> &Filtering {
        &self.filtering
    }
}

impl Heap {
    /// Filtered pages are not cached. So a table that fits into memory is filtered once, and read if it is scanned again.
    pub fn is_worth_pushdown(&self) -> bool {
        let blocks = self.nblocks();
        let fits = blocks as usize <= self.pool().capacity_pages();
        blocks >= WORTHWHILE_BLOCKS && (!fits || self.filtered_blocks.load(Ordering::Relaxed) < blocks / 2)
    }

    /// Whether everybody sees most of a few blocks, as far as that can be found out.
    pub fn seems_all_visible(&self) -> bool {
        const SAMPLES: u32 = 7;
        let blocks = (0..SAMPLES).map(|sample| self.nblocks() / SAMPLES * sample);
        blocks.filter(|block| self.is_all_visible(*block).unwrap_or(false)).count() as u32 > SAMPLES / 2
    }
}

/// The filtered pages ahead of a scan.
pub(super) struct Window {
    pushdown: Pushdown,
    first: BlockNo,
    pages: Vec<Option<Page>>,
}

impl Window {
    pub(super) fn new(pushdown: Pushdown) -> Self {
        Self { pushdown, first: 0, pages: Vec::new() }
    }

    /// The filtered page of a block below `end`; nothing when it is to be pinned.
    pub(super) fn take(&mut self, heap: &Heap, block: BlockNo, end: BlockNo) -> PgResult<Option<Page>> {
        let Some(at) = block.checked_sub(self.first) else { return Ok(None) };
        if let Some(page) = self.pages.get_mut(at as usize) {
            return Ok(page.take());
        }
        let blocks = (block..end).take((self.pages.len() * 4).clamp(FIRST_WINDOW, LAST_WINDOW));
        let ids = blocks.map(|block| heap.space.page_of(&heap.main, block)).collect::<PgResult<Vec<_>>>()?;
        (self.first, self.pages) = (block, heap.pool().read_filtered(&ids, &self.pushdown.filtering)?);
        heap.filtered_blocks.fetch_add(self.pages.iter().flatten().count() as u32, Ordering::Relaxed);
        Ok(self.pages.first_mut().and_then(Option::take))
    }
}

/// Tests are made from the last to the first, so that their jumps are known. Returns the number of the one to begin with;
/// nothing for what storage cannot test.
fn emit(condition: &Condition, on_pass: u8, on_fail: u8, tests: &mut Vec<Test>) -> Option<u8> {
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
                tests.push(Test { field, tags, comparison, operand, passing, on_pass, on_fail });
                tests.len() as u8 - 1
            })
        }
    }
}

/// Terms that cannot be tested are left out.
fn emit_all(terms: &[Condition], on_pass: u8, on_fail: u8, tests: &mut Vec<Test>) -> Option<u8> {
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
