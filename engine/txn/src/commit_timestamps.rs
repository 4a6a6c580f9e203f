//! Stores the time and replication origin of each commit, for `track_commit_timestamp` (`README.md`).
//!
//! A *period* lasts from turning the setting on to turning it off. A header page records the start of the current
//! period and the last commit. The other pages have an entry for each transaction ID of the period.

use std::sync::Arc;

use parking_lot::Mutex;
use redoubt_buffer::fields::{u32_at, u64_at};
use redoubt_buffer::{
    BlockNo, COMMIT_TIMESTAMPS_NODE, Fork, Mtr, PinnedPage, RelKey, Relation, Space, kinds,
};
use redoubt_error::{PgError, PgResult};
use redoubt_page::{Op, Page, PatchTarget};

use crate::manager::TxnManager;
use crate::table::XidState;
use crate::xid::Xid;

const ENTRIES_RELATION_KEY: RelKey = RelKey::main(COMMIT_TIMESTAMPS_NODE);
const HEADER_RELATION_KEY: RelKey = RelKey { node: COMMIT_TIMESTAMPS_NODE, fork: Fork::Overflow };

/// The size of one commit timestamp entry: a time and a replication origin. An all-zero entry is empty.
const ENTRY_BYTES: usize = 12;
const XIDS_PER_PAGE: u64 = 672;
/// The offset of the entries on a commit timestamp page. They are preceded by the page's first transaction ID, which is
/// stored because pages are reused after trimming.
const ENTRIES_OFFSET: usize = 8;
const SPECIAL_BYTES: usize = ENTRIES_OFFSET + XIDS_PER_PAGE as usize * ENTRY_BYTES;

/// The offset of the header page's second field: the first block used since commit timestamp tracking was turned on.
/// The first field is the first tracked transaction ID (0 while tracking is off). The later fields describe the last
/// commit.
const HEADER_FIRST_BLOCK_OFFSET: usize = 8;
const HEADER_LAST_XID_OFFSET: usize = 12;
const HEADER_LAST_ENTRY_OFFSET: usize = 20;
const HEADER_BYTES: usize = HEADER_LAST_ENTRY_OFFSET + ENTRY_BYTES;

/// An upper bound on the encoded size of a `PatchBytes` redo operation, excluding its data.
const PATCH_OVERHEAD_BYTES: usize = 8;
/// The maximum number of pages that one call of [`TxnManager::trim_commit_timestamps`] frees.
const TRIM_BATCH_PAGES: BlockNo = 256;

/// The commit time and replication origin of a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CommitTimestamp {
    /// The commit time, in microseconds since 2000-01-01.
    pub time_us: i64,
    /// The ID of the replication origin or subscription that the transaction came from, or 0 for a local transaction.
    pub origin_id: u32,
}

/// The replication origin of a session's transactions, if the session applies changes from another server.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CommitOrigin {
    /// The ID of the replication origin or subscription, or 0 for none.
    pub id: u32,
    /// The commit time on the origin server, which is recorded instead of the local time.
    pub time_us: Option<i64>,
}

/// The range of commits that have timestamps, on a volume with tracking enabled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CommitTimestampRange {
    /// The lowest transaction ID that may have a commit timestamp.
    pub oldest_xid: Xid,
    /// The last commit in the order of the log. It may not be durable yet.
    pub last_commit: Option<(Xid, CommitTimestamp)>,
}

/// The state that the writer needs to record commit timestamps, while `track_commit_timestamp` is on.
pub(crate) struct TimestampTracker {
    period: TimestampTrackingPeriod,
    header: PinnedPage,
    entries_relation: Arc<Relation>,
    /// The number of most recent transaction IDs whose timestamps are retained.
    retained_xid_count: u64,
    extension_lock: Mutex<()>,
}

/// A commit timestamp that is ready to be written by the commit's mini-transaction, with the page and the transaction
/// IDs that it is for.
pub(crate) struct PendingTimestamp<'a> {
    tracker: &'a TimestampTracker,
    entries_page: PinnedPage,
    /// The IDs of the transaction and of those subtransactions whose timestamps are on the same page.
    xids: &'a [Xid],
    timestamp: CommitTimestamp,
}

#[derive(Clone, Copy)]
struct TimestampTrackingPeriod {
    first_xid: u64,
    first_block: BlockNo,
}

