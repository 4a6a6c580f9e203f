//! Commit status: two bits per transaction, on the pages of a dedicated relation.
//!
//! Only commits are written. An ID below the reserved limit that has no commit belongs to a transaction that aborted or
//! was ended by a crash, so transactions need no other recovery.
//!
//! Old pages are replaced by summaries (`status/summary.rs`) and truncated (`status/history.rs`).

mod history;
mod summary;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use redoubt_buffer::{
    BlockNo, Lsn, Mtr, PinnedPage, RelKey, Relation, Space, TRANSACTION_STATUS_NODE, kinds,
};
use redoubt_error::{PgError, PgResult};
use redoubt_page::{MAX_MTR_PAGES, Op, Page, PatchTarget};

use crate::changes::PendingLogItem;
use crate::commit_timestamps::PendingTimestamp;
use crate::xid::Xid;
use history::StatusHistory;
use summary::{StatusSummary, SummaryCache};

/// The offset of the status bits. They are preceded by the time of the last commit on the page.
const STATUS_BITS_OFFSET: usize = 8;
const STATUS_BITS_BYTES: usize = 8000;
/// The offset at which a status page stores its own block number, after the status bits. The number is needed because
/// pages are reused. Data formats 2 and 3 did not write it.
const BLOCK_NUMBER_OFFSET: usize = STATUS_BITS_OFFSET + STATUS_BITS_BYTES;
/// The number of transactions per status page.
pub(crate) const XIDS_PER_PAGE: u64 = STATUS_BITS_BYTES as u64 * 4;

const STATUS_COMMITTED: u8 = 0b01;
/// The number of entries in [`StatusLog::committed_xid_cache`], the cache of transactions known to have committed.
const KNOWN_COMMITS_CACHE_SIZE: usize = 4096;
/// The maximum number of bytes of status bits that one redo operation writes.
const MAX_PATCH_BYTES: usize = 64;

/// The error for a transaction whose status page is not in memory; see [`crate::TxnManager::load_status_page`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StatusPageMissing {
    /// The transaction whose status is needed.
    pub xid: Xid,
}

/// The data that a commit's mini-transaction writes in addition to the status bits.
pub(crate) struct ExtraCommitData<'a> {
    /// Whether the transaction held ACCESS EXCLUSIVE locks, which read replicas must take when they replay the commit.
    pub(crate) has_exclusive_locks: bool,
    /// The commit's item in the change log.
    pub(crate) change_log_item: Option<&'a PendingLogItem<'a>>,
    pub(crate) timestamp: Option<&'a PendingTimestamp<'a>>,
}

/// The commit status pages, like PostgreSQL's `pg_xact`.
pub(crate) struct StatusLog {
    relation: Arc<Relation>,
    history: StatusHistory,
    summary_cache: SummaryCache,
    /// A direct-mapped cache of transactions that were found committed. It serves the purpose of PostgreSQL's hint
    /// bits: the next check of such a row takes no lock and writes nothing.
    committed_xid_cache: Box<[AtomicU64; KNOWN_COMMITS_CACHE_SIZE]>,
}

impl StatusLog {
    /// Opens the status pages, creating their relation on a new volume.
    pub(crate) fn open(space: &Space) -> PgResult<Self> {
        let key = RelKey::main(TRANSACTION_STATUS_NODE);
        let relation = match space.relation(key)? {
            Some(relation) => relation,
            None => space.create_relation(key, 0)?,
        };
        // An empty cell holds an ID that maps to a different cell, so it never matches.
        let known_commits = Box::new(std::array::from_fn(|at| AtomicU64::new(at as u64 + 1)));
        Ok(Self {
            relation,
            history: StatusHistory::default(),
            summary_cache: SummaryCache::default(),
            committed_xid_cache: known_commits,
        })
    }

