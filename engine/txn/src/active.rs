//! Bitmaps of the backends that may hold snapshots or fast-path locks, so that a scan can skip 64 idle connections at a
//! time.
//!
//! A backend sets its own bit, and a scan clears it on finding that the backend holds nothing. Both do so under the
//! mutex of the resource that the bit represents.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering, fence};

/// The number of backends per word of a bitmap.
pub(crate) const BACKENDS_PER_WORD: usize = 64;

/// A resource whose possible holders are tracked in a bitmap with one bit per backend.
#[derive(Clone, Copy)]
pub(crate) enum HeldResourceKind {
    Snapshots,
    FastPathLocks,
}

/// The bits of 64 backends in each of two bitmaps. One bitmap tracks which backends may hold snapshots, and the other
/// which may hold fast-path locks.
#[derive(Default)]
pub(crate) struct ActiveBitmapWords([AtomicU64; 2]);

impl ActiveBitmapWords {
    /// Returns the positions of the set bits.
    pub(crate) fn positions_of_set_bits(&self, resource: HeldResourceKind) -> impl Iterator<Item = usize> {
        let word = self.0[resource as usize].load(Ordering::SeqCst);
        let rests = std::iter::successors(Some(word), |rest| Some(rest & rest.wrapping_sub(1)));
        rests.take_while(|rest| *rest != 0).map(|rest| rest.trailing_zeros() as usize)
    }
}

/// A handle to one backend's bit in the bitmaps of backends that may hold snapshots or fast-path locks. The default
/// value belongs to no bitmap.
#[derive(Default)]
pub(crate) struct ActiveBitHandle {
    words: Arc<ActiveBitmapWords>,
    mask: u64,
}

impl ActiveBitHandle {
    pub(crate) fn new(words: Arc<ActiveBitmapWords>, backend_index: usize) -> Self {
        Self { words, mask: 1 << (backend_index % BACKENDS_PER_WORD) }
    }

    /// Marks the backend as possibly holding `resource`. A memory fence orders this against a concurrent scan of the
    /// bitmap. Either the scan sees the bit, or the caller afterwards sees everything that the scanning thread read or
    /// wrote before its scan.
    #[inline]
    pub(crate) fn set(&self, resource: HeldResourceKind) {
        let word = &self.words.0[resource as usize];
        if word.load(Ordering::Relaxed) & self.mask == 0 {
            word.fetch_or(self.mask, Ordering::SeqCst);
            fence(Ordering::SeqCst);
        }
    }

    pub(crate) fn clear(&self, resource: HeldResourceKind) {
        self.words.0[resource as usize].fetch_and(!self.mask, Ordering::SeqCst);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Isolation, LockMode, LockOutcome, LockTag, LockWait, TxnManager};
    use redoubt_buffer::{BufferPool, MemVolume, Space};

    #[test]
    fn scans_skip_idle_backends() {
        let space = Space::create(&BufferPool::new(Arc::new(MemVolume::new()), 256), 1).expect("a volume");
        let txns = TxnManager::open(Arc::new(space)).expect("opened");
        let table = LockTag::Relation { database: 1, relation: 1 };
        let backends = Vec::from_iter((1..=200).map(|pid| txns.connect(pid)));
        let read = |place: usize| {
            let txn = txns.begin(&backends[place], Isolation::RepeatableRead);
            txn.statement_snapshot().expect("a snapshot");
            txn.lock(table, LockMode::AccessShare, LockWait::NoWait).expect("a lock");
            txn
        };
        (0..200).for_each(|place| drop(read(place)));
        for place in [63, 64, 199] {
            let (_reader, before) = (read(place), txns.space().pool().vdl());
            let writer = txns.begin(&backends[0], Isolation::ReadCommitted);
            let locked = writer.lock(table, LockMode::AccessExclusive, LockWait::NoWait);
            assert_eq!(locked.expect("an answer"), LockOutcome::NotAvailable);
            writer.xid().and_then(|_| writer.commit()).expect("a commit");
            assert_eq!(txns.horizon().lsn(), before);
            for (holding, expected) in
                [(HeldResourceKind::Snapshots, 1), (HeldResourceKind::FastPathLocks, 0)]
            {
                let mut visited = 0;
                txns.inner.backends.for_each_possible_holder(holding, |_| visited += 1);
                assert_eq!(visited, expected);
            }
        }
    }
}
