//! Replication slots: named places in the change log.

mod history;

use std::sync::Arc;
use std::sync::atomic::Ordering;

use parking_lot::{MappedMutexGuard, MutexGuard};
use redoubt_buffer::{BlockNo, Lsn};
use redoubt_error::{PgError, PgResult, code};
use redoubt_page::PAGE_BYTES;
use serde::{Deserialize, Serialize};

use super::register::Record;
use super::ring::Ring;
use super::{ChangeLog, ChangeReader, Cursor, LogEnd, State};
use crate::manager::now_us;
use crate::{Backend, CommandId, Snapshot, TxnManager, Xid};

/// What a slot is made with.
#[derive(Clone, Serialize, Deserialize)]
pub struct SlotDefinition {
    /// Unique among all databases.
    pub name: String,
    /// The output plugin.
    pub plugin: String,
    /// OID of the database whose changes it has.
    pub database: u32,
    /// It ends with its session, and is never on the volume.
    pub is_temporary: bool,
    /// Its client has asked that it survive a failover, as every slot on the volume does.
    #[serde(default)]
    pub failover: bool,
}

/// What has been read through a slot since this instance became the writer.
#[derive(Clone, Copy, Default)]
pub struct SlotStatistics {
    /// Commits.
    pub transactions: u64,
    /// Their changes.
    pub bytes: u64,
    /// When the counters were last reset.
    pub reset_us: Option<i64>,
}

/// A slot, for the views.
pub struct SlotStatus {
    /// Name, plugin, database.
    pub definition: SlotDefinition,
    /// The session that uses it.
    pub pid: Option<i32>,
    /// Nothing while it is being made.
    pub confirmed_lsn: Option<u64>,
    /// How much of the change log it needs; nothing if that has been overwritten.
    pub retained_bytes: Option<u64>,
    /// When it was last used, or this instance became the writer. Nothing while it is in use.
    pub inactive_since_us: Option<i64>,
    /// Its counters.
    pub statistics: SlotStatistics,
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Slot {
    pub(super) definition: SlotDefinition,
    block: Option<BlockNo>,
    confirmed_lsn: Option<u64>,
    /// Before the first commit that has not been confirmed.
    pub(super) cursor: Cursor,
    #[serde(default)]
    history: history::History,
    #[serde(skip)]
    pid: Option<i32>,
    #[serde(skip)]
    is_held: bool,
    #[serde(skip, default = "now_us")]
    released_us: i64,
    #[serde(skip)]
    statistics: SlotStatistics,
    /// Called at the next commit.
    #[serde(skip)]
    pub(super) waker: Option<Arc<dyn Fn() + Send + Sync>>,
}

/// A slot that nobody else can use or drop meanwhile.
pub struct HeldSlot {
    txns: TxnManager,
    /// Name, plugin, database.
    pub definition: SlotDefinition,
}

impl TxnManager {
    /// All slots, by name. A reader has none.
    pub fn slots(&self) -> Vec<SlotStatus> {
        let state = self.inner.changes.state.lock();
        let status = |slot: &Slot| SlotStatus {
            definition: slot.definition.clone(),
            pid: slot.pid,
            inactive_since_us: (!slot.is_held).then_some(slot.released_us),
            confirmed_lsn: slot.confirmed_lsn,
            retained_bytes: (!state.has_lost(slot))
                .then(|| state.ring().end().page.saturating_sub(slot.cursor.first_page) * PAGE_BYTES as u64),
            statistics: slot.statistics,
        };
        state.slots.values().map(status).collect()
    }

    /// Whether a database has a slot that can still be read.
    pub fn has_slot_in(&self, database: u32) -> bool {
        let state = self.inner.changes.state.lock();
        state.slots.values().any(|slot| slot.definition.database == database && !state.has_lost(slot))
    }

    /// Whether a database has a slot with this output plugin.
    pub fn has_plugin_in(&self, database: u32, plugin: &str) -> bool {
        let state = self.inner.changes.state.lock();
        state
            .slots
            .values()
            .any(|slot| slot.definition.database == database && &*slot.definition.plugin == plugin)
    }

    /// Takes a name for a new slot, of which there may be `limit`. The slot goes again unless it is given a start.
    ///
    /// # Errors
    /// `42710`, `53400`; what the volume says.
    pub fn reserve_slot(&self, definition: SlotDefinition, pid: i32, limit: usize) -> PgResult<HeldSlot> {
        let (log, name) = (&self.inner.changes, definition.name.clone());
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
            state.ring = Some(Ring::create(&log.space)?);
        }
        let place = state.ring().end();
        let slot = Slot {
            definition: definition.clone(),
            block: None,
            confirmed_lsn: None,
            cursor: Cursor { place, first_page: place.page },
            history: history::History::default(),
            pid: Some(pid),
            is_held: true,
            released_us: 0,
            statistics: SlotStatistics::default(),
            waker: None,
        };
        state.slots.insert(name, slot);
        log.is_on.store(true, Ordering::SeqCst);
        Ok(HeldSlot { txns: self.clone(), definition })
    }