    /// Makes sure that there is a page for `xid`.
    pub(crate) fn ensure_page(&self, space: &Space, xid: Xid) -> PgResult<()> {
        while self.relation.nblocks() <= block_for_xid(xid) {
            let special = [&[0; BLOCK_NUMBER_OFFSET][..], &self.relation.nblocks().to_le_bytes()].concat();
            space.extend(&self.relation, kinds::TRANSACTION_STATUS, &special)?;
        }
        Ok(())
    }

    /// Returns the first transaction whose status page has not been truncated. All earlier transactions have ended.
    pub(crate) fn first_untruncated_xid(&self) -> Xid {
        Xid::new((u64::from(self.relation.first_block()) * XIDS_PER_PAGE).max(1))
    }

    /// Whether `xid`, which is not running, has committed. Never blocks.
    #[inline]
    pub(crate) fn has_committed(&self, space: &Space, xid: Xid) -> Result<bool, StatusPageMissing> {
        let cell = &self.committed_xid_cache[xid.get() as usize % KNOWN_COMMITS_CACHE_SIZE];
        if cell.load(Ordering::Relaxed) != xid.get() {
            if !self.read_is_committed(space, xid)? {
                return Ok(false);
            }
            cell.store(xid.get(), Ordering::Relaxed);
        }
        Ok(true)
    }

    #[inline(never)]
    fn read_is_committed(&self, space: &Space, xid: Xid) -> Result<bool, StatusPageMissing> {
        let missing = StatusPageMissing { xid };
        if block_for_xid(xid) >= self.relation.nblocks() {
            // The ID is below the reserved limit, but no ID on its page was ever used.
            return Ok(false);
        }
        let (block, index) = (block_for_xid(xid), (xid.get() % XIDS_PER_PAGE) as u16);
        if let Some(has_committed) = self.summary_cache.has_committed(block, index) {
            return Ok(has_committed);
        }
        if block < self.relation.first_block() {
            let summary = self.history.cached_summary(space, block).ok_or(missing)?;
            let has_committed = summary.has_committed(index);
            self.summary_cache.put(block, summary, true);
            return Ok(has_committed);
        }
        let pin = space.pin_cached(&self.relation, block).ok_or(missing)?;
        let page = pin.read();
        let bits = status_bits(&page, block).ok_or(missing)?;
        let has_committed = is_committed(bits, index);
        if has_committed && self.summary_cache.should_build_summary(block) {
            self.summary_cache.put(block, StatusSummary::from_bits(bits), false);
        }
        Ok(has_committed)
    }

    /// Loads the page that holds the status of `xid`. May block.
    pub(crate) fn load_page(&self, space: &Space, xid: Xid) -> PgResult<()> {
        let block = block_for_xid(xid);
        if block >= self.relation.first_block() {
            if status_bits(&space.pin(&self.relation, block)?.read(), block).is_some() {
                return Ok(());
            }
            space.reload_relation_bounds(&self.relation)?;
            if block >= self.relation.first_block() {
                return Err(status_access_error(block));
            }
        }
        self.history.load_summary_page(space, block)
    }

    /// Records in one mini-transaction that `xids` (sorted, starting with the top-level transaction) committed at
    /// `time_us` (microseconds since 2000-01-01). Calls `on_cpl` with the commit's LSN before it can become durable.
    /// Fails only before anything is written.
    pub(crate) fn commit(
        &self,
        space: &Space,
        xids: &[Xid],
        time_us: i64,
        ExtraCommitData { has_exclusive_locks, change_log_item, timestamp }: ExtraCommitData<'_>,
        on_cpl: impl FnOnce(Lsn),
    ) -> PgResult<Lsn> {
        let mut groups = Vec::with_capacity(1);
        for group in xids.chunk_by(|a, b| block_for_xid(*a) == block_for_xid(*b)) {
            groups.push((space.pin(&self.relation, block_for_xid(group[0]))?, group));
        }
        let max_bytes: usize =
            groups.iter().map(|(_, group)| 64 + (group.len() * 16).min(2 * STATUS_BITS_BYTES)).sum();
        let (mut more_pages, mut more_bytes) =
            change_log_item.map_or((1, 32), |item| (2, 96 + item.bytes.len()));
        if let Some(timestamp) = timestamp {
            more_pages += PendingTimestamp::MTR_PAGE_COUNT;
            more_bytes += timestamp.max_mtr_bytes();
        }
        let mut mtr = space.pool().begin_mtr(groups.len() + more_pages, max_bytes + more_bytes)?;
        if has_exclusive_locks {
            space.increment_commits_with_locks(&mut mtr);
        }
        change_log_item.iter().for_each(|item| item.add_to_mtr(&mut mtr));
        timestamp.iter().for_each(|timestamp| timestamp.add_to_mtr(&mut mtr));
        for (pin, group) in &groups {
            mark_committed(&mut mtr, pin, group, time_us);
        }
        Ok(mtr.commit_with_callback(on_cpl))
    }
}

