//! Replication slots, which are named positions in the change log.

mod history;

use std::sync::Arc;
use std::sync::atomic::Ordering;

use parking_lot::{MappedMutexGuard, MutexGuard};
use redoubt_buffer::{BlockNo, Lsn};
use redoubt_error::{PgError, PgResult, code};
use redoubt_page::PAGE_BYTES;
use serde::{Deserialize, Serialize};

use super::ring::PageRing;
use super::state_store::StateRecord;
use super::{ChangeLog, ChangeLogCursor, ChangeLogEnd, ChangeLogState, ChangeReader};
use crate::manager::now_us;
use crate::{Backend, CommandId, Snapshot, TxnManager, Xid};

/// The properties that a slot is created with.
#[derive(Clone, Serialize, Deserialize)]
pub struct SlotDefinition {
    /// The slot's name, which is unique across all databases.
    pub name: String,
    /// The output plugin.
    pub plugin: String,
    /// The OID of the database whose changes the slot provides.
    pub database: u32,
    /// Whether the slot is dropped with its session. A temporary slot is never stored in the volume.
    pub is_temporary: bool,
    /// Whether the client requested that the slot survive a failover. Every slot stored in the volume survives one
    /// regardless of this flag.
    #[serde(default)]
    pub failover: bool,
}

/// Statistics on the data read through a replication slot since this instance became the writer.
#[derive(Clone, Copy, Default)]
pub struct SlotStatistics {
    /// The number of commits read.
    pub transaction_count: u64,
    /// The total size in bytes of the changes in the commits that were read through the slot.
    pub change_bytes: u64,
    /// When the counters were last reset.
    pub reset_time_us: Option<i64>,
}

/// The status of a slot, for the system views.
pub struct SlotStatus {
    /// The slot's name, plugin and database.
    pub definition: SlotDefinition,
    /// The process ID of the session that is using the slot.
    pub pid: Option<i32>,
    /// The LSN that the client has confirmed, or `None` while the slot is being created.
    pub confirmed_lsn: Option<u64>,
    /// The number of bytes of the change log that the slot still needs, or `None` if they have been overwritten.
    pub retained_bytes: Option<u64>,
    /// When the slot was last used, or this instance became the writer. `None` while the slot is in use.
    pub inactive_since_us: Option<i64>,
    /// The slot's statistics.
    pub statistics: SlotStatistics,
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Slot {
    pub(super) definition: SlotDefinition,
    block: Option<BlockNo>,
    confirmed_lsn: Option<u64>,
    /// The position in the change log just before the first commit that the client has not confirmed.
    pub(super) cursor: ChangeLogCursor,
    #[serde(default)]
    history: history::BranchHistory,
    #[serde(skip)]
    pid: Option<i32>,
    #[serde(skip)]
    is_held: bool,
    #[serde(skip, default = "now_us")]
    released_us: i64,
    #[serde(skip)]
    statistics: SlotStatistics,
    /// A callback to run at the next commit.
    #[serde(skip)]
    pub(super) waker: Option<Arc<dyn Fn() + Send + Sync>>,
}

/// An acquired replication slot, which no other session can use or drop until this handle is dropped.
pub struct AcquiredSlot {
    txns: TxnManager,
    /// The slot's name, plugin and database.
    pub definition: SlotDefinition,
}

impl TxnManager {
    /// Returns all slots, sorted by name. A read replica has none.
    pub fn replication_slots(&self) -> Vec<SlotStatus> {
        let state = self.inner.change_log.state.lock();
        let status = |slot: &Slot| SlotStatus {
            definition: slot.definition.clone(),
            pid: slot.pid,
            inactive_since_us: (!slot.is_held).then_some(slot.released_us),
            confirmed_lsn: slot.confirmed_lsn,
            retained_bytes: (!state.is_invalidated(slot)).then(|| {
                state.ring().end_position().page.saturating_sub(slot.cursor.first_page) * PAGE_BYTES as u64
            }),
            statistics: slot.statistics,
        };
        state.slots.values().map(status).collect()
    }

    /// Whether a database has a replication slot that can still be read.
    pub fn database_has_slot(&self, database: u32) -> bool {
        let state = self.inner.change_log.state.lock();
        state.slots.values().any(|slot| slot.definition.database == database && !state.is_invalidated(slot))
    }

