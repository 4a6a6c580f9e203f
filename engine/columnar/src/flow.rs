//! Control flow over a batch: tracks which rows are at which step of a program.

use arrow::array::{ArrayRef, BooleanArray, UInt32Array};
use arrow::buffer::{BooleanBuffer, ScalarBuffer};
use arrow::compute::take;

/// A selection of rows from a batch.
#[derive(Clone, Debug)]
pub(crate) enum RowSelection {
    /// All rows of the batch.
    All,
    /// The rows with these indices, in ascending order.
    Some(ScalarBuffer<u32>),
}

impl RowSelection {
    /// Creates a selection from row indices in a batch of `batch_rows` rows.
    pub(crate) fn from_indices(rows: Vec<u32>, batch_rows: usize) -> RowSelection {
        if rows.len() == batch_rows { RowSelection::All } else { RowSelection::Some(rows.into()) }
    }

    pub(crate) fn is_empty(&self, batch_rows: usize) -> bool {
        match self {
            RowSelection::All => batch_rows == 0,
            RowSelection::Some(rows) => rows.is_empty(),
        }
    }

    pub(crate) fn len(&self, batch_rows: usize) -> usize {
        match self {
            RowSelection::All => batch_rows,
            RowSelection::Some(rows) => rows.len(),
        }
    }

    pub(crate) fn iter(&self, batch_rows: usize) -> impl Iterator<Item = usize> {
        let (all, some) = match self {
            RowSelection::All => (0..batch_rows, &[][..]),
            RowSelection::Some(rows) => (0..0, &rows[..]),
        };
        all.chain(some.iter().map(|row| *row as usize))
    }

    /// Whether both selections share the same index buffer.
    pub(crate) fn ptr_eq(&self, other: &RowSelection) -> bool {
        matches!((self, other), (RowSelection::Some(one), RowSelection::Some(other)) if one.ptr_eq(other))
    }

    /// Returns the selected rows whose bits are set. `bits` has one bit per selected row.
    pub(crate) fn filter(&self, bits: &BooleanBuffer) -> RowSelection {
        let count = bits.count_set_bits();
        if count == bits.len() {
            return self.clone();
        }
        let mut places = vec![0; count];
        let mut free = &mut places[..];
        for (mut word, first) in bits.bit_chunks().iter_padded().zip((0_u32..).step_by(64)) {
            let (own, rest) = free.split_at_mut(word.count_ones() as usize);
            free = rest;
            for place in own {
                *place = first | word.trailing_zeros();
                word &= word.wrapping_sub(1);
            }
        }
        if let RowSelection::Some(rows) = self {
            places.iter_mut().for_each(|place| *place = rows[*place as usize]);
        }
        RowSelection::Some(places.into())
    }

    /// Returns the values of the selected rows from `array`.
    pub(crate) fn take_from(&self, array: &ArrayRef) -> ArrayRef {
        match self {
            RowSelection::All => array.clone(),
            RowSelection::Some(rows) => {
                take(array, &UInt32Array::new(rows.clone(), None), None).expect("rows are in their batch")
            }
        }
    }

    /// Returns a mask with one entry per row of the batch, true for the selected rows.
    pub(crate) fn to_mask(&self, batch_rows: usize) -> BooleanArray {
        let mut flags = vec![false; batch_rows];
        self.iter(batch_rows).for_each(|row| flags[row] = true);
        BooleanBuffer::collect_bool(batch_rows, |row| flags[row]).into()
    }
}

/// Tracks the program step that each row of a batch has reached.
pub(crate) struct BatchControlFlow {
    pub active_rows: RowSelection,
    /// The number of rows in the batch.
    batch_rows: usize,
    /// The rows of the batch that have jumped ahead in the expression program, grouped by the step at which they
    /// resume.
    rows_by_resume_step: Vec<(u32, Vec<u32>)>,
}