/// Returns the status bits of `block` from `page`, or `None` if that block has been truncated and the page reused for
/// another.
fn status_bits(page: &Page, block: BlockNo) -> Option<&[u8]> {
    let (bits, number) = page.special().get(STATUS_BITS_OFFSET..)?.split_at_checked(STATUS_BITS_BYTES)?;
    (number.is_empty() || number == block.to_le_bytes()).then_some(bits)
}

fn is_committed(bits: &[u8], index: u16) -> bool {
    bits[usize::from(index / 4)] >> (index % 4 * 2) & 0b11 == STATUS_COMMITTED
}

fn status_access_error(block: BlockNo) -> PgError {
    let first = u64::from(block) * XIDS_PER_PAGE;
    PgError::data_corrupted(format!("could not access status of transaction {first}"))
}

/// Whether one mini-transaction can record the commit of IDs ranging from `first` to `last`.
pub(crate) fn commit_fits_one_mtr(first: Xid, last: Xid, has_timestamp: bool) -> bool {
    let pages = block_for_xid(last) - block_for_xid(first) + 1;
    pages as usize + 2 + usize::from(has_timestamp) * PendingTimestamp::MTR_PAGE_COUNT <= MAX_MTR_PAGES
}

fn mark_committed(mtr: &mut Mtr<'_>, pin: &PinnedPage, group: &[Xid], time_us: i64) {
    let page = mtr.latch(pin);
    let target = PatchTarget::Special;
    mtr.change(page, &Op::PatchBytes { target, offset: 0, bytes: &time_us.to_le_bytes() });
    // The IDs of one transaction are usually adjacent, and patching runs of bytes is cheaper than patching single
    // bytes.
    let patch_of = |xid: &Xid| bit_position(*xid).0 / MAX_PATCH_BYTES;
    for run in group.chunk_by(|a, b| b.get() - a.get() <= 16 && patch_of(a) == patch_of(b)) {
        let (first, _) = bit_position(run[0]);
        let (last, _) = bit_position(run[run.len() - 1]);
        let mut bytes = [0; MAX_PATCH_BYTES];
        let bytes = &mut bytes[..last - first + 1];
        bytes.copy_from_slice(&mtr.page(page).special()[first..=last]);
        for &xid in run {
            let (byte, shift) = bit_position(xid);
            bytes[byte - first] |= STATUS_COMMITTED << shift;
        }
        // A special area is shorter than a page; the cast is exact.
        mtr.change(page, &Op::PatchBytes { target, offset: first as u16, bytes });
    }
}

fn block_for_xid(xid: Xid) -> BlockNo {
    // 2^32 pages of 32,000 transactions would take centuries to fill.
    BlockNo::try_from(xid.get() / XIDS_PER_PAGE).expect("transaction numbers stay below 2^46")
}

/// Returns the offset in the special area of the byte that holds the bits for `xid`, and their shift.
fn bit_position(xid: Xid) -> (usize, u32) {
    let index = xid.get() % XIDS_PER_PAGE;
    (STATUS_BITS_OFFSET + (index / 4) as usize, (index % 4) as u32 * 2)
}
