//! Control flow over a batch: tracks which rows are at which step of a program.

use arrow::array::{ArrayRef, BooleanArray, UInt32Array};
use arrow::buffer::{BooleanBuffer, ScalarBuffer};
use arrow::compute::take;

/// A selection of rows from a batch.
#[derive(Clone, Debug)]
pub(crate) enum Selection {
    /// All rows of the batch.
    All,
    /// The rows with these indices, in ascending order.
    Some(ScalarBuffer<u32>),
}

impl Selection {
    /// Creates a selection from row indices in a batch of `batch_rows` rows.
    pub(crate) fn from_indices(rows: Vec<u32>, batch_rows: usize) -> Selection {
        if rows.len() == batch_rows { Selection::All } else { Selection::Some(rows.into()) }
    }

    pub(crate) fn is_empty(&self, batch_rows: usize) -> bool {
        match self {
            Selection::All => batch_rows == 0,
            Selection::Some(rows) => rows.is_empty(),
        }
    }

    pub(crate) fn len(&self, batch_rows: usize) -> usize {
        match self {
            Selection::All => batch_rows,
            Selection::Some(rows) => rows.len(),
        }
    }

    pub(crate) fn iter(&self, batch_rows: usize) -> impl Iterator<Item = usize> {
        let (all, some) = match self {
            Selection::All => (0..batch_rows, &[][..]),
            Selection::Some(rows) => (0..0, &rows[..]),
        };
        all.chain(some.iter().map(|row| *row as usize))
    }

    /// Whether both selections share the same index buffer.
    pub(crate) fn ptr_eq(&self, other: &Selection) -> bool {
        matches!((self, other), (Selection::Some(one), Selection::Some(other)) if one.ptr_eq(other))
    }

    /// Returns the selected rows whose bits are set. `bits` has one bit per selected row.
    pub(crate) fn filter(&self, bits: &BooleanBuffer) -> Selection {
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
        if let Selection::Some(rows) = self {
            places.iter_mut().for_each(|place| *place = rows[*place as usize]);
        }
        Selection::Some(places.into())
    }

    /// Returns the values of the selected rows from `array`.
    pub(crate) fn take_from(&self, array: &ArrayRef) -> ArrayRef {
        match self {
            Selection::All => array.clone(),
            Selection::Some(rows) => {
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
pub(crate) struct BatchFlow {
    pub active_rows: Selection,
    /// The number of rows in the batch.
    batch_rows: usize,
    /// The rows that have jumped, each list with the step at which it resumes.
    suspended_rows: Vec<(u32, Vec<u32>)>,
}

impl BatchFlow {
    /// Starts tracking a batch, with `active_rows` at the first step of the program.
    pub(crate) fn new(active_rows: Selection, batch_rows: usize) -> BatchFlow {
        BatchFlow { active_rows, batch_rows, suspended_rows: Vec::new() }
    }

    /// Returns the rows that reached the end of the program.
    pub(crate) fn finish(self) -> Selection {
        assert!(self.suspended_rows.is_empty(), "jumps end within the program or right behind it");
        self.active_rows
    }

    /// Makes the active rows whose bits are set jump to the later step `to`.
    pub(crate) fn jump(&mut self, to: u32, jumping: &BooleanBuffer) {
        self.suspend(to, self.active_rows.filter(jumping));
        self.active_rows = self.active_rows.filter(&!jumping);
    }

    /// Suspends rows until step `to`.
    fn suspend(&mut self, to: u32, rows: Selection) {
        if !rows.is_empty(self.batch_rows) {
            self.suspended_rows.push((to, rows.iter(self.batch_rows).map(|row| row as u32).collect()));
        }
    }

    /// Resumes the rows that jumped to step `at`.
    pub(crate) fn resume_at_step(&mut self, at: u32) {
        if self.suspended_rows.iter().all(|(to, _)| *to != at) {
            return;
        }
        let mut here = match std::mem::replace(&mut self.active_rows, Selection::Some(Vec::new().into())) {
            Selection::All => unreachable!("no row waits while all are active"),
            Selection::Some(rows) => rows.to_vec(),
        };
        self.suspended_rows.retain_mut(|(to, rows)| {
            let stays = *to != at;
            if !stays {
                here.append(rows);
            }
            stays
        });
        here.sort();
        self.active_rows = Selection::from_indices(here, self.batch_rows);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rows(flow: &BatchFlow) -> Vec<usize> {
        flow.active_rows.iter(flow.batch_rows).collect()
    }

    #[test]
    fn suspended_rows_resume_at_their_target_step() {
        let mut flow = BatchFlow::new(Selection::All, 5);
        // Rows 1 and 3 jump to step 4 and row 0 to step 2. Rows 2 and 4 continue.
        flow.active_rows = Selection::Some(vec![2, 4].into());
        flow.suspend(4, Selection::Some(vec![1, 3].into()));
        flow.suspend(2, Selection::Some(vec![0].into()));
        flow.resume_at_step(1);
        assert_eq!(rows(&flow), [2, 4]);
        flow.resume_at_step(2);
        assert_eq!(rows(&flow), [0, 2, 4]);
        flow.resume_at_step(4);
        assert!(matches!(flow.active_rows, Selection::All), "all have come together");
        assert_eq!(rows(&flow), [0, 1, 2, 3, 4]);
        assert!(matches!(flow.finish(), Selection::All));
    }

    #[test]
    fn filtered_rows_are_not_resumed() {
        let mut flow = BatchFlow::new(Selection::All, 3);
        flow.active_rows = Selection::Some(vec![1].into());
        flow.suspend(3, Selection::Some(Vec::new().into()));
        flow.resume_at_step(3);
        assert_eq!(rows(&flow), [1]);
        assert_eq!(flow.finish().len(3), 1);
    }

    #[test]
    #[should_panic(expected = "jumps end within the program")]
    fn finish_panics_if_rows_are_still_suspended() {
        let mut flow = BatchFlow::new(Selection::Some(vec![0].into()), 2);
        flow.suspend(7, Selection::Some(vec![1].into()));
        flow.finish();
    }
}
