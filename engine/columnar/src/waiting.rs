//! The rows of an aggregate with ORDER BY, of all its groups, until they are sorted.

use redoubt_access::value::{Values, encode};
use redoubt_error::PgResult;
use redoubt_functions::Datum;

#[derive(Default)]
pub(crate) struct Waiting {
    /// Of each row its sort keys, then its arguments as the heap stores them.
    bytes: Vec<u8>,
    rows: Vec<Row>,
}

struct Row {
    group: usize,
    /// The first bytes of the keys, which decide most comparisons.
    head: u64,
    keys_at: usize,
    args_at: usize,
}

impl Waiting {
    pub(crate) fn push(&mut self, group: usize, keys: &[u8], args: &[Datum]) -> PgResult<()> {
        let head = u64::from_be_bytes(std::array::from_fn(|at| keys.get(at).copied().unwrap_or(0)));
        let keys_at = self.bytes.len();
        self.rows.push(Row { group, head, keys_at, args_at: keys_at + keys.len() });
        self.bytes.extend(keys);
        args.iter().try_for_each(|arg| encode(arg, &mut self.bytes))
    }

    /// The bytes count twice, for the results that are made of them.
    pub(crate) fn size_bytes(&self) -> usize {
        2 * self.bytes.len() + size_of_val(&*self.rows)
    }

    /// Puts the rows in order for [`Waiting::pop`]: by groups and keys, and ties as they came.
    pub(crate) fn sort(&mut self) {
        let keys = |row: &Row| (&self.bytes[row.keys_at..row.args_at], row.keys_at);
        self.rows.sort_unstable_by(|a, b| {
            (b.group, b.head).cmp(&(a.group, a.head)).then_with(|| keys(b).cmp(&keys(a)))
        });
    }

    /// Reads the next row's arguments, if it is of this group.
    pub(crate) fn pop(&mut self, group: usize, args: &mut [Datum]) -> PgResult<bool> {
        let Some(row) = self.rows.pop_if(|row| row.group == group) else { return Ok(false) };
        let mut values = Values::new(&self.bytes[row.args_at..]);
        args.iter_mut().try_for_each(|arg| values.read().map(|value| *arg = value)).map(|()| true)
    }
}