impl TxnManager {
    /// Turns commit timestamp tracking on or off for a new writer, before its sessions start. With `Some(n)`, commits
    /// get timestamps, which are retained for `n` transaction IDs. With `None` they get none, and the stored timestamps
    /// are discarded. Only the first call has an effect.
    ///
    /// # Errors
    /// Returns any error from the volume.
    pub fn configure_commit_timestamps(&self, retained_xids: Option<u64>) -> PgResult<()> {
        if self.inner.timestamp_tracker.get().is_some() {
            return Ok(());
        }
        let space = &*self.inner.space;
        let stored = read_header(space)?.map(|(period, _)| period);
        let tracker = match retained_xids {
            Some(kept_xids) => Some(TimestampTracker::open(space, stored, self.next_xid(), kept_xids)?),
            None => {
                if stored.is_some() {
                    write_header(
                        space,
                        &space.pin(&*space.existing_relation(HEADER_RELATION_KEY)?, 0)?,
                        None,
                    )?;
                }
                None
            }
        };
        self.inner.timestamp_tracker.get_or_init(|| tracker);
        Ok(())
    }

    /// Returns the range of tracked commits, or `None` if the volume's writer does not track commit timestamps.
    ///
    /// # Errors
    /// Returns any error from the volume.
    pub fn tracked_commit_range(&self) -> PgResult<Option<CommitTimestampRange>> {
        let space = &*self.inner.space;
        let Some((period, last_commit)) = read_header(space)? else { return Ok(None) };
        let first_kept = space.relation(ENTRIES_RELATION_KEY)?.map_or(0, |entries| entries.first_block());
        let oldest_xid = Xid::new(period.first_xid_on_block(first_kept.max(period.first_block)));
        Ok(Some(CommitTimestampRange { oldest_xid, last_commit }))
    }

    /// Returns a transaction's commit timestamp, if it committed after tracking was last turned on and the timestamp is
    /// still retained.
    ///
    /// # Errors
    /// Returns any error from the volume.
    pub fn commit_timestamp(&self, xid: Xid) -> PgResult<Option<CommitTimestamp>> {
        let space = &*self.inner.space;
        let Some((period, _)) = read_header(space)? else { return Ok(None) };
        let (Some(block), Some(entries)) = (period.block_for_xid(xid), space.relation(ENTRIES_RELATION_KEY)?)
        else {
            return Ok(None);
        };
        // The entries of subtransactions may be written before the commit, which a crash can then prevent.
        if block < entries.first_block()
            || !matches!(self.xid_state_blocking(xid)?, XidState::Committed(_))
            || block >= entries.nblocks()
        {
            return Ok(None);
        }
        {
            let pin = space.pin(&entries, block)?;
            let page = pin.read();
            if period.page_matches_block(&page, block) {
                return Ok(CommitTimestamp::decode(&page.special()[period.entry_offset(xid)..]));
            }
        }
        // The page was trimmed concurrently. On a read replica, pages can be newer than the cached relation metadata.
        if space.pool().is_replaying() {
            space.reload_relation_bounds(&entries)?;
        }
        if block < entries.first_block() { Ok(None) } else { Err(corrupt_page_error()) }
    }

    /// Frees a batch of pages whose timestamps are no longer retained. Returns whether more remain to be freed.
    ///
    /// # Errors
    /// Returns any error from the volume.
    pub fn trim_commit_timestamps(&self) -> PgResult<bool> {
        let space = &*self.inner.space;
        let (Some(tracker), Some(entries)) =
            (self.inner.timestamp_tracker.get(), space.relation(ENTRIES_RELATION_KEY)?)
        else {
            return Ok(false);
        };
        // A running transaction still needs its page.
        let first_kept = tracker.as_ref().map_or(
            BlockNo::MAX,
            |TimestampTracker { period, retained_xid_count: retained_xids, .. }| {
                let oldest = self
                    .advance_settled_xid_watermark()
                    .min(Xid::new(self.next_xid().get().saturating_sub(*retained_xids)));
                period.block_for_xid(oldest).unwrap_or(period.first_block)
            },
        );
        let watermark = first_kept.min(entries.nblocks().saturating_sub(1));
        let end = watermark.min(entries.first_block().saturating_add(TRIM_BATCH_PAGES));
        space.truncate_leading_blocks(&entries, end)?;
        Ok(end < watermark)
    }
}

impl TimestampTracker {
    /// Creates the tracker of commit timestamps. If tracking was already on, it continues the tracking period
    /// `stored_period`. Otherwise a new period starts at `next_xid`.
    fn open(
        space: &Space,
        stored_period: Option<TimestampTrackingPeriod>,
        next_xid: Xid,
        retained_xids: u64,
    ) -> PgResult<Self> {
        let open = |key| space.relation(key)?.map_or_else(|| space.create_relation(key, 0), Ok);
        let (entries_relation, header) = (open(ENTRIES_RELATION_KEY)?, open(HEADER_RELATION_KEY)?);
        let header = match header.nblocks() {
            0 => space.extend(&header, kinds::COMMIT_TIMESTAMP_HEADER, &[0; HEADER_BYTES])?.1,
            _ => space.pin(&header, 0)?,
        };
        let period = stored_period.unwrap_or(TimestampTrackingPeriod {
            first_xid: next_xid.get(),
            first_block: entries_relation.nblocks(),
        });
        if stored_period.is_none() {
            write_header(space, &header, Some(period))?;
        }
        Ok(Self {
            period,
            header,
            entries_relation,
            retained_xid_count: retained_xids,
            extension_lock: Mutex::new(()),
        })
    }