    /// Whether a database has a slot with this output plugin.
    pub fn database_uses_plugin(&self, database: u32, plugin: &str) -> bool {
        let state = self.inner.change_log.state.lock();
        state
            .slots
            .values()
            .any(|slot| slot.definition.database == database && &*slot.definition.plugin == plugin)
    }

    /// Reserves the name of a new replication slot, allowing at most `limit` slots. The slot is dropped again unless
    /// the caller gives it a start position.
    ///
    /// # Errors
    /// `42710` if the name is in use, `53400` if the limit is reached, or an error from the volume.
    pub fn reserve_slot_name(
        &self,
        definition: SlotDefinition,
        pid: i32,
        limit: usize,
    ) -> PgResult<AcquiredSlot> {
        let (log, name) = (&self.inner.change_log, definition.name.clone());
        let mut state = log.state.lock();
        if state.slots.contains_key(&name) {
            return Err(PgError::new(
                code::DUPLICATE_OBJECT,
                format!("replication slot \"{name}\" already exists"),
            ));
        }
        if state.slots.len() >= limit {
            return Err(PgError::new(code::CONFIGURATION_LIMIT_EXCEEDED, "all replication slots are in use")
                .hint("Free one or increase max_replication_slots."));
        }
        if state.ring.is_none() {
            state.ring = Some(PageRing::create(&log.space)?);
        }
        let place = state.ring().end_position();
        let slot = Slot {
            definition: definition.clone(),
            block: None,
            confirmed_lsn: None,
            cursor: ChangeLogCursor { place, first_page: place.page },
            history: history::BranchHistory::default(),
            pid: Some(pid),
            is_held: true,
            released_us: 0,
            statistics: SlotStatistics::default(),
            waker: None,
        };
        state.slots.insert(name, slot);
        log.is_enabled.store(true, Ordering::SeqCst);
        Ok(AcquiredSlot { txns: self.clone(), definition })
    }

    /// Acquires a slot for a session.
    ///
    /// # Errors
    /// `42704` if the slot does not exist, `55006` if it is in use.
    pub fn acquire_slot(&self, name: &str, pid: i32) -> PgResult<AcquiredSlot> {
        let mut state = self.inner.change_log.state.lock();
        let slot = state.slot(name)?;
        if let Some(other) = slot.pid.filter(|other| *other != pid || slot.is_held) {
            return Err(PgError::new(
                code::OBJECT_IN_USE,
                format!("replication slot \"{name}\" is active for PID {other}"),
            ));
        }
        (slot.pid, slot.is_held) = (Some(pid), true);
        Ok(AcquiredSlot { txns: self.clone(), definition: slot.definition.clone() })
    }

    /// Updates a slot's statistics.
    ///
    /// # Errors
    /// `42704` if the slot does not exist.
    pub fn update_slot_statistics(
        &self,
        name: &str,
        update: impl FnOnce(&mut SlotStatistics),
    ) -> PgResult<()> {
        self.inner.change_log.state.lock().slot(name).map(|slot| update(&mut slot.statistics))
    }
}

impl ChangeLog {
    /// Drops a session's temporary slots.
    pub(crate) fn drop_temporary_slots(&self, backend: &Backend) {
        if backend.has_session() && self.is_enabled.load(Ordering::SeqCst) {
            let mut state = self.state.lock();
            state.slots.retain(|_, slot| !slot.definition.is_temporary || slot.pid != Some(backend.pid()));
            self.is_enabled.store(!state.slots.is_empty(), Ordering::SeqCst);
        }
    }
}

impl AcquiredSlot {
    /// Starts a new slot at the end of the change log. First waits for the running transactions, which may not be
    /// logging their changes. The returned snapshot sees exactly the commits that precede the slot's start. `backend`
    /// must not have written anything.
    ///
    /// # Errors
    /// An error from waiting for a lock, or from the volume.
    pub fn start_at_log_end(&self, backend: &Arc<Backend>, command: CommandId) -> PgResult<Snapshot> {
        let (txns, pool) = (&self.txns, self.txns.space().pool());
        // Any transaction that is assigned an ID after this sees the slot, because both write the same counter.
        txns.inner.next_xid.fetch_add(0, std::sync::atomic::Ordering::AcqRel);
        for xid in (txns.advance_settled_xid_watermark().get()..txns.next_xid().get()).map(Xid::new) {
            txns.wait_for_xid(backend, xid)?;
            txns.add_commit_dependency(backend, xid);
        }
        let mut state = txns.inner.change_log.state.lock();
        pool.wait_durable(state.last_commit_lsn)?;
        let snapshot = txns.take_snapshot(backend, command)?;
        let cursor = state.end_cursor_as_if_committed(Xid::INVALID);
        let written = self.store_position(&mut state, cursor, snapshot.lsn())?;
        drop(state);
        pool.wait_durable(written).map(|()| snapshot)
    }

