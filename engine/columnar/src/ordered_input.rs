//! Buffers and sorts the input rows of an aggregate with ORDER BY, for all of its groups.

use redoubt_access::value::{ValueReader, encode};
use redoubt_error::PgResult;
use redoubt_functions::Datum;

#[derive(Default)]
pub(crate) struct OrderedAggregateInput {
    /// For each row, its sort keys followed by its arguments in the heap encoding.
    bytes: Vec<u8>,
    rows: Vec<BufferedRow>,
}

struct BufferedRow {
    group: usize,
    /// The first eight bytes of the keys, which decide most comparisons.
    key_prefix: u64,
    keys_offset: usize,
    args_offset: usize,
}

impl OrderedAggregateInput {
    pub(crate) fn push(&mut self, group: usize, keys: &[u8], args: &[Datum]) -> PgResult<()> {
        let key_prefix = u64::from_be_bytes(std::array::from_fn(|at| keys.get(at).copied().unwrap_or(0)));
        let keys_offset = self.bytes.len();
        self.rows.push(BufferedRow { group, key_prefix, keys_offset, args_offset: keys_offset + keys.len() });
        self.bytes.extend(keys);
        args.iter().try_for_each(|arg| encode(arg, &mut self.bytes))
    }

    /// Returns the bytes to charge to the memory pool. The buffered data counts twice, to allow for the aggregate
    /// results built from it.
    pub(crate) fn size_bytes(&self) -> usize {
        2 * self.bytes.len() + size_of_val(&*self.rows)
    }

    /// Sorts the rows for [`OrderedAggregateInput::pop`]: by group, then by keys, with ties in arrival order.
    pub(crate) fn sort(&mut self) {
        let keys = |row: &BufferedRow| (&self.bytes[row.keys_offset..row.args_offset], row.keys_offset);
        self.rows.sort_unstable_by(|a, b| {
            (b.group, b.key_prefix).cmp(&(a.group, a.key_prefix)).then_with(|| keys(b).cmp(&keys(a)))
        });
    }

    /// Reads the next row's arguments. Returns false if there is no next row in this group.
    pub(crate) fn pop(&mut self, group: usize, args: &mut [Datum]) -> PgResult<bool> {
        let Some(row) = self.rows.pop_if(|row| row.group == group) else { return Ok(false) };
        let mut values = ValueReader::new(&self.bytes[row.args_offset..]);
        args.iter_mut().try_for_each(|arg| values.read().map(|value| *arg = value)).map(|()| true)
    }
}
