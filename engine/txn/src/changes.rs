//! The change log, which stores the changes of transactions in commit order for replication slots
//! (`docs/decisions/0032-the-change-log.md`). The contents of a change are defined by higher layers.

mod origins;
mod reader;
mod retention;
mod ring;
mod slots;
mod state_store;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::Mutex;
use redoubt_buffer::{Lsn, Space};
use redoubt_error::{PgError, PgResult, code};
use redoubt_page::PAGE_BYTES;
use serde::{Deserialize, Serialize};

use crate::backend::Backend;
use crate::commit_record::log_current_timestamp_record;
use crate::manager::{TxnManager, now_us};
use crate::transaction::Txn;
use crate::xid::Xid;
pub use reader::{ChangeLogEnd, ChangeReader, LoggedChange};
pub use retention::ChangeLogSummary;
pub use ring::LoggedCommit;
pub(crate) use ring::PendingLogItem;
use ring::{ChangeLogPosition, PageRing};
pub use slots::{AcquiredSlot, SlotDefinition, SlotStatistics, SlotStatus};
use state_store::ReplicationStateStore;

/// A transaction's buffered changes are written to the change log's pages once they reach this size.
const SPILL_THRESHOLD_BYTES: usize = 32 << 10;
/// The size of a change's header: its length, subtransaction and LSN.
const CHANGE_HEADER_BYTES: usize = 20;

pub(crate) struct ChangeLog {
    space: Arc<Space>,
    /// Whether any replication slot exists. Each transaction checks this once, when it is assigned its ID.
    is_enabled: AtomicBool,
    max_pages: AtomicU64,
    /// The state of the change log. A commit holds this lock while it is logged, so that the log is in commit LSN
    /// order.
    state: Mutex<ChangeLogState>,
    last_summary: Mutex<ChangeLogSummary>,
}

#[derive(Default)]
struct ChangeLogState {
    /// The pages of the change log. They are created with the first replication slot.
    ring: Option<PageRing>,
    state_store: ReplicationStateStore,
    slots: BTreeMap<String, slots::Slot>,
    origins: BTreeMap<u32, origins::OriginProgress>,
    /// For each running transaction that has already written some of its changes to the change log, the first page that
    /// holds them.
    first_page_by_running_xid: BTreeMap<Xid, u64>,
    last_commit_lsn: Lsn,
}

/// The changes that a running transaction has recorded for the change log. If the transaction is prepared, they are
/// stored as part of its prepare record.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct PendingChanges {
    database: u32,
    first_page: Option<u64>,
    last_piece: Option<ChangeLogPosition>,
    /// The LSN of the last change.
    last_lsn: u64,
    /// The LSN of the last change that replication clients see as an event: a row change, a truncation or a message.
    #[serde(skip)]
    last_event_lsn: u64,
    buffer: Vec<u8>,
}

/// A read position between two commits in the change log. It also records the first page that may hold changes of the
/// later commits, because a transaction can write changes before it commits.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct ChangeLogCursor {
    place: ChangeLogPosition,
    first_page: u64,
}

impl Txn {
    /// Whether this transaction writes its changes to the change log. It does if any database had a replication slot
    /// when the transaction was assigned its ID.
    #[inline]
    pub fn logs_changes(&self) -> bool {
        self.backend().logs_changes.load(Ordering::Relaxed)
    }

    /// Whether a transaction that is assigned its ID now writes its changes to the change log.
    #[inline]
    pub fn is_change_log_enabled(&self) -> bool {
        self.manager().inner.change_log.is_enabled.load(Ordering::Relaxed)
    }

    /// Adds a change to the change log. It takes effect if `xid`, which is this transaction or one of its
    /// subtransactions, commits. Returns the change's LSN, which is that of the last redo record that this thread
    /// appended.
    ///
    /// # Errors
    /// An error from the volume, or `54000` for a change of 4 GB or more.
    pub fn log_change(&self, database: u32, xid: Xid, change: &[u8]) -> PgResult<Lsn> {
        let (log, top) =
            (&self.manager().inner.change_log, self.top_xid().expect("it has changed something"));
        let mut pending = self.backend().pending_changes.lock();
        let pending = pending.get_or_insert_with(|| PendingChanges { database, ..PendingChanges::default() });
        let lsn = pending.push(xid, redoubt_buffer::last_appended_lsn(), change)?;
        if pending.buffer.len() >= SPILL_THRESHOLD_BYTES {
            log.spill(top, pending)?;
        }
        Ok(lsn)
    }

    /// Like [`Txn::log_change`], for a change that replication clients receive as an event. Guarantees that it gets a
    /// higher LSN than the transaction's previous event.
    ///
    /// Events could otherwise share an LSN, since COPY writes many rows with one redo record. A client that resumes
    /// within a transaction skips all events at the last LSN that it saw, and so would lose some.
    ///
    /// # Errors
    /// Same as [`Txn::log_change`].
    pub fn log_change_with_unique_lsn(&self, database: u32, xid: Xid, change: &[u8]) -> PgResult<Lsn> {
        let before =
            self.backend().pending_changes.lock().as_ref().map_or(0, |pending| pending.last_event_lsn);
        if redoubt_buffer::last_appended_lsn().get() <= before {
            self.manager().log_empty_change_record()?;
        }
        let lsn = self.log_change(database, xid, change)?;
        if let Some(pending) = &mut *self.backend().pending_changes.lock() {
            pending.last_event_lsn = lsn.get();
        }
        Ok(lsn)
    }
}

