//! The in-memory table of recent transactions' states: one word each, readable without a lock.
//!
//! The words are stored in chunks, and the chunks in a directory that is replaced as a whole when it grows. A snapshot
//! keeps the directory from the time it was taken, so looking up a transaction costs two loads.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use parking_lot::RwLock;
use redoubt_buffer::Lsn;

use crate::backend::BackendId;
use crate::xid::Xid;

pub(crate) const XIDS_PER_CHUNK: u64 = 8192;
/// The number of chunks of the in-memory transaction table that are retained even if all their transactions have ended.
/// They cover a million transactions and take 8 MiB. Older transactions are looked up in the status pages.
const RETAINED_CHUNKS: usize = 128;

/// The number of copies of the list of memory chunks that make up the transaction table. Threads use different copies,
/// so that they share neither a lock nor a reference count.
const CHUNK_DIRECTORY_COPY_COUNT: usize = 32;

thread_local! {
    static THREAD_STRIPE_INDEX: usize = {
        static NEXT_STRIPE_INDEX: AtomicUsize = AtomicUsize::new(0);
        NEXT_STRIPE_INDEX.fetch_add(1, Ordering::Relaxed) % CHUNK_DIRECTORY_COPY_COUNT
    };
}

/// The flag in the state word of a running transaction. The other bits hold its backend ID.
const RUNNING_FLAG: u64 = 1 << 63;
/// The value that marks a transaction as aborted in the in-memory commit table.
const ABORTED_STATE_WORD: u64 = u64::MAX;

/// The state of a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum XidState {
    /// The transaction is still running, in this backend.
    Running(BackendId),
    /// Committed at this LSN, which is [`Lsn::ZERO`] if the commit is so old that its LSN is no longer known.
    Committed(Lsn),
    /// Aborted, or lost in a crash.
    Aborted,
}

/// One piece of the in-memory transaction table: the encoded states of a range of consecutive transactions.
type Chunk = [AtomicU64; XIDS_PER_CHUNK as usize];

/// An immutable list of the chunks that make up the in-memory table of transaction states. The list is replaced when
/// chunks are added or dropped.
#[derive(Clone)]
#[repr(align(64))]
pub(crate) struct ChunkDirectory {
    first_chunk_number: u64,
    chunks: Vec<Arc<Chunk>>,
}

impl ChunkDirectory {
    /// Returns the state of `xid` from the in-memory transaction table, or `None` if it is not there and must be looked
    /// up on a commit status page.
    #[inline]
    pub(crate) fn state(&self, xid: Xid) -> Option<XidState> {
        match self.state_word(xid)?.load(Ordering::Acquire) {
            0 => None,
            ABORTED_STATE_WORD => Some(XidState::Aborted),
            word if word & RUNNING_FLAG != 0 => Some(XidState::Running(BackendId::new(word as u32))),
            word => Some(XidState::Committed(Lsn::new(word))),
        }
    }

    /// Whether `xid` committed at or below `lsn`. False if this part of the in-memory commit table does not cover
    /// `xid`.
    #[inline]
    pub(crate) fn has_committed_by_lsn(&self, xid: Xid, lsn: Lsn) -> bool {
        // LSNs are lower than the words of running and aborted transactions, and 0 wraps around to a higher value.
        self.state_word(xid).is_some_and(|word| {
            word.load(Ordering::Acquire).wrapping_sub(1) < lsn.get().min(RUNNING_FLAG - 1)
        })
    }

    /// Whether this view of the in-memory commit table still holds the states of `xid` and all later transactions.
    pub(crate) fn covers_xids_since(&self, xid: Xid) -> bool {
        xid.get() / XIDS_PER_CHUNK >= self.first_chunk_number
    }

    #[inline]
    fn state_word(&self, xid: Xid) -> Option<&AtomicU64> {
        let chunk = (xid.get() / XIDS_PER_CHUNK).wrapping_sub(self.first_chunk_number);
        let chunk = self.chunks.get(usize::try_from(chunk).ok()?)?;
        Some(&chunk[(xid.get() % XIDS_PER_CHUNK) as usize])
    }
}

/// The in-memory table of the states of recent transactions.
pub(crate) struct CommitTable {
    directory_copies: Box<[ChunkDirectoryCopy]>,
}

#[repr(align(64))]
struct ChunkDirectoryCopy(RwLock<Arc<ChunkDirectory>>);

impl CommitTable {
    /// Creates a table for transactions from `first` on. Earlier ones are looked up in the status pages.
    pub(crate) fn new(first: Xid) -> Self {
        let directory =
            ChunkDirectory { first_chunk_number: first.get() / XIDS_PER_CHUNK, chunks: vec![new_chunk()] };
        Self {
            directory_copies: (0..CHUNK_DIRECTORY_COPY_COUNT)
                .map(|_| ChunkDirectoryCopy(RwLock::new(Arc::new(directory.clone()))))
                .collect(),
        }
    }

