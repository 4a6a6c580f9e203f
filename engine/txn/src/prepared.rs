//! Two-phase commit. A prepared transaction keeps running under a backend that has no session (`README.md`).

mod row_locks;
mod store;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use parking_lot::Mutex;
use redoubt_buffer::{BlockNo, Lsn};
use redoubt_error::{PgError, PgResult, code};

use crate::backend::Backend;
use crate::commit_timestamps::CommitOrigin;
use crate::horizon::HeldSnapshot;
use crate::manager::{TxnManager, TxnManagerState};
use crate::replay::WRITER_BACKEND;
use crate::rowlocks::RowKey;
use crate::serializable::SerializableTxn;
use crate::table::XidState;
use crate::transaction::Txn;
use crate::xid::Xid;
pub use row_locks::RowVersion;
use store::{PrepareRecord, PrepareRecordStore, PreparedStoreContents};

const MAX_GID_BYTES: usize = 199;

/// The public description of a prepared transaction.
#[derive(Clone, Debug, serde::Serialize, serde::Deserialize)]
pub struct PreparedInfo {
    /// The transaction ID.
    pub xid: Xid,
    /// The global identifier that the client chose.
    pub gid: String,
    /// The time at which the transaction was prepared, in microseconds since 2000-01-01.
    pub prepared_us: i64,
    /// The OID of the role that prepared the transaction.
    pub owner: u32,
    /// The OID of the database in which the transaction ran.
    pub database: u32,
    /// Whether the transaction's commit invalidates cached catalog rows.
    pub changes_catalog: bool,
}

#[derive(Default)]
pub(crate) struct PreparedTransactions {
    by_gid: Mutex<BTreeMap<String, PreparedEntry>>,
    store: PrepareRecordStore,
}

/// An entry in the registry of prepared transactions. Both fields are `None` while the global identifier is reserved
/// but the transaction is not yet prepared.
#[derive(Default)]
struct PreparedEntry {
    info: Option<PreparedInfo>,
    /// The prepared transaction's backend and other resources, or `None` once a session has started to commit or roll
    /// it back.
    resources: Option<PreparedResources>,
}

struct PreparedResources {
    backend: Arc<Backend>,
    xids: Vec<Xid>,
    serializable: Option<Arc<SerializableTxn>>,
    record_blocks: Vec<BlockNo>,
}

impl Txn {
    /// Implements PREPARE TRANSACTION, allowing at most `limit` prepared transactions. Waits until the record is
    /// durable, and returns its LSN. No subtransaction may be open. `version_at` reads the header of a row version.
    ///
    /// # Errors
    /// Fails if the name is unavailable or the transaction cannot be prepared, on a serialization failure (`40001`), or
    /// on an error from the volume. The caller must then abort the transaction, if it is still active.
    pub fn prepare(
        &self,
        info: PreparedInfo,
        limit: usize,
        version_at: impl FnMut(RowKey) -> PgResult<Option<RowVersion>>,
    ) -> PgResult<Lsn> {
        let (prepared, gid) = (&self.manager().inner.prepared, info.gid.clone());
        prepared.reserve_gid(&gid, limit)?;
        let (held, lsn) = self
            .detach_as_prepared(info.clone(), version_at)
            .inspect_err(|_| drop(prepared.by_gid.lock().remove(&gid)))?;
        // Even if the wait fails, the record may become durable, so the transaction stays prepared.
        let durable = self.manager().space().pool().wait_durable(lsn);
        prepared.by_gid.lock().insert(gid, PreparedEntry { info: Some(info), resources: Some(held) });
        durable.map(|()| lsn)
    }

    fn detach_as_prepared(
        &self,
        info: PreparedInfo,
        version_at: impl FnMut(RowKey) -> PgResult<Option<RowVersion>>,
    ) -> PgResult<(PreparedResources, Lsn)> {
        let (inner, session) = (&self.manager().inner, self.backend());
        let refuse = |what| PgError::new(code::FEATURE_NOT_SUPPORTED, format!("cannot PREPARE {what}"));
        if inner.exported_snapshots.read().iter().any(|exported| exported.exporter == session.id()) {
            return Err(refuse("a transaction that has exported snapshots"));
        }
        let locks = session.held_locks.lock().locks_transferable_to_prepared().ok_or_else(|| {
            refuse("while holding both session-level and transaction-level locks on the same object")
        })?;
        session
            .pending_changes
            .lock()
            .iter_mut()
            .try_for_each(|pending| inner.change_log.spill(info.xid, pending))?;
        let changes = session.pending_changes.lock().clone();
        // This snapshot stays registered until the prepared transaction holds back the horizon itself.
        let now = self.manager().snapshot_without_waiting(session, self.command());
        let row_lock_tiles = row_locks::list_row_locks(self, now.lsn(), version_at)?;
        let serializable = self.serializable_state();
        serializable.iter().try_for_each(|serial| serial.pre_commit_check(inner))?;
        let tables_read = serializable.as_deref().map(SerializableTxn::detach_from_session);
        let record = PrepareRecord {
            info,
            xids: self.take_all_xids(),
            xmin: now.xmin(),
            locks,
            row_locks: Vec::new(),
            row_lock_tiles,
            tables_read,
            changes,
        };
        let backend = inner.create_prepared_backend(&record);
        *backend.commit_effects.lock() = std::mem::take(&mut *session.commit_effects.lock());
        inner.row_locks.transfer(session, &backend);
        inner.retain_key_share_versions(&backend, &record, now.lsn());
        inner.release_resources(session, &[], Lsn::ZERO);
        let written = inner.prepared.store.write(&inner.space, &record);
        let held = PreparedResources { backend, xids: record.xids, serializable, record_blocks: Vec::new() };
        match written {
            Ok((record_blocks, lsn)) => Ok((PreparedResources { record_blocks, ..held }, lsn)),
            Err(error) => {
                held.end(self.manager(), None);
                Err(error)
            }
        }
    }
}

