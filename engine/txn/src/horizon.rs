//! Horizons, which decide what no snapshot needs any more: row versions, index pages and the storage of dropped
//! relations (README.md, "The removal horizon").

use std::sync::Arc;
use std::sync::atomic::Ordering;

use redoubt_buffer::{Lsn, Relation};
use redoubt_error::PgResult;
use serde::{Deserialize, Serialize};

use crate::active::HeldResourceKind;
use crate::backend::BackendId;
use crate::manager::{CacheAlignedStateRef, TxnManager};
use crate::status::StatusPageMissing;
use crate::table::{ChunkDirectory, XidState};
use crate::xid::Xid;

/// The database of a snapshot that may read every database, and of a shared catalog, which every snapshot may read.
pub const ALL_DATABASES: u32 = 0;

/// What horizons need to know of a live snapshot. Older snapshots sort first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct HeldSnapshot {
    /// The LSN up to which commits are visible.
    pub lsn: u64,
    /// The ID below which all transactions had ended.
    pub xmin: Xid,
    /// The database whose relations the snapshot may read, besides the shared catalogs.
    pub database: u32,
    /// Whether the snapshot is never used to look relations up, so that it keeps no dropped storage.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_for_rows_only: bool,
}

impl HeldSnapshot {
    pub(crate) fn new(lsn: Lsn, xmin: Xid, database: u32) -> Self {
        Self { lsn: lsn.get(), xmin, database, is_for_rows_only: false }
    }

    fn may_read(&self, database: u32) -> bool {
        may_read(self.database, database)
    }

    fn lower_to(&mut self, other: &Self) {
        self.lsn = self.lsn.min(other.lsn);
        self.xmin = self.xmin.min(other.xmin);
    }
}

/// All current and future snapshots of one or more instances.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenSnapshots {
    /// Stands for every snapshot from this one on, in every database.
    pub floor: HeldSnapshot,
    /// The snapshots that the floor does not stand for.
    pub older: Vec<HeldSnapshot>,
}

impl OpenSnapshots {
    /// Describes any number of snapshots in any database, none of which is older than `lsn` and `xmin`.
    pub fn since(lsn: Lsn, xmin: Xid) -> Self {
        Self { floor: HeldSnapshot::new(lsn, xmin, ALL_DATABASES), older: Vec::new() }
    }

    /// Returns a lower bound on the snapshots that may read `database`.
    pub fn oldest(&self, database: u32) -> HeldSnapshot {
        let mut oldest = self.floor;
        self.older.iter().filter(|held| held.may_read(database)).for_each(|held| oldest.lower_to(held));
        oldest
    }

    /// Lists at most `limit` snapshots, and lowers the floor to cover the others.
    pub fn list_at_most(&mut self, limit: usize) {
        self.older.sort_unstable();
        self.older.drain(limit.min(self.older.len())..).for_each(|held| self.floor.lower_to(&held));
    }

    /// Whether a snapshot of `database` at `lsn` is among these.
    pub(crate) fn contains(&self, lsn: Lsn, database: u32) -> bool {
        lsn.get() >= self.floor.lsn
            || self.older.iter().any(|held| held.lsn == lsn.get() && held.may_read(database))
    }
}

impl TxnManager {
    /// Computes the horizon of the shared catalogs, which counts the snapshots of all databases.
    pub fn horizon(&self) -> Horizon {
        self.database_horizon(ALL_DATABASES)
    }

    /// Computes the horizon that determines which row versions of a database no snapshot needs. It stays valid forever,
    /// although a later horizon may allow removing more.
    pub fn database_horizon(&self, database: u32) -> Horizon {
        self.horizon_ignoring(database, None)
    }

    /// Like [`TxnManager::database_horizon`], but without the snapshots of one backend. This tells that backend which
    /// row versions it need not copy for others. It must not be used to remove any.
    pub fn horizon_of_others(&self, database: u32, backend: BackendId) -> Horizon {
        self.horizon_ignoring(database, Some(backend))
    }