    /// Prepares the commit timestamps for a commit of `xids` (sorted, starting with the top-level transaction). Returns
    /// `None` if the transaction began before tracking was turned on.
    ///
    /// The timestamp entries of the subtransactions may span more pages than the commit's mini-transaction can hold, so
    /// all pages but the first are written now.
    pub(crate) fn prepare_commit<'a>(
        &'a self,
        space: &Space,
        xids: &'a [Xid],
        timestamp: CommitTimestamp,
    ) -> PgResult<Option<PendingTimestamp<'a>>> {
        let mut groups = xids.chunk_by(|a, b| self.period.block_for_xid(*a) == self.period.block_for_xid(*b));
        let Some(first) = groups.next().filter(|first| first[0].get() >= self.period.first_xid) else {
            return Ok(None);
        };
        for group in groups {
            let page = self.pin_entry_page(space, group[0])?;
            let mut mtr = space.pool().begin_mtr(1, max_patch_bytes(group))?;
            self.write_entries(&mut mtr, &page, group, timestamp);
            mtr.commit();
        }
        Ok(Some(PendingTimestamp {
            tracker: self,
            entries_page: self.pin_entry_page(space, first[0])?,
            xids: first,
            timestamp,
        }))
    }

    /// Pins the page for `xid`, creating it if necessary.
    fn pin_entry_page(&self, space: &Space, xid: Xid) -> PgResult<PinnedPage> {
        let block = self.period.block_for_xid(xid).ok_or_else(corrupt_page_error)?;
        if block >= self.entries_relation.nblocks() {
            let _turn = self.extension_lock.lock();
            while block >= self.entries_relation.nblocks() {
                let mut special =
                    self.period.first_xid_on_block(self.entries_relation.nblocks()).to_le_bytes().to_vec();
                special.resize(SPECIAL_BYTES, 0);
                space.extend(&self.entries_relation, kinds::COMMIT_TIMESTAMPS, &special)?;
            }
        }
        let pin = space.pin(&self.entries_relation, block)?;
        let is_sound = self.period.page_matches_block(&pin.read(), block);
        if is_sound { Ok(pin) } else { Err(corrupt_page_error()) }
    }

    fn write_entries(&self, mtr: &mut Mtr<'_>, pin: &PinnedPage, xids: &[Xid], timestamp: CommitTimestamp) {
        let (page, entry) = (mtr.latch(pin), timestamp.encode());
        for run in xids.chunk_by(|a, b| a.get() + 1 == b.get()) {
            // A special area is shorter than a page; the cast is exact.
            let (offset, bytes) = (self.period.entry_offset(run[0]) as u16, entry.repeat(run.len()));
            mtr.change(page, &Op::PatchBytes { target: PatchTarget::Special, offset, bytes: &bytes });
        }
    }
}

impl PendingTimestamp<'_> {
    /// The number of pages that writing the commit timestamp adds to the commit's mini-transaction: the header page and
    /// one page of entries.
    pub(crate) const MTR_PAGE_COUNT: usize = 2;

    pub(crate) fn max_mtr_bytes(&self) -> usize {
        PATCH_OVERHEAD_BYTES + HEADER_BYTES + max_patch_bytes(self.xids)
    }

    /// Writes the commit timestamp in `mtr`. The header page of the commit timestamps stays latched until the commit is
    /// appended, so that page always names the last commit in the log.
    pub(crate) fn add_to_mtr(&self, mtr: &mut Mtr<'_>) {
        let mut last = [0; HEADER_BYTES - HEADER_LAST_XID_OFFSET];
        let (xid, entry) = last.split_at_mut(HEADER_LAST_ENTRY_OFFSET - HEADER_LAST_XID_OFFSET);
        xid.copy_from_slice(&self.xids[0].get().to_le_bytes());
        entry.copy_from_slice(&self.timestamp.encode());
        let (header, target) = (mtr.latch(&self.tracker.header), PatchTarget::Special);
        mtr.change(header, &Op::PatchBytes { target, offset: HEADER_LAST_XID_OFFSET as u16, bytes: &last });
        self.tracker.write_entries(mtr, &self.entries_page, self.xids, self.timestamp);
    }
}