impl BatchControlFlow {
    /// Starts tracking a batch, with `active_rows` at the first step of the program.
    pub(crate) fn new(active_rows: RowSelection, batch_rows: usize) -> BatchControlFlow {
        BatchControlFlow { active_rows, batch_rows, rows_by_resume_step: Vec::new() }
    }

    /// Returns the rows of the batch that reached the end of the compiled expression.
    pub(crate) fn finish(self) -> RowSelection {
        assert!(self.rows_by_resume_step.is_empty(), "jumps end within the program or right behind it");
        self.active_rows
    }

    /// Suspends the active rows that are set in `jumping` until the program reaches its later step `to`.
    pub(crate) fn jump_rows_to_step(&mut self, to: u32, jumping: &BooleanBuffer) {
        self.suspend_rows_until(to, self.active_rows.filter(jumping));
        self.active_rows = self.active_rows.filter(&!jumping);
    }

    /// Sets `rows` aside until the program reaches the step with index `to`.
    fn suspend_rows_until(&mut self, to: u32, rows: RowSelection) {
        if !rows.is_empty(self.batch_rows) {
            self.rows_by_resume_step.push((to, rows.iter(self.batch_rows).map(|row| row as u32).collect()));
        }
    }

    /// Makes the rows that jumped ahead to step `at` of the expression program active again.
    pub(crate) fn resume_at_step(&mut self, at: u32) {
        if self.rows_by_resume_step.iter().all(|(to, _)| *to != at) {
            return;
        }
        let mut here = match std::mem::replace(&mut self.active_rows, RowSelection::Some(Vec::new().into())) {
            RowSelection::All => unreachable!("no row waits while all are active"),
            RowSelection::Some(rows) => rows.to_vec(),
        };
        self.rows_by_resume_step.retain_mut(|(to, rows)| {
            let stays = *to != at;
            if !stays {
                here.append(rows);
            }
            stays
        });
        here.sort();
        self.active_rows = RowSelection::from_indices(here, self.batch_rows);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn active_row_indexes(flow: &BatchControlFlow) -> Vec<usize> {
        flow.active_rows.iter(flow.batch_rows).collect()
    }

    #[test]
    fn suspended_rows_resume_at_their_target_step() {
        let mut flow = BatchControlFlow::new(RowSelection::All, 5);
        // Rows 1 and 3 jump to step 4 and row 0 to step 2. Rows 2 and 4 continue.
        flow.active_rows = RowSelection::Some(vec![2, 4].into());
        flow.suspend_rows_until(4, RowSelection::Some(vec![1, 3].into()));
        flow.suspend_rows_until(2, RowSelection::Some(vec![0].into()));
        flow.resume_at_step(1);
        assert_eq!(active_row_indexes(&flow), [2, 4]);
        flow.resume_at_step(2);
        assert_eq!(active_row_indexes(&flow), [0, 2, 4]);
        flow.resume_at_step(4);
        assert!(matches!(flow.active_rows, RowSelection::All), "all have come together");
        assert_eq!(active_row_indexes(&flow), [0, 1, 2, 3, 4]);
        assert!(matches!(flow.finish(), RowSelection::All));
    }

    #[test]
    fn filtered_rows_are_not_resumed() {
        let mut flow = BatchControlFlow::new(RowSelection::All, 3);
        flow.active_rows = RowSelection::Some(vec![1].into());
        flow.suspend_rows_until(3, RowSelection::Some(Vec::new().into()));
        flow.resume_at_step(3);
        assert_eq!(active_row_indexes(&flow), [1]);
        assert_eq!(flow.finish().len(3), 1);
    }

    #[test]
    #[should_panic(expected = "jumps end within the program")]
    fn finish_panics_if_rows_are_still_suspended() {
        let mut flow = BatchControlFlow::new(RowSelection::Some(vec![0].into()), 2);
        flow.suspend_rows_until(7, RowSelection::Some(vec![1].into()));
        flow.finish();
    }
}