impl TxnManager {
    /// Limits the size of the change log. When the limit causes pages to be overwritten, the replication slots that
    /// still need those pages are invalidated.
    pub fn set_change_log_limit(&self, bytes: Option<u64>) {
        self.inner
            .change_log
            .max_pages
            .store(bytes.unwrap_or(u64::MAX) / PAGE_BYTES as u64, Ordering::Relaxed);
    }

    /// Appends an empty redo record, so that the next logged change gets an LSN of its own.
    ///
    /// # Errors
    /// Returns any error from the volume.
    pub fn log_empty_change_record(&self) -> PgResult<Lsn> {
        let log = &self.inner.change_log;
        let _deferred = log.space.pool().throttle_and_begin_exemption()?;
        let mut state = log.state.lock();
        log.ensure_free_space(&mut state)?;
        state.ring().encode_fragment_item(None, &[]).append(&log.space)
    }

    /// Adds a non-transactional change to the change log, for a database that has or had a replication slot. Returns
    /// the change's end LSN.
    ///
    /// # Errors
    /// Same as [`Txn::log_change`].
    pub fn log_non_transactional_change(&self, database: u32, change: &[u8]) -> PgResult<Lsn> {
        let (log, mut pending) =
            (&self.inner.change_log, PendingChanges { database, ..PendingChanges::default() });
        pending.push(Xid::INVALID, Lsn::ZERO, change)?;
        log.space.pool().throttle()?;
        log_current_timestamp_record(&log.space)?;
        let mut end = Lsn::ZERO;
        log.commit(Xid::INVALID, &mut pending, now_us(), |item, commit| {
            end = commit.end_lsn();
            item.append_with_filler(&log.space)
        })?;
        Ok(end)
    }
}

impl PendingChanges {
    fn push(&mut self, xid: Xid, lsn: Lsn, change: &[u8]) -> PgResult<Lsn> {
        let length = u32::try_from(change.len()).map_err(|_| {
            PgError::new(code::PROGRAM_LIMIT_EXCEEDED, "row is too large for logical replication")
        })?;
        self.last_lsn = self.last_lsn.max(lsn.get());
        for part in
            [&length.to_le_bytes()[..], &xid.get().to_le_bytes(), &self.last_lsn.to_le_bytes(), change]
        {
            self.buffer.extend_from_slice(part);
        }
        Ok(Lsn::new(self.last_lsn))
    }
}

impl ChangeLog {
    pub(crate) fn new(space: Arc<Space>) -> Self {
        Self {
            space,
            is_enabled: AtomicBool::new(false),
            max_pages: AtomicU64::new(u64::MAX),
            state: Mutex::default(),
            last_summary: Mutex::default(),
        }
    }

    /// Loads the change log, replication slots and replication origins that earlier writer instances have stored.
    pub(crate) fn recover(&self) -> PgResult<()> {
        let mut state = self.state.lock();
        *state = ChangeLogState { ring: PageRing::open(&self.space)?, ..ChangeLogState::default() };
        for record in state.state_store.load_records(&self.space)? {
            match record {
                state_store::StateRecord::Slot(slot) => {
                    state.slots.insert(slot.definition.name.clone(), slot);
                }
                state_store::StateRecord::Origin(origin) => {
                    state.origins.insert(origin.subscription, origin);
                }
            }
        }
        if state.ring.is_none() && !state.slots.is_empty() {
            return Err(ring::corrupt_log_error());
        }
        self.is_enabled.store(!state.slots.is_empty(), Ordering::SeqCst);
        Ok(())
    }

    /// Decides whether a transaction writes its changes to the change log. Called when the transaction is assigned its
    /// ID.
    pub(crate) fn decide_if_txn_logs_changes(&self, backend: &Backend) {
        backend.logs_changes.store(self.is_enabled.load(Ordering::SeqCst), Ordering::Relaxed);
    }

    /// Attaches a prepared transaction's pending changes for logical replication to the backend that holds that
    /// transaction.
    pub(crate) fn attach_prepared_changes(&self, backend: &Backend, xid: Xid, pending: &PendingChanges) {
        self.state.lock().first_page_by_running_xid.extend(pending.first_page.map(|page| (xid, page)));
        *backend.pending_changes.lock() = Some(pending.clone());
        backend.logs_changes.store(true, Ordering::Relaxed);
    }

    /// Discards the backend's pending changes when its transaction ends or is detached from its session.
    pub(crate) fn discard_pending(&self, backend: &Backend, xids: &[Xid]) {
        if !backend.logs_changes.load(Ordering::Relaxed) {
            return;
        }
        backend.logs_changes.store(false, Ordering::Relaxed);
        if let (Some(PendingChanges { first_page: Some(_), .. }), Some(top)) =
            (backend.pending_changes.lock().take(), xids.first())
        {
            self.state.lock().first_page_by_running_xid.remove(top);
        }
    }

