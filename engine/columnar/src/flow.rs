//! Control flow over a batch: tracks which rows are at which step of a program.

use arrow::array::{ArrayRef, BooleanArray, UInt32Array};
use arrow::buffer::{BooleanBuffer, ScalarBuffer};
use arrow::compute::take;

/// A selection of rows from a batch.
#[derive(Clone, Debug)]
pub(crate) enum Rows {
    /// All rows of the batch.
    All,
    /// The rows with these indices, in ascending order.
    Some(ScalarBuffer<u32>),
}

impl Rows {
    /// Creates a selection from row indices in a batch of `total` rows.
    pub(crate) fn of(rows: Vec<u32>, total: usize) -> Rows {
        if rows.len() == total { Rows::All } else { Rows::Some(rows.into()) }
    }

    pub(crate) fn is_empty(&self, total: usize) -> bool {
        match self {
            Rows::All => total == 0,
            Rows::Some(rows) => rows.is_empty(),
        }
    }

    pub(crate) fn len(&self, total: usize) -> usize {
        match self {
            Rows::All => total,
            Rows::Some(rows) => rows.len(),
        }
    }

    pub(crate) fn iter(&self, total: usize) -> impl Iterator<Item = usize> {
        let (all, some) = match self {
            Rows::All => (0..total, &[][..]),
            Rows::Some(rows) => (0..0, &rows[..]),
        };
        all.chain(some.iter().map(|row| *row as usize))
    }

    /// Whether both selections share the same index buffer.
    pub(crate) fn is_same(&self, other: &Rows) -> bool {
        matches!((self, other), (Rows::Some(one), Rows::Some(other)) if one.ptr_eq(other))
    }

    /// Returns the selected rows whose bits are set. `bits` has one bit per selected row.
    pub(crate) fn those(&self, bits: &BooleanBuffer) -> Rows {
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
        if let Rows::Some(rows) = self {
            places.iter_mut().for_each(|place| *place = rows[*place as usize]);
        }
        Rows::Some(places.into())
    }

    /// Returns the values of the selected rows from `array`.
    pub(crate) fn of_array(&self, array: &ArrayRef) -> ArrayRef {
        match self {
            Rows::All => array.clone(),
            Rows::Some(rows) => {
                take(array, &UInt32Array::new(rows.clone(), None), None).expect("rows are in their batch")
            }
        }
    }

    /// Returns a mask with one entry per row of the batch, true for the selected rows.
    pub(crate) fn flags(&self, total: usize) -> BooleanArray {
        let mut flags = vec![false; total];
        self.iter(total).for_each(|row| flags[row] = true);
        BooleanBuffer::collect_bool(total, |row| flags[row]).into()
    }
}

/// Tracks the program step that each row of a batch has reached.
pub(crate) struct Flow {
    pub active: Rows,
    /// The number of rows in the batch.
    total: usize,
    /// The rows that have jumped, each list with the step at which it resumes.
    waiting: Vec<(u32, Vec<u32>)>,
}

impl Flow {
    /// Starts the `active` rows at the first step.
    pub(crate) fn new(active: Rows, total: usize) -> Flow {
        Flow { active, total, waiting: Vec::new() }
    }

    /// Returns the rows that reached the end of the program.
    pub(crate) fn finish(self) -> Rows {
        assert!(self.waiting.is_empty(), "jumps end within the program or right behind it");
        self.active
    }

    /// Makes the active rows whose bits are set jump to the later step `to`.
    pub(crate) fn jump(&mut self, to: u32, jumping: &BooleanBuffer) {
        self.wait(to, self.active.those(jumping));
        self.active = self.active.those(&!jumping);
    }

    /// Suspends rows until step `to`.
    fn wait(&mut self, to: u32, rows: Rows) {
        if !rows.is_empty(self.total) {
            self.waiting.push((to, rows.iter(self.total).map(|row| row as u32).collect()));
        }
    }

    /// Resumes the rows that jumped to step `at`.
    pub(crate) fn arrive(&mut self, at: u32) {
        if self.waiting.iter().all(|(to, _)| *to != at) {
            return;
        }
        let mut here = match std::mem::replace(&mut self.active, Rows::Some(Vec::new().into())) {
            Rows::All => unreachable!("no row waits while all are active"),
            Rows::Some(rows) => rows.to_vec(),
        };
        self.waiting.retain_mut(|(to, rows)| {
            let stays = *to != at;
            if !stays {
                here.append(rows);
            }
            stays
        });
        here.sort();
        self.active = Rows::of(here, self.total);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rows(flow: &Flow) -> Vec<usize> {
        flow.active.iter(flow.total).collect()
    }

    #[test]
    fn rows_wait_until_their_step() {
        let mut flow = Flow::new(Rows::All, 5);
        // Rows 1 and 3 jump to step 4 and row 0 to step 2. Rows 2 and 4 continue.
        flow.active = Rows::Some(vec![2, 4].into());
        flow.wait(4, Rows::Some(vec![1, 3].into()));
        flow.wait(2, Rows::Some(vec![0].into()));
        flow.arrive(1);
        assert_eq!(rows(&flow), [2, 4]);
        flow.arrive(2);
        assert_eq!(rows(&flow), [0, 2, 4]);
        flow.arrive(4);
        assert!(matches!(flow.active, Rows::All), "all have come together");
        assert_eq!(rows(&flow), [0, 1, 2, 3, 4]);
        assert!(matches!(flow.finish(), Rows::All));
    }

    #[test]
    fn dropped_rows_do_not_come_back() {
        let mut flow = Flow::new(Rows::All, 3);
        flow.active = Rows::Some(vec![1].into());
        flow.wait(3, Rows::Some(Vec::new().into()));
        flow.arrive(3);
        assert_eq!(rows(&flow), [1]);
        assert_eq!(flow.finish().len(3), 1);
    }

    #[test]
    #[should_panic(expected = "jumps end within the program")]
    fn nobody_is_left_behind() {
        let mut flow = Flow::new(Rows::Some(vec![0].into()), 2);
        flow.wait(7, Rows::Some(vec![1].into()));
        flow.finish();
    }
}