    #[inline]
    fn directory_for_thread(&self) -> &RwLock<Arc<ChunkDirectory>> {
        &self.directory_copies[THREAD_STRIPE_INDEX.with(|stripe| *stripe)].0
    }

    /// Returns the current list of the chunks (fixed-size arrays of transaction states) that make up the table.
    #[inline]
    pub(crate) fn directory(&self) -> Arc<ChunkDirectory> {
        self.directory_for_thread().read().clone()
    }

    /// Returns the state of `xid`, without cloning the table's list of chunks.
    #[inline]
    pub(crate) fn state(&self, xid: Xid) -> Option<XidState> {
        self.directory_for_thread().read().state(xid)
    }

    /// Extends the commit table by one chunk, if it has no entry for `xid`, the next ID to be assigned. Also drops
    /// excess chunks whose transactions are all below `settled`. Calls must not overlap.
    pub(crate) fn ensure_chunk_for_xid(&self, xid: Xid, settled: Xid) {
        let now = self.directory();
        if now.state_word(xid).is_some() {
            return;
        }
        let settled_chunk = settled.get() / XIDS_PER_CHUNK;
        let droppable = settled_chunk.saturating_sub(now.first_chunk_number);
        let spare = (now.chunks.len() + 1).saturating_sub(RETAINED_CHUNKS);
        let drop = usize::try_from(droppable).map_or(spare, |droppable| droppable.min(spare));
        let mut chunks = now.chunks[drop..].to_vec();
        chunks.push(new_chunk());
        let grown = ChunkDirectory { first_chunk_number: now.first_chunk_number + drop as u64, chunks };
        assert!(grown.state_word(xid).is_some(), "transactions are given out in order");
        self.directory_copies.iter().for_each(|stripe| *stripe.0.write() = Arc::new(grown.clone()));
    }

    /// Marks `xid` as running in `backend`. Returns false if another thread has already taken the ID.
    pub(crate) fn try_mark_running(&self, xid: Xid, backend: BackendId) -> bool {
        let running = RUNNING_FLAG | u64::from(backend.get());
        let take =
            |word: &AtomicU64| word.compare_exchange(0, running, Ordering::AcqRel, Ordering::Acquire).is_ok();
        self.directory_for_thread().read().state_word(xid).is_some_and(take)
    }

    pub(crate) fn mark_running(&self, xid: Xid, backend: BackendId) {
        self.set_state_word(xid, RUNNING_FLAG | u64::from(backend.get()));
    }

    pub(crate) fn mark_committed(&self, xid: Xid, lsn: Lsn) {
        assert!(lsn > Lsn::ZERO && lsn.get() < RUNNING_FLAG, "{lsn} is not a commit's position");
        self.set_state_word(xid, lsn.get());
    }

    pub(crate) fn mark_aborted(&self, xid: Xid) {
        self.set_state_word(xid, ABORTED_STATE_WORD);
    }

    fn set_state_word(&self, xid: Xid, word: u64) {
        let directory = self.directory_for_thread().read();
        let cell = directory.state_word(xid).expect("running transactions are in the table");
        cell.store(word, Ordering::Release);
    }
}

fn new_chunk() -> Arc<Chunk> {
    let words: Arc<[AtomicU64]> = (0..XIDS_PER_CHUNK).map(|_| AtomicU64::new(0)).collect();
    words.try_into().expect("there is a word for each transaction")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commit_table_adds_chunks_and_drops_only_settled_ones() {
        let table = CommitTable::new(Xid::new(20_000));
        let old = table.directory();
        assert_eq!(table.state(Xid::new(20_000)), None);
        let me = BackendId::new(5);
        let last = 20_000 + 300 * XIDS_PER_CHUNK;
        for xid in 20_000..last {
            table.ensure_chunk_for_xid(Xid::new(xid), Xid::new(xid.min(30 * XIDS_PER_CHUNK)));
            table.mark_running(Xid::new(xid), me);
        }
        // No chunk above the settled transactions was dropped, although that exceeds the number normally retained.
        for xid in [30 * XIDS_PER_CHUNK, last - 1] {
            assert_eq!(table.state(Xid::new(xid)), Some(XidState::Running(me)));
        }
        assert_eq!(table.state(Xid::new(20_000)), None);
        assert_eq!(old.state(Xid::new(20_000)), Some(XidState::Running(me)), "a snapshot's directory stays");
        table.mark_committed(Xid::new(last - 1), Lsn::new(77));
        table.mark_aborted(Xid::new(last - 2));
        assert_eq!(table.state(Xid::new(last - 1)), Some(XidState::Committed(Lsn::new(77))));
        assert_eq!(table.state(Xid::new(last - 2)), Some(XidState::Aborted));
        let next_chunk = Xid::new((last / XIDS_PER_CHUNK + 1) * XIDS_PER_CHUNK);
        table.ensure_chunk_for_xid(next_chunk, Xid::new(last - 10));
        assert!(table.directory().chunks.len() <= RETAINED_CHUNKS);
    }
}