impl TxnManager {
    /// Returns the prepared transactions, oldest first.
    pub fn prepared_transactions(&self) -> Vec<PreparedInfo> {
        let mut all: Vec<_> =
            self.inner.prepared.by_gid.lock().values().filter_map(|entry| entry.info.clone()).collect();
        all.sort_unstable_by_key(|info| info.prepared_us);
        all
    }

    /// Implements COMMIT PREPARED or ROLLBACK PREPARED, if `check` allows it. Waits until the outcome is durable, and
    /// returns its LSN. `invalidate` is called for a commit that changes catalogs, before any snapshot includes it.
    /// `origin` is the replication origin of the calling session.
    ///
    /// # Errors
    /// `42704` if there is no such transaction, `55000` if another session is finishing it, or an error from `check` or
    /// from the volume.
    pub fn finish_prepared(
        &self,
        gid: &str,
        commit: bool,
        origin: CommitOrigin,
        check: impl FnOnce(&PreparedInfo) -> PgResult<()>,
        invalidate: impl Fn(Lsn),
    ) -> PgResult<Lsn> {
        let (inner, pool) = (&self.inner, self.space().pool());
        let (info, held) = inner.prepared.take_resources(gid, check)?;
        let ended = if commit {
            held.backend.commit_effects.lock().changes_catalog |= info.changes_catalog;
            held.backend.set_replication_origin(origin);
            inner.commit(&held.backend, &held.xids, |lsn| {
                if info.changes_catalog {
                    invalidate(lsn);
                }
            })
        } else {
            // Read replicas must not be notified of a rollback that a crash could undo.
            PrepareRecordStore::invalidate_record(&inner.space, &held.record_blocks)
                .and_then(|lsn| pool.wait_durable(lsn).map(|()| lsn))
        };
        let Ok(lsn) = ended else {
            inner
                .prepared
                .by_gid
                .lock()
                .insert(gid.to_owned(), PreparedEntry { info: Some(info), resources: Some(held) });
            return ended;
        };
        held.end(self, commit.then_some(lsn));
        // A coordinator that no longer finds the name assumes that the transaction has ended.
        pool.wait_durable(lsn)?;
        inner.prepared.by_gid.lock().remove(gid);
        Ok(lsn)
    }

    /// Recovers the prepared transactions and replication slots of earlier writer instances, and marks the other
    /// transactions that were running on them as aborted. `version_at` reads the header of a row version.
    ///
    /// # Errors
    /// `XX001` for a corrupt record, or an error from the volume.
    pub fn recover_prepared(
        &self,
        mut version_at: impl FnMut(RowKey) -> PgResult<Option<RowVersion>>,
    ) -> PgResult<()> {
        let inner = &self.inner;
        inner.change_log.recover()?;
        let is_inherited =
            |xid: &Xid| inner.commit_table.state(*xid) == Some(XidState::Running(WRITER_BACKEND));
        let PreparedStoreContents { records, unused_blocks } =
            PrepareRecordStore::read(&inner.space, |xid| Ok(is_inherited(&xid)))?;
        inner.prepared.store.release_blocks(&unused_blocks);
        if let Some((record, _)) = records.iter().find(|(record, _)| !record.xids.iter().all(is_inherited)) {
            return Err(store::corrupt_record_error(record.info.xid));
        }
        let backends: Vec<_> =
            records.iter().map(|(record, _)| inner.create_prepared_backend(record)).collect();
        let others = (self.advance_settled_xid_watermark().get()..self.next_xid().get()).map(Xid::new);
        others.filter(is_inherited).for_each(|xid| inner.commit_table.mark_aborted(xid));
        for ((record, record_blocks), backend) in records.into_iter().zip(backends) {
            record
                .locks
                .iter()
                .for_each(|&(tag, mode)| inner.locks.terminate_conflicting_sessions(tag, mode));
            inner.retain_key_share_versions(&backend, &record, Lsn::ZERO);
            row_locks::restore_row_locks(self, &backend, &record, &mut version_at)?;
            let PrepareRecord { info, xids, tables_read, .. } = record;
            let serializable =
                tables_read.map(|tables| SerializableTxn::recover(inner, &backend, &xids, &tables));
            let resources = Some(PreparedResources { backend, xids, serializable, record_blocks });
            inner
                .prepared
                .by_gid
                .lock()
                .insert(info.gid.clone(), PreparedEntry { info: Some(info), resources });
        }
        Ok(())
    }