    /// Starts this new replication slot at the position of the slot named `other`.
    ///
    /// # Errors
    /// `42704` if the other slot does not exist, `55000` if it cannot be read, or an error from the volume.
    pub fn start_as_copy_of(&self, other: &str) -> PgResult<()> {
        let mut state = self.txns.inner.change_log.state.lock();
        state.check_not_invalidated(other)?;
        let Slot { cursor, history, confirmed_lsn: Some(lsn), .. } = *state.slot(other)? else {
            let message = format!("cannot copy unfinished logical replication slot \"{other}\"");
            return Err(PgError::new(code::OBJECT_NOT_IN_PREREQUISITE_STATE, message));
        };
        state.slot(&self.definition.name)?.history = history;
        let written = self.store_position(&mut state, cursor, Lsn::new(lsn))?;
        drop(state);
        self.txns.space().pool().wait_durable(written)
    }

    /// Returns the slot's confirmed LSN. The client has received all commits that end at or before it.
    pub fn confirmed_lsn(&self) -> Lsn {
        Lsn::new(self.lock_slot().confirmed_lsn.unwrap_or(0))
    }

    /// Returns a change log reader that starts at the position that the slot's client has confirmed.
    ///
    /// # Errors
    /// `55000` if that position has been overwritten.
    pub fn open_change_reader(&self) -> PgResult<ChangeReader> {
        self.txns.inner.change_log.state.lock().check_not_invalidated(&self.definition.name)?;
        let cursor = self.lock_slot().cursor;
        ChangeReader::new(self.txns.clone(), self.definition.clone(), cursor)
    }

    /// Registers `wake` to be called once, when the next commit is added to the change log. It is called under the
    /// change log's lock.
    pub fn wake_at_next_commit(&self, wake: Arc<dyn Fn() + Send + Sync>) {
        self.lock_slot().waker = Some(wake);
    }

    /// Returns the current end of the change log, after waiting until it is durable.
    ///
    /// # Errors
    /// Same as [`AcquiredSlot::open_change_reader`]. Also fails if this instance is fenced.
    pub fn log_end(&self) -> PgResult<ChangeLogEnd> {
        let log = &self.txns.inner.change_log;
        let state = log.state.lock();
        // Changes are not logged for an invalidated slot, even if its reader is ahead of the overwritten pages.
        state.check_not_invalidated(&self.definition.name)?;
        let end = ChangeLogEnd {
            cursor: state.end_cursor_as_if_committed(Xid::INVALID),
            lsn: log.complete_up_to_lsn(&state),
        };
        drop(state);
        log.space.pool().wait_durable(end.lsn).map(|()| end)
    }

    /// Confirms the commits that end at or before `lsn`, so that the slot no longer retains them. Returns the LSN that
    /// must be durable for the confirmation to persist.
    ///
    /// # Errors
    /// Same as [`AcquiredSlot::open_change_reader`], or an error from the volume.
    pub fn confirm(&self, lsn: Lsn) -> PgResult<Lsn> {
        let (mut reader, end) = (self.open_change_reader()?, self.log_end()?);
        let (lsn, before) = (lsn.min(end.lsn).max(self.confirmed_lsn()), reader.cursor);
        while reader.next_commit(&end, lsn)?.is_some() {}
        if reader.cursor == before {
            // Writing a record would advance the end of the log, which the client would then confirm again, endlessly.
            self.lock_slot().confirmed_lsn = Some(lsn.get());
            return Ok(Lsn::ZERO);
        }
        self.store_position(&mut self.txns.inner.change_log.state.lock(), reader.cursor, lsn)
    }