impl TimestampTrackingPeriod {
    /// Returns the block that holds the commit timestamp of `xid`, or `None` if `xid` is outside this tracking period.
    fn block_for_xid(self, xid: Xid) -> Option<BlockNo> {
        let pages = BlockNo::try_from(xid.get().checked_sub(self.first_xid)? / XIDS_PER_PAGE).ok()?;
        self.first_block.checked_add(pages)
    }

    /// Returns the offset in the special area of the commit timestamp of `xid`, which must be within this tracking
    /// period.
    fn entry_offset(self, xid: Xid) -> usize {
        ENTRIES_OFFSET + ((xid.get() - self.first_xid) % XIDS_PER_PAGE) as usize * ENTRY_BYTES
    }

    fn first_xid_on_block(self, block: BlockNo) -> u64 {
        self.first_xid.saturating_add(u64::from(block.saturating_sub(self.first_block)) * XIDS_PER_PAGE)
    }

    fn page_matches_block(self, page: &Page, block: BlockNo) -> bool {
        page.kind() == kinds::COMMIT_TIMESTAMPS
            && page.special().len() == SPECIAL_BYTES
            && u64_at(page.special(), 0) == self.first_xid_on_block(block)
    }
}

impl CommitOrigin {
    pub(crate) fn to_commit_timestamp(self, local_time_us: i64) -> CommitTimestamp {
        CommitTimestamp { time_us: self.time_us.unwrap_or(local_time_us), origin_id: self.id }
    }
}

impl CommitTimestamp {
    fn encode(self) -> [u8; ENTRY_BYTES] {
        let mut entry = [0; ENTRY_BYTES];
        entry[..8].copy_from_slice(&self.time_us.to_le_bytes());
        entry[8..].copy_from_slice(&self.origin_id.to_le_bytes());
        entry
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let (time_us, origin_id) = (u64_at(bytes, 0).cast_signed(), u32_at(bytes, 8));
        (time_us != 0 || origin_id != 0).then_some(Self { time_us, origin_id })
    }
}

type LastCommit = Option<(Xid, CommitTimestamp)>;

/// Reads the header page, which records where commit timestamp tracking started, and the last commit. Returns `None`
/// while tracking is off.
fn read_header(space: &Space) -> PgResult<Option<(TimestampTrackingPeriod, LastCommit)>> {
    let Some(relation) = space.relation(HEADER_RELATION_KEY)?.filter(|relation| relation.nblocks() > 0)
    else {
        return Ok(None);
    };
    let pin = space.pin(&relation, 0)?;
    let page = pin.read();
    let special = page.special();
    if page.kind() != kinds::COMMIT_TIMESTAMP_HEADER || special.len() != HEADER_BYTES {
        return Err(corrupt_page_error());
    }
    let period = TimestampTrackingPeriod {
        first_xid: u64_at(special, 0),
        first_block: u32_at(special, HEADER_FIRST_BLOCK_OFFSET),
    };
    let last = CommitTimestamp::decode(&special[HEADER_LAST_ENTRY_OFFSET..])
        .map(|timestamp| (Xid::new(u64_at(special, HEADER_LAST_XID_OFFSET)), timestamp));
    Ok((period.first_xid != 0).then_some((period, last)))
}

/// Writes the header page to record that commit timestamp tracking starts, or that it ends if `period` is `None`.
fn write_header(space: &Space, header: &PinnedPage, period: Option<TimestampTrackingPeriod>) -> PgResult<()> {
    let mut special = [0; HEADER_BYTES];
    if let Some(TimestampTrackingPeriod { first_xid, first_block }) = period {
        special[..HEADER_FIRST_BLOCK_OFFSET].copy_from_slice(&first_xid.to_le_bytes());
        special[HEADER_FIRST_BLOCK_OFFSET..HEADER_LAST_XID_OFFSET]
            .copy_from_slice(&first_block.to_le_bytes());
    }
    let mut mtr = space.pool().begin_mtr(1, PATCH_OVERHEAD_BYTES + HEADER_BYTES)?;
    let page = mtr.latch(header);
    mtr.change(page, &Op::Initialise { kind: kinds::COMMIT_TIMESTAMP_HEADER, special: &special });
    mtr.commit();
    Ok(())
}

fn max_patch_bytes(xids: &[Xid]) -> usize {
    xids.len() * (PATCH_OVERHEAD_BYTES + ENTRY_BYTES)
}

fn corrupt_page_error() -> PgError {
    PgError::data_corrupted("a page of commit timestamps is damaged")
}
