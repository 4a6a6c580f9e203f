//! Buffers and sorts the input rows of an aggregate with ORDER BY, for all of its groups.

use redoubt_access::value::{ValueReader, encode};
use redoubt_error::PgResult;
use redoubt_functions::Datum;
use redoubt_functions::key::leading_u64;

#[derive(Default)]
pub(crate) struct OrderedAggregateInput {
    /// For each row, its sort keys followed by its arguments in the heap encoding.
    bytes: Vec<u8>,
    rows: Vec<BufferedRow>,
}

struct BufferedRow {
    group: usize,
    /// The first bytes of the keys, which decide most comparisons. They hold the whole key of an ordinary `numeric`.
    key_prefix: [u64; 2],
    keys_offset: usize,
    args_offset: usize,
}

impl OrderedAggregateInput {
    pub(crate) fn push(&mut self, group: usize, keys: &[u8], args: &[Datum]) -> PgResult<()> {
        let key_prefix = [leading_u64(keys), leading_u64(keys.get(8..).unwrap_or_default())];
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
        let prefix = |row: &BufferedRow| {
            (row.group, u128::from(row.key_prefix[0]) << 64 | u128::from(row.key_prefix[1]))
        };
        let rest = |row: &BufferedRow| {
            self.bytes
                .get(row.keys_offset + size_of_val(&row.key_prefix)..row.args_offset)
                .filter(|rest| !rest.is_empty())
        };
        self.rows.sort_unstable_by(|a, b| {
            prefix(b).cmp(&prefix(a)).then_with(|| (rest(b), b.keys_offset).cmp(&(rest(a), a.keys_offset)))
        });
    }

    /// Reads the next row's arguments. Returns false if there is no next row in this group.
    pub(crate) fn pop(&mut self, group: usize, args: &mut [Datum]) -> PgResult<bool> {
        let Some(row) = self.rows.pop_if(|row| row.group == group) else { return Ok(false) };
        let mut values = ValueReader::new(&self.bytes[row.args_offset..]);
        args.iter_mut().try_for_each(|arg| values.read_into(arg)).map(|()| true)
    }
}
