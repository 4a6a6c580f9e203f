//! Scans over long keys, which the tree orders only by their head (a fixed-length prefix). One batch holds all entries
//! with the same head, which may span several leaves, sorted by their complete keys.

use redoubt_error::PgResult;
use redoubt_functions::memory;

use super::{BTreeScan, KeyRange, ScanContinuation, prefix_successor};
use crate::btree::long_keys::{AUXILIARY_KEY_PREFIX, LONG_KEY_PREFIX_BYTES, truncated_key_prefix};
use crate::btree::tid_bytes;
use crate::heap::Direction;
use crate::tuple::Tid;

impl KeyRange {
    /// Widens each bound that is a long key so that the range includes all keys with the same head (stored prefix). The
    /// original bounds are retained to filter those keys.
    #[cold]
    pub(super) fn widen_long_bounds(self) -> Self {
        let high = match &self.high {
            Some(high) if high.len() > LONG_KEY_PREFIX_BYTES => prefix_successor(truncated_key_prefix(high)),
            short => short.clone(),
        };
        let low = self.low.as_deref().map(|low| truncated_key_prefix(low).to_vec());
        Self { low, high, is_empty: self.is_empty, range_before_widening: Some(Box::new(self)) }
    }

    #[inline]
    pub(super) fn requested_range(&self) -> &Self {
        self.range_before_widening.as_deref().unwrap_or(self)
    }

    /// Returns the range's exclusive upper bound. If it has none, returns the key prefix of the auxiliary entries,
    /// which store the digests and chunks of long keys. Those entries sort last, so scans then end before them.
    #[inline]
    pub(crate) fn upper_bound(&self) -> &[u8] {
        self.high.as_deref().unwrap_or(AUXILIARY_KEY_PREFIX)
    }
}

impl BTreeScan {
    /// Fills the batch with the long keys in the range that start with `head` and come after `position` (a complete key
    /// and a TID) in scan order.
    #[cold]
    pub(super) fn load_long_keys(
        &mut self,
        head: &[u8],
        direction: Direction,
        position: Option<&[u8]>,
    ) -> PgResult<ScanContinuation> {
        self.batch.clear();
        self.batch.vacuum_cycle = self.tree.current_vacuum_cycle();
        let (range, is_forward) = (self.range.requested_range(), direction == Direction::Forward);
        if is_forward {
            // The scan can encounter a new entry with an earlier head, if its leaf has taken over the range of a
            // deleted leaf.
            if *head <= *self.last_long_key_head {
                return Ok(self.continuation_after_long_keys());
            }
            head.clone_into(&mut self.last_long_key_head);
        }
        let wanted = |key: &[u8], tid: Tid| {
            let full = &[key, &tid_bytes(tid)].concat()[..];
            range.low.as_deref().is_none_or(|low| full >= low)
                && full < range.upper_bound()
                && position.is_none_or(|position| if is_forward { full > position } else { full < position })
        };
        for (key, tids) in self.tree.long_keys_with_prefix(head, wanted)? {
            memory::check_memory_limit()?;
            self.batch.tids.extend(tids);
            self.batch.assign_key_to_new_entries(self.batch.tids.len(), &key, &[]);
        }
        if is_forward {
            return Ok(self.continuation_after_long_keys());
        }
        self.batch.tids.reverse();
        self.batch.spans.reverse();
        Ok(ScanContinuation::Backward(Some(head.to_vec())))
    }

    fn continuation_after_long_keys(&self) -> ScanContinuation {
        ScanContinuation::ForwardFrom(
            prefix_successor(&self.last_long_key_head).unwrap_or_else(|| AUXILIARY_KEY_PREFIX.to_vec()),
        )
    }
}