    fn horizon_ignoring(&self, database: u32, ignored: Option<BackendId>) -> Horizon {
        let inner = &self.inner;
        let mut oldest = self.next_snapshot_bound();
        let settled_watermark = oldest.xmin;
        let mut oldest_replica_snapshot_lsn = Lsn::MAX;
        if let Some(journal) = inner.replica_journal.get() {
            let on_replicas = journal.replica_snapshots.lock().oldest(database);
            oldest_replica_snapshot_lsn = Lsn::new(on_replicas.lsn);
            oldest.lower_to(&on_replicas);
        }
        let directory = inner.commit_table.directory();
        self.for_each_local_snapshot(|owner, held| {
            if held.may_read(database) && Some(owner) != ignored {
                oldest.lower_to(held);
            }
        });
        Horizon {
            txns: inner.clone(),
            database,
            is_temporary: false,
            lsn: Lsn::new(oldest.lsn),
            xmin: oldest.xmin,
            settled_watermark,
            oldest_replica_snapshot_lsn,
            directory,
        }
    }

    /// Computes the horizon of a relation of `database`. For a temporary relation, only its own session counts.
    pub fn relation_horizon(&self, relation: &Relation, database: u32) -> Horizon {
        let Some(owner) = relation.temporary_owner() else { return self.database_horizon(database) };
        let inner = &self.inner;
        let mut oldest = self.next_snapshot_bound();
        let settled_watermark = oldest.xmin;
        let directory = inner.commit_table.directory();
        if let Some(backend) = inner.backends.find(BackendId::new(owner)) {
            // The session may still import one of the exported snapshots.
            let exports = inner.exported_snapshots.read();
            for export in exports.iter().filter(|export| may_read(backend.database(), export.database)) {
                oldest.lower_to(&HeldSnapshot::new(export.snapshot.lsn(), export.snapshot.xmin(), database));
            }
            backend.snapshots.lock().iter().for_each(|held| oldest.lower_to(held));
        }
        Horizon {
            txns: inner.clone(),
            database,
            is_temporary: true,
            lsn: Lsn::new(oldest.lsn),
            xmin: oldest.xmin,
            settled_watermark,
            oldest_replica_snapshot_lsn: Lsn::MAX,
            directory,
        }
    }

    /// Returns the snapshots of this instance, and on the writer those of its readers too.
    pub fn open_snapshots(&self) -> OpenSnapshots {
        let mut open = OpenSnapshots { floor: self.next_snapshot_bound(), older: Vec::new() };
        if let Some(journal) = self.inner.replica_journal.get() {
            let on_replicas = journal.replica_snapshots.lock();
            open.floor.lower_to(&on_replicas.floor);
            open.older.extend(&on_replicas.older);
        }
        self.for_each_local_snapshot(|_, held| {
            if held.lsn < open.floor.lsn {
                open.older.push(*held);
            } else {
                open.floor.lower_to(held);
            }
        });
        open.older.sort_unstable();
        open.older.dedup();
        open
    }

    /// Whether one of the snapshots in `open` may still find a relation of `database` in the catalogs, given the
    /// transactions that created and dropped its storage. That takes a statement's snapshot that sees the creation
    /// but not the drop. `creator` is invalid if every snapshot sees it.
    ///
    /// # Errors
    /// Returns any error from the volume.
    pub fn may_read_dropped_storage(
        &self,
        open: &OpenSnapshots,
        database: u32,
        creator: Xid,
        dropper: Xid,
    ) -> PgResult<bool> {
        let XidState::Committed(dropped_at) = self.xid_state_blocking(dropper)? else { return Ok(true) };
        let sees_drop = |held: &HeldSnapshot| match dropped_at {
            Lsn::ZERO => dropper < held.xmin,
            lsn => lsn.get() <= held.lsn,
        };
        let created_at = match self.inner.commit_table.state(creator) {
            Some(XidState::Committed(lsn)) => lsn,
            _ => Lsn::ZERO,
        };
        let finds_it = |held: &HeldSnapshot| {
            !held.is_for_rows_only
                && held.may_read(database)
                && created_at.get() <= held.lsn
                && !sees_drop(held)
        };
        Ok(!sees_drop(&open.floor) || open.older.iter().any(finds_it))
    }

    /// Returns a lower bound on the snapshots that this instance will take. It must be read before the live snapshots.
    fn next_snapshot_bound(&self) -> HeldSnapshot {
        let settled_watermark = Xid::new(self.inner.settled_watermark.load(Ordering::Acquire));
        HeldSnapshot::new(self.inner.space.pool().vdl(), settled_watermark, ALL_DATABASES)
    }

    fn for_each_local_snapshot(&self, mut visit: impl FnMut(BackendId, &HeldSnapshot)) {
        // Prevent exports from being withdrawn meanwhile, since a snapshot could have been imported by a backend that
        // was already scanned.
        let _exported = self.inner.exported_snapshots.read();
        self.inner.backends.for_each_possible_holder(HeldResourceKind::Snapshots, |backend| {
            let kept = backend.snapshots.lock();
            if kept.is_empty() {
                backend.active_bitmap_handle.clear(HeldResourceKind::Snapshots);
            }
            kept.iter().for_each(|held| visit(backend.id(), held));
        });
    }
}