    /// Returns the oldest prepared transaction stored in the volume.
    pub(crate) fn oldest_prepared_xid(&self) -> PgResult<Option<Xid>> {
        let contents =
            PrepareRecordStore::read(self.space(), |xid| Ok(!self.is_committed_in_status_log(xid)?))?;
        Ok(contents.records.first().map(|(record, _)| record.info.xid))
    }
}

impl PreparedTransactions {
    fn reserve_gid(&self, gid: &str, limit: usize) -> PgResult<()> {
        let refuse =
            |code, why| Err(PgError::new(code, format!("transaction identifier \"{gid}\" is {why}")));
        let mut by_gid = self.by_gid.lock();
        if gid.len() > MAX_GID_BYTES {
            return refuse(code::INVALID_PARAMETER_VALUE, "too long");
        }
        if limit == 0 {
            return Err(PgError::new(
                code::OBJECT_NOT_IN_PREREQUISITE_STATE,
                "prepared transactions are disabled",
            )
            .hint("Set max_prepared_transactions to a nonzero value."));
        }
        if by_gid.contains_key(gid) {
            return refuse(code::DUPLICATE_OBJECT, "already in use");
        }
        if by_gid.len() >= limit {
            return Err(PgError::new(code::OUT_OF_MEMORY, "maximum number of prepared transactions reached")
                .hint(format!("Increase max_prepared_transactions (currently {limit}).")));
        }
        by_gid.insert(gid.to_owned(), PreparedEntry::default());
        Ok(())
    }

    fn take_resources(
        &self,
        gid: &str,
        check: impl FnOnce(&PreparedInfo) -> PgResult<()>,
    ) -> PgResult<(PreparedInfo, PreparedResources)> {
        let refuse =
            |code, why| PgError::new(code, format!("prepared transaction with identifier \"{gid}\" {why}"));
        let mut by_gid = self.by_gid.lock();
        let Some(PreparedEntry { info: Some(info), resources }) = by_gid.get_mut(gid) else {
            return Err(refuse(code::UNDEFINED_OBJECT, "does not exist"));
        };
        check(info)?;
        Ok((
            info.clone(),
            resources.take().ok_or_else(|| refuse(code::OBJECT_NOT_IN_PREREQUISITE_STATE, "is busy"))?,
        ))
    }
}

impl PreparedResources {
    fn end(self, txns: &TxnManager, commit: Option<Lsn>) {
        // The memory of a prepared transaction's locks was not charged to the session that finishes it.
        redoubt_interrupts::memory::without_memory_accounting(|| {
            txns.inner.finish_transaction(&self.backend, &self.xids, self.serializable, commit)
        });
        txns.inner.prepared.store.release_blocks(&self.record_blocks);
        self.backend.snapshots.lock().clear();
        txns.disconnect(&self.backend);
    }
}

impl TxnManagerState {
    /// Creates the backend that owns a prepared transaction's IDs and heavyweight locks from now on.
    fn create_prepared_backend(&self, record: &PrepareRecord) -> Arc<Backend> {
        let backend = self.backends.add(0);
        backend.confine_to_database(record.info.database);
        backend.top_xid.store(record.info.xid.get(), Ordering::Release);
        record.locks.iter().for_each(|&(tag, mode)| self.locks.grant(&backend, tag, mode));
        record
            .changes
            .iter()
            .for_each(|pending| self.change_log.attach_prepared_changes(&backend, record.info.xid, pending));
        for &xid in &record.xids {
            self.commit_table.mark_running(xid, backend.id());
            self.locks.transfer_xid_lock(xid, &backend);
        }
        backend
    }

    /// Prevents the removal of row versions while a prepared transaction holds FOR KEY SHARE locks. A row with such a
    /// lock may still be updated. Recovery then follows the update chain from the recorded version to the newest, so
    /// the whole chain must survive.
    fn retain_key_share_versions(&self, backend: &Backend, record: &PrepareRecord, since: Lsn) {
        if row_locks::has_key_share_lock(record) {
            // Block horizon computations meanwhile, since one could check this backend too early and the session too
            // late.
            let _exported = self.exported_snapshots.write();
            backend.lock_snapshots_for_add().push(HeldSnapshot::new(
                since,
                record.xmin,
                record.info.database,
            ));
        }
    }
}