    /// Takes a slot for a session's use.
    ///
    /// # Errors
    /// `42704`; `55006` while another has it.
    pub fn hold_slot(&self, name: &str, pid: i32) -> PgResult<HeldSlot> {
        let mut state = self.inner.changes.state.lock();
        let slot = state.slot(name)?;
        if let Some(other) = slot.pid.filter(|other| *other != pid || slot.is_held) {
            return Err(PgError::new(
                code::OBJECT_IN_USE,
                format!("replication slot \"{name}\" is active for PID {other}"),
            ));
        }
        (slot.pid, slot.is_held) = (Some(pid), true);
        Ok(HeldSlot { txns: self.clone(), definition: slot.definition.clone() })
    }

    /// Changes a slot's counters.
    ///
    /// # Errors
    /// `42704`.
    pub fn count_for_slot(&self, name: &str, count: impl FnOnce(&mut SlotStatistics)) -> PgResult<()> {
        self.inner.changes.state.lock().slot(name).map(|slot| count(&mut slot.statistics))
    }
}

impl ChangeLog {
    /// Drops a session's temporary slots.
    pub(crate) fn disconnect(&self, backend: &Backend) {
        if backend.has_session() && self.is_on.load(Ordering::SeqCst) {
            let mut state = self.state.lock();
            state.slots.retain(|_, slot| !slot.definition.is_temporary || slot.pid != Some(backend.pid()));
            self.is_on.store(!state.slots.is_empty(), Ordering::SeqCst);
        }
    }
}

impl HeldSlot {
    /// Starts a new slot at the end of the log, after the transactions that may not have logged their changes have ended.
    /// The snapshot sees exactly the commits that the slot will not have. `backend` has not written.
    ///
    /// # Errors
    /// Those of waiting for a lock; what the volume says.
    pub fn start(&self, backend: &Arc<Backend>, command: CommandId) -> PgResult<Snapshot> {
        let (txns, pool) = (&self.txns, self.txns.space().pool());
        // Whoever gets a number after this knows of the slot: both write the counter.
        txns.inner.next_xid.fetch_add(0, std::sync::atomic::Ordering::AcqRel);
        for xid in (txns.settled().get()..txns.next_xid().get()).map(Xid::new) {
            txns.wait_for(backend, xid)?;
            txns.depend_on(backend, xid);
        }
        let mut state = txns.inner.changes.state.lock();
        pool.wait_durable(state.last_commit)?;
        let snapshot = txns.take_snapshot(backend, command)?;
        let cursor = state.end_without(Xid::INVALID);
        let written = self.store(&mut state, cursor, snapshot.lsn())?;
        drop(state);
        pool.wait_durable(written).map(|()| snapshot)
    }

    /// Starts a new slot where another one is.
    ///
    /// # Errors
    /// `42704`, `55000` if that cannot be read; what the volume says.
    pub fn start_like(&self, other: &str) -> PgResult<()> {
        let mut state = self.txns.inner.changes.state.lock();
        state.check_not_lost(other)?;
        let Slot { cursor, history, confirmed_lsn: Some(lsn), .. } = *state.slot(other)? else {
            let message = format!("cannot copy unfinished logical replication slot \"{other}\"");
            return Err(PgError::new(code::OBJECT_NOT_IN_PREREQUISITE_STATE, message));
        };
        state.slot(&self.definition.name)?.history = history;
        let written = self.store(&mut state, cursor, Lsn::new(lsn))?;
        drop(state);
        self.txns.space().pool().wait_durable(written)
    }

    /// Its client has all commits that end at or before this.
    pub fn confirmed_lsn(&self) -> Lsn {
        Lsn::new(self.slot().confirmed_lsn.unwrap_or(0))
    }

    /// Reads on from what has been confirmed.
    ///
    /// # Errors
    /// `55000` if that has been overwritten.
    pub fn reader(&self) -> PgResult<ChangeReader> {
        self.txns.inner.changes.state.lock().check_not_lost(&self.definition.name)?;
        let cursor = self.slot().cursor;
        ChangeReader::new(self.txns.clone(), self.definition.clone(), cursor)
    }

    /// Has `wake` called once, at the next logged commit and under the log's lock.
    pub fn wake_at_next_commit(&self, wake: Arc<dyn Fn() + Send + Sync>) {
        self.slot().waker = Some(wake);
    }

