//! Which rows of a batch are where in a program.

use arrow::array::{ArrayRef, BooleanArray, UInt32Array};
use arrow::buffer::{BooleanBuffer, ScalarBuffer};
use arrow::compute::take;

/// Which rows of a batch are meant.
#[derive(Clone, Debug)]
pub(crate) enum Rows {
    /// All of them.
    All,
    /// These, ascending.
    Some(ScalarBuffer<u32>),
}

impl Rows {
    /// These of so many rows.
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

    /// Whether it is a copy of the other.
    pub(crate) fn is_same(&self, other: &Rows) -> bool {
        matches!((self, other), (Rows::Some(one), Rows::Some(other)) if one.ptr_eq(other))
    }

    /// Those whose bits are set; there is one bit for each.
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

    /// Their values.
    pub(crate) fn of_array(&self, array: &ArrayRef) -> ArrayRef {
        match self {
            Rows::All => array.clone(),
            Rows::Some(rows) => {
                take(array, &UInt32Array::new(rows.clone(), None), None).expect("rows are in their batch")
            }
        }
    }

    /// For each row of the batch, whether it is among them.
    pub(crate) fn flags(&self, total: usize) -> BooleanArray {
        let mut flags = vec![false; total];
        self.iter(total).for_each(|row| flags[row] = true);
        BooleanBuffer::collect_bool(total, |row| flags[row]).into()
    }
}

/// Where the rows of a batch are in a program.
pub(crate) struct Flow {
    pub active: Rows,
    /// Rows of the batch.
    total: usize,
    /// Rows that have jumped, by the step that they go on at.
    waiting: Vec<(u32, Vec<u32>)>,
}

impl Flow {
    /// These rows at the first step.
    pub(crate) fn new(active: Rows, total: usize) -> Flow {
        Flow { active, total, waiting: Vec::new() }
    }

    /// The rows that have come to the end.
    pub(crate) fn finish(self) -> Rows {
        assert!(self.waiting.is_empty(), "jumps end within the program or right behind it");
        self.active
    }

    /// Those of the active rows whose bits are set go on at a later step.
    pub(crate) fn jump(&mut self, to: u32, jumping: &BooleanBuffer) {
        self.wait(to, self.active.those(jumping));
        self.active = self.active.those(&!jumping);
    }

    /// Sets rows aside until a step.
    fn wait(&mut self, to: u32, rows: Rows) {
        if !rows.is_empty(self.total) {
            self.waiting.push((to, rows.iter(self.total).map(|row| row as u32).collect()));
        }
    }

    /// Takes up the rows that go on here.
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
        // Rows 1 and 3 jump to step 4, row 0 to step 2; 2 and 4 go on.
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