/// The point up to which all current and future snapshots that may read a database see the same commits. Row versions
/// that were deleted there before it may be removed.
#[derive(Clone)]
pub struct Horizon {
    txns: Arc<CacheAlignedStateRef>,
    database: u32,
    /// Whether this is the horizon of a temporary relation, whose pages do not have LSNs of the log.
    is_temporary: bool,
    lsn: Lsn,
    xmin: Xid,
    /// Every transaction with a lower ID has ended, although some snapshots may not see that yet.
    settled_watermark: Xid,
    /// The LSN of the oldest snapshot on any read replica.
    oldest_replica_snapshot_lsn: Lsn,
    directory: Arc<ChunkDirectory>,
}

impl Horizon {
    /// Returns a lower bound on the LSN of every current and future snapshot.
    pub fn lsn(&self) -> Lsn {
        self.lsn
    }

    /// Returns the transaction ID below which all transactions have ended, as seen by every current and future
    /// snapshot.
    pub fn xmin(&self) -> Xid {
        self.xmin
    }

    /// Whether an unlinked index page may be reused, because no search can still reach it. The page was unlinked at
    /// `lsn`, and `next_xid` was the next transaction ID at that time.
    pub fn may_recycle_index_page(&self, next_xid: Xid, lsn: Lsn) -> bool {
        if next_xid < self.xmin {
            return lsn <= self.oldest_replica_snapshot_lsn;
        }
        // A transaction in any database holds back `xmin`, so look for the ones that can search this index.
        !self.is_temporary && lsn <= self.lsn && next_xid < self.oldest_running_xid()
    }

    fn oldest_running_xid(&self) -> Xid {
        let mut oldest = Xid::new(self.txns.next_xid.load(Ordering::Acquire));
        self.txns.backends.for_each(|backend| {
            if let Some(xid) = backend.top_xid()
                && may_read(backend.database(), self.database)
            {
                oldest = oldest.min(xid);
            }
        });
        oldest
    }

    /// Whether every current and future snapshot sees `xid` as committed.
    ///
    /// # Errors
    /// If a status page must be loaded first; see [`crate::TxnManager::load_status_page`].
    #[inline]
    pub fn is_visible_to_all(&self, xid: Xid) -> Result<bool, StatusPageMissing> {
        if !xid.is_normal() {
            return Ok(xid.is_valid());
        }
        match self.directory.state(xid) {
            Some(XidState::Committed(lsn)) => Ok(lsn <= self.lsn),
            Some(XidState::Running(_) | XidState::Aborted) => Ok(false),
            None if xid < self.xmin => self.txns.status_log.has_committed(&self.txns.space, xid),
            None => Ok(false),
        }
    }

    /// Whether `xid` has committed, at any LSN.
    ///
    /// # Errors
    /// If a status page must be loaded first; see [`crate::TxnManager::load_status_page`].
    #[inline]
    pub fn has_committed(&self, xid: Xid) -> Result<bool, StatusPageMissing> {
        match self.directory.state(xid) {
            Some(state) => Ok(matches!(state, XidState::Committed(_))),
            None if xid.is_normal() && xid < self.settled_watermark => {
                self.txns.status_log.has_committed(&self.txns.space, xid)
            }
            None => self.is_visible_to_all(xid),
        }
    }

    /// Whether `xid` has aborted, so that no snapshot will ever see it.
    ///
    /// # Errors
    /// If a status page must be loaded first; see [`crate::TxnManager::load_status_page`].
    #[inline]
    pub fn has_aborted(&self, xid: Xid) -> Result<bool, StatusPageMissing> {
        if !xid.is_normal() {
            return Ok(!xid.is_valid());
        }
        match self.directory.state(xid) {
            Some(XidState::Aborted) => Ok(true),
            Some(_) => Ok(false),
            None if xid < self.settled_watermark => {
                Ok(!self.txns.status_log.has_committed(&self.txns.space, xid)?)
            }
            None => Ok(false),
        }
    }
}

/// Whether a backend or snapshot of database `own` may read the relations of `database`.
fn may_read(own: u32, database: u32) -> bool {
    own == database || own == ALL_DATABASES || database == ALL_DATABASES
}