    /// The present end of the log, once it is durable.
    ///
    /// # Errors
    /// As [`HeldSlot::reader`]; when this instance is fenced.
    pub fn log_end(&self) -> PgResult<LogEnd> {
        let log = &self.txns.inner.changes;
        let state = log.state.lock();
        // Changes are not logged for a lost slot, even if its reader is ahead of what was overwritten.
        state.check_not_lost(&self.definition.name)?;
        let end = LogEnd { cursor: state.end_without(Xid::INVALID), lsn: log.complete_to(&state) };
        drop(state);
        log.space.pool().wait_durable(end.lsn).map(|()| end)
    }

    /// Gives up the commits that end at or before `lsn`. Returns what must be durable for that to last.
    ///
    /// # Errors
    /// As [`HeldSlot::reader`]; what the volume says.
    pub fn confirm(&self, lsn: Lsn) -> PgResult<Lsn> {
        let (mut reader, end) = (self.reader()?, self.log_end()?);
        let (lsn, before) = (lsn.min(end.lsn).max(self.confirmed_lsn()), reader.cursor);
        while reader.next_commit(&end, lsn)?.is_some() {}
        if reader.cursor == before {
            // A record would move the end of the log, which the client would confirm in turn.
            self.slot().confirmed_lsn = Some(lsn.get());
            return Ok(Lsn::ZERO);
        }
        self.store(&mut self.txns.inner.changes.state.lock(), reader.cursor, lsn)
    }

    /// Changes [`SlotDefinition::failover`], durably.
    ///
    /// # Errors
    /// As [`HeldSlot::confirm`].
    pub fn set_failover(&mut self, failover: bool) -> PgResult<()> {
        self.definition.failover = failover;
        self.save()
    }

    /// Makes the slot durable as it is.
    fn save(&self) -> PgResult<()> {
        let confirmed = self.confirmed_lsn();
        let cursor = self.slot().cursor;
        let written = self.store(&mut self.txns.inner.changes.state.lock(), cursor, confirmed)?;
        self.txns.space().pool().wait_durable(written)
    }

    /// Drops the slot, durably.
    ///
    /// # Errors
    /// What the volume says.
    pub fn remove(self) -> PgResult<()> {
        let (space, block) = (self.txns.space(), self.slot().block);
        let erased = block
            .map(|block| self.txns.inner.changes.state.lock().register.erase(space, block))
            .transpose()?;
        self.slot().confirmed_lsn = None;
        space.pool().wait_durable(erased.unwrap_or_default())
    }

    fn slot(&self) -> MappedMutexGuard<'_, Slot> {
        MutexGuard::map(self.txns.inner.changes.state.lock(), |state| {
            state.slot(&self.definition.name).expect("it is held")
        })
    }

    /// The record is in the log before any page that the slot has given up is used again.
    fn store(&self, state: &mut State, cursor: Cursor, confirmed: Lsn) -> PgResult<Lsn> {
        let (space, name) = (self.txns.space(), &self.definition.name);
        state.check_not_lost(name)?;
        let mut slot = Slot {
            definition: self.definition.clone(),
            cursor,
            confirmed_lsn: Some(confirmed.get()),
            ..state.slot(name)?.clone()
        };
        if slot.block.is_none() && !self.definition.is_temporary {
            slot.block = Some(state.register.allocate(space)?);
        }
        let written = slot.block.map(|block| Record::Slot(slot.clone()).write(space, block)).transpose()?;
        *state.slot(name)? = slot;
        Ok(written.unwrap_or_default())
    }
}

impl Drop for HeldSlot {
    fn drop(&mut self) {
        let log = &self.txns.inner.changes;
        let mut state = log.state.lock();
        let Ok(slot) = state.slot(&self.definition.name) else { return };
        (slot.pid, slot.is_held, slot.waker) =
            (slot.pid.filter(|_| self.definition.is_temporary), false, None);
        slot.released_us = now_us();
        if slot.confirmed_lsn.is_none() {
            state.slots.remove(&self.definition.name);
            log.is_on.store(!state.slots.is_empty(), Ordering::SeqCst);
        }
    }
}

impl State {
    fn slot(&mut self, name: &str) -> PgResult<&mut Slot> {
        let missing =
            || PgError::new(code::UNDEFINED_OBJECT, format!("replication slot \"{name}\" does not exist"));
        self.slots.get_mut(name).ok_or_else(missing)
    }

    fn has_lost(&self, slot: &Slot) -> bool {
        slot.cursor.first_page < self.ring().oldest_page
    }

    fn check_not_lost(&self, name: &str) -> PgResult<()> {
        if self.slots.get(name).is_some_and(|slot| self.has_lost(slot)) { Err(lost(name)) } else { Ok(()) }
    }
}

pub(super) fn lost(name: &str) -> PgError {
    PgError::new(
        code::OBJECT_NOT_IN_PREREQUISITE_STATE,
        format!("cannot read from logical replication slot \"{name}\""),
    )
    .detail("This slot has been invalidated because it exceeded the maximum reserved size.")
}