    /// Writes a running transaction's buffered changes to the pages of the change log, as one or more fragments. Other
    /// transactions may commit between two fragments.
    pub(crate) fn spill(&self, xid: Xid, pending: &mut PendingChanges) -> PgResult<()> {
        let (mut done, mut result) = (0, Ok(()));
        while result.is_ok() && done < pending.buffer.len() {
            result = self.space.pool().throttle_and_begin_exemption().and_then(|_deferred| {
                self.write_fragment(&mut self.state.lock(), xid, pending, done).map(|bytes| done += bytes)
            });
        }
        pending.buffer.drain(..done);
        pending.buffer.shrink_to(2 * SPILL_THRESHOLD_BYTES);
        result
    }

    fn write_fragment(
        &self,
        state: &mut ChangeLogState,
        xid: Xid,
        pending: &mut PendingChanges,
        from: usize,
    ) -> PgResult<usize> {
        let bytes = self.ensure_free_space(state)?.min(pending.buffer.len() - from);
        let place = state.ring().end_position();
        state
            .ring()
            .encode_fragment_item(pending.last_piece, &pending.buffer[from..from + bytes])
            .append(&self.space)?;
        pending.last_piece = Some(place);
        state.first_page_by_running_xid.insert(xid, *pending.first_page.get_or_insert(place.page));
        Ok(bytes)
    }

    /// Adds a commit and its remaining buffered changes to the change log. The `append` callback must write the
    /// commit's change log entry, in a mini-transaction of at least two records.
    ///
    /// Clients are given two LSNs for a commit: the commit's own, and the next one as its end. Each record uses one
    /// LSN, so two records make room for both. They then lie above every earlier [`ChangeLogEnd`], and at or below the
    /// commit record's LSN.
    pub(crate) fn commit(
        &self,
        xid: Xid,
        pending: &mut PendingChanges,
        time_us: i64,
        append: impl FnOnce(&PendingLogItem<'_>, &LoggedCommit) -> PgResult<Lsn>,
    ) -> PgResult<Lsn> {
        let _deferred = redoubt_buffer::DeferThrottleGuard::begin();
        let (mut state, mut done) = (self.state.lock(), 0);
        // An error here aborts the transaction. A prepared transaction, whose commit may be retried, has no buffered
        // changes.
        while self.ensure_free_space(&mut state)? < pending.buffer.len() - done {
            done += self.write_fragment(&mut state, xid, pending, done)?;
        }
        let lsn = self.complete_up_to_lsn(&state).max(Lsn::new(pending.last_lsn)).next();
        let oldest_needed_page = state.end_cursor_as_if_committed(xid).first_page;
        let commit = LoggedCommit { xid, lsn, time_us, database: pending.database, oldest_needed_page };
        state.last_commit_lsn = append(
            &state.ring().new_commit_item(pending.last_piece, &commit, &pending.buffer[done..]),
            &commit,
        )?;
        state.first_page_by_running_xid.remove(&xid);
        state.slots.values_mut().filter_map(|slot| slot.waker.take()).for_each(|wake| wake());
        Ok(state.last_commit_lsn)
    }

    /// Returns an LSN such that every commit that is not yet in the change log will have a higher one.
    fn complete_up_to_lsn(&self, state: &ChangeLogState) -> Lsn {
        state.last_commit_lsn.max(self.space.pool().vdl())
    }

    /// Starts a new change log page if the current one is full. Returns how many bytes of changes the next item on the
    /// page can hold.
    fn ensure_free_space(&self, state: &mut ChangeLogState) -> PgResult<usize> {
        if state.ring().free_bytes() == 0 {
            let oldest = state.ring().oldest_page_number;
            let reuses = oldest < state.first_needed_page()
                || state.ring().page_count() >= self.max_pages.load(Ordering::Relaxed);
            let lost = if reuses { state.slots_needing_pages_before(oldest + 1) } else { Vec::new() };
            // These slots are invalidated regardless of the transaction's outcome.
            if !lost.is_empty() {
                log_current_timestamp_record(&self.space)?;
            }
            state.ring.as_mut().expect("it has just been read").start_new_page(&self.space, reuses)?;
            state.log_lost_slots(&lost, "it exceeds max_slot_wal_keep_size");
        }
        Ok(state.ring().free_bytes())
    }
}

impl ChangeLogState {
    fn ring(&self) -> &PageRing {
        self.ring.as_ref().expect("the ring is made before the first slot")
    }

    /// Returns a cursor at the end of the change log, treating `xid` as already committed.
    fn end_cursor_as_if_committed(&self, xid: Xid) -> ChangeLogCursor {
        let (place, others) = (
            self.ring().end_position(),
            self.first_page_by_running_xid.iter().filter(|(open, _)| **open != xid && open.is_valid()),
        );
        ChangeLogCursor { place, first_page: others.fold(place.page, |first, (_, page)| first.min(*page)) }
    }
}