    /// Durably sets [`SlotDefinition::failover`].
    ///
    /// # Errors
    /// Same as [`AcquiredSlot::confirm`].
    pub fn set_failover(&mut self, failover: bool) -> PgResult<()> {
        self.definition.failover = failover;
        self.save()
    }

    /// Durably stores the slot's current state.
    fn save(&self) -> PgResult<()> {
        let confirmed = self.confirmed_lsn();
        let cursor = self.lock_slot().cursor;
        let written = self.store_position(&mut self.txns.inner.change_log.state.lock(), cursor, confirmed)?;
        self.txns.space().pool().wait_durable(written)
    }

    /// Durably drops the slot.
    ///
    /// # Errors
    /// Returns any error from the volume.
    pub fn remove(self) -> PgResult<()> {
        let _freeing = redoubt_buffer::SpaceReclaimGuard::begin();
        let (space, block) = (self.txns.space(), self.lock_slot().block);
        let erased = block
            .map(|block| self.txns.inner.change_log.state.lock().state_store.erase(space, block))
            .transpose()?;
        self.lock_slot().confirmed_lsn = None;
        space.pool().wait_durable(erased.unwrap_or_default())
    }

    fn lock_slot(&self) -> MappedMutexGuard<'_, Slot> {
        MutexGuard::map(self.txns.inner.change_log.state.lock(), |state| {
            state.slot(&self.definition.name).expect("it is held")
        })
    }

    /// Writes the replication slot to the volume with a new position. The change log pages that the slot no longer
    /// needs can be reused only after the redo record for this write is appended.
    fn store_position(
        &self,
        state: &mut ChangeLogState,
        cursor: ChangeLogCursor,
        confirmed: Lsn,
    ) -> PgResult<Lsn> {
        let (space, name) = (self.txns.space(), &self.definition.name);
        state.check_not_invalidated(name)?;
        let mut slot = Slot {
            definition: self.definition.clone(),
            cursor,
            confirmed_lsn: Some(confirmed.get()),
            ..state.slot(name)?.clone()
        };
        if slot.block.is_none() && !self.definition.is_temporary {
            slot.block = Some(state.state_store.allocate_block(space)?);
        }
        let written =
            slot.block.map(|block| StateRecord::Slot(slot.clone()).write(space, block)).transpose()?;
        *state.slot(name)? = slot;
        Ok(written.unwrap_or_default())
    }
}

impl Drop for AcquiredSlot {
    fn drop(&mut self) {
        let log = &self.txns.inner.change_log;
        let mut state = log.state.lock();
        let Ok(slot) = state.slot(&self.definition.name) else { return };
        (slot.pid, slot.is_held, slot.waker) =
            (slot.pid.filter(|_| self.definition.is_temporary), false, None);
        slot.released_us = now_us();
        if slot.confirmed_lsn.is_none() {
            state.slots.remove(&self.definition.name);
            log.is_enabled.store(!state.slots.is_empty(), Ordering::SeqCst);
        }
    }
}

impl ChangeLogState {
    fn slot(&mut self, name: &str) -> PgResult<&mut Slot> {
        let missing =
            || PgError::new(code::UNDEFINED_OBJECT, format!("replication slot \"{name}\" does not exist"));
        self.slots.get_mut(name).ok_or_else(missing)
    }

    pub(super) fn is_invalidated(&self, slot: &Slot) -> bool {
        slot.cursor.first_page < self.ring().oldest_page_number
    }

    fn check_not_invalidated(&self, name: &str) -> PgResult<()> {
        if self.slots.get(name).is_some_and(|slot| self.is_invalidated(slot)) {
            Err(slot_invalidated_error(name))
        } else {
            Ok(())
        }
    }
}

pub(super) fn slot_invalidated_error(name: &str) -> PgError {
    PgError::new(
        code::OBJECT_NOT_IN_PREREQUISITE_STATE,
        format!("cannot read from logical replication slot \"{name}\""),
    )
    .detail("This slot has been invalidated because it exceeded the maximum reserved size.")
}
