//! Snapshots, which determine the transactions that a statement sees.
//!
//! A snapshot is a single LSN: it sees the transactions whose commit record is at or below it (README.md, "Visibility
//! order is commit-LSN order"). Two transaction IDs make the check cheap. When the snapshot was taken, all transactions
//! below `xmin` had aborted or committed durably, and no ID from `xmax` on had been assigned.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use redoubt_buffer::Lsn;

use crate::backend::Backend;
use crate::combo::RowCommandId;
use crate::horizon::HeldSnapshot;
use crate::manager::CacheAlignedStateRef;
use crate::serializable::SerializableTxn;
use crate::status::StatusPageMissing;
use crate::table::{ChunkDirectory, XidState};
use crate::temporary_commits::CommitLsns;
use crate::xid::{CommandId, Xid};

/// An MVCC snapshot. It is cheap to clone, and the row versions that it needs are retained until the last clone is
/// dropped.
#[derive(Clone)]
pub struct Snapshot {
    pub(crate) shared: Arc<SnapshotData>,
    command: CommandId,
    /// The serializable transaction whose reads through this snapshot are tracked.
    pub(crate) serializable_txn: Option<Arc<SerializableTxn>>,
    /// If `shared` is for rows only, a snapshot from the start of the statement. It keeps the storage that the statement
    /// has found in the catalogs.
    _storage_keeper: Option<Arc<SnapshotData>>,
}

pub(crate) struct SnapshotData {
    pub(crate) txns: Arc<CacheAlignedStateRef>,
    pub(crate) backend: Arc<Backend>,
    /// The database in which the snapshot keeps row versions.
    pub(crate) database: u32,
    /// See [`HeldSnapshot::is_for_rows_only`].
    pub(crate) is_for_rows_only: bool,
    pub(crate) lsn: Lsn,
    /// The volume durable LSN (VDL) when the snapshot was taken. The snapshot's `lsn` is higher only if it includes
    /// commits that the connection depends on and that were not durable yet.
    pub(crate) durable_lsn: Lsn,
    pub(crate) xmin: Xid,
    pub(crate) xmax: Xid,
    pub(crate) xid_chunk_directory: Arc<ChunkDirectory>,
    /// The session's commits that changed only temporary tables. They are visible regardless of their LSNs.
    pub(crate) temporary_commits: CommitLsns,
}

/// The visibility of a transaction to a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum XidVisibility {
    /// Committed at or before the snapshot.
    Committed,
    /// Running, aborted, or committed after the snapshot.
    Invisible,
    /// The transaction that took the snapshot, or one of its subtransactions that has not aborted.
    CurrentTransaction,
}

/// The header fields of a row version that determine its visibility: two transaction IDs and a command ID.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MvccHeader {
    /// The inserting transaction, or [`Xid::INVALID`] after an aborted speculative insertion.
    pub xmin: Xid,
    /// The deleting or updating transaction, if any.
    pub xmax: Xid,
    /// The ID of the command that inserted the version or that deleted or updated it, or a combo command ID for both.
    pub command: RowCommandId,
}

/// Caches a scan's last visibility result, since adjacent rows usually come from the same transaction.
#[derive(Clone, Copy, Debug)]
pub struct VisibilityCache {
    xid: Xid,
    visibility: XidVisibility,
}

impl Default for VisibilityCache {
    #[inline]
    fn default() -> Self {
        Self { xid: Xid::INVALID, visibility: XidVisibility::Invisible }
    }
}

impl Snapshot {
    pub(crate) fn new(shared: SnapshotData, command: CommandId) -> Self {
        Self { shared: Arc::new(shared), command, serializable_txn: None, _storage_keeper: None }
    }

    /// Returns a transaction's snapshot for one of its statements. `current` must have been taken for that statement.
    pub(crate) fn for_statement(self, current: Snapshot) -> Self {
        Self { command: current.command, _storage_keeper: Some(current.shared), ..self }
    }

    /// Copies the snapshot to be a transaction's. Each statement reads the latest catalogs, so the copy keeps no dropped
    /// storage.
    pub(crate) fn copy_for_transaction(&self) -> Self {
        self.copy_for_backend(&self.shared.backend, self.command, self.shared.temporary_commits.clone())
            .with_conflict_tracking(self.serializable_txn.clone())
    }

    pub(crate) fn with_conflict_tracking(self, serializable_txn: Option<Arc<SerializableTxn>>) -> Self {
        Self { serializable_txn, ..self }
    }

    /// Returns the LSN up to which commits are visible.
    pub fn lsn(&self) -> Lsn {
        self.shared.lsn
    }

    /// Returns the database whose relations the snapshot may read.
    pub fn database(&self) -> u32 {
        self.shared.database
    }

    /// Returns the ID below which all transactions had aborted or committed durably when the snapshot was taken.
    pub fn xmin(&self) -> Xid {
        self.shared.txns.first_in_doubt_xid().unwrap_or(self.shared.xmin)
    }

    /// Returns the first transaction ID that had not been assigned when the snapshot was taken.
    pub fn xmax(&self) -> Xid {
        self.shared.xmax
    }

    /// Returns the snapshot's command ID. The snapshot sees the changes made by earlier commands of its own
    /// transaction.
    #[inline]
    pub fn command(&self) -> CommandId {
        self.command
    }

    /// Returns a copy of the snapshot for another command of its transaction.
    pub fn with_command(&self, command: CommandId) -> Self {
        Self { command, ..self.clone() }
    }

    /// Copies the snapshot, for rows only, to a backend. `temporary_commits` lists that backend's commits that changed
    /// only temporary tables, which the copy sees too.
    pub(crate) fn copy_for_backend(
        &self,
        backend: &Arc<Backend>,
        command: CommandId,
        temporary_commits: CommitLsns,
    ) -> Self {
        let SnapshotData { database, lsn, durable_lsn, xmin, xmax, .. } = *self.shared;
        let copy = SnapshotData {
            txns: self.shared.txns.clone(),
            backend: backend.clone(),
            database,
            is_for_rows_only: true,
            lsn,
            durable_lsn,
            xmin,
            xmax,
            xid_chunk_directory: self.shared.xid_chunk_directory.clone(),
            temporary_commits,
        };
        backend.lock_snapshots_for_add().push(copy.held());
        Self::new(copy, command)
    }

    /// Whether the snapshot may see commits above [`Snapshot::lsn`] that changed only temporary tables.
    pub fn may_see_temp_table_commits(&self) -> bool {
        !self.shared.temporary_commits.is_empty()
    }

    /// Returns the top-level transactions in `[xmin, xmax)` that are invisible and have not aborted, for
    /// `pg_current_snapshot()`.
    ///
    /// A subtransaction is recognized, and omitted, because it has the same backend or the same commit LSN as a lower
    /// ID. A read replica cannot recognize subtransactions that are still running.
    pub fn in_progress_xids(&self) -> Vec<Xid> {
        let range = self.shared.xmin.get()..self.shared.xmax.get();
        let (mut backends, mut commits) = (BTreeSet::new(), BTreeSet::new());
        let unseen = range.map(Xid::new).filter(|&xid| match self.shared.xid_chunk_directory.state(xid) {
            Some(XidState::Running(backend)) => {
                backend == crate::replay::WRITER_BACKEND || backends.insert(backend.get())
            }
            Some(XidState::Committed(lsn)) => {
                lsn > self.shared.lsn && !self.shared.temporary_commits.contains(lsn) && commits.insert(lsn)
            }
            Some(XidState::Aborted) | None => false,
        });
        unseen.collect()
    }

    /// Returns the visibility of `xid`. Takes no lock, except for old transactions that are no longer in memory.
    ///
    /// # Errors
    /// If a status page must be loaded first; see [`crate::TxnManager::load_status_page`].
    #[inline]
    pub fn xid_visibility(&self, xid: Xid) -> Result<XidVisibility, StatusPageMissing> {
        if self.is_recent_durable_commit(xid) {
            Ok(XidVisibility::Committed)
        } else {
            self.visibility_from_state(xid)
        }
    }

    #[inline]
    fn is_recent_durable_commit(&self, xid: Xid) -> bool {
        xid < self.shared.xmax
            && self.shared.xid_chunk_directory.has_committed_by_lsn(xid, self.shared.durable_lsn)
    }

    #[inline(never)]
    fn visibility_from_state(&self, xid: Xid) -> Result<XidVisibility, StatusPageMissing> {
        if xid.is_normal() && xid < self.shared.xmax {
            return match self.shared.xid_chunk_directory.state(xid) {
                Some(XidState::Committed(lsn)) if lsn <= self.shared.durable_lsn => {
                    Ok(XidVisibility::Committed)
                }
                Some(XidState::Committed(lsn)) if self.shared.temporary_commits.contains(lsn) => {
                    Ok(XidVisibility::Committed)
                }
                Some(XidState::Committed(lsn)) if lsn <= self.shared.lsn => {
                    self.shared.backend.add_command_tag_dependency(lsn);
                    Ok(XidVisibility::Committed)
                }
                Some(XidState::Committed(_) | XidState::Aborted) => Ok(XidVisibility::Invisible),
                Some(XidState::Running(backend)) if backend == self.shared.backend.id() => {
                    Ok(self.current_txn_visibility())
                }
                Some(XidState::Running(_)) => Ok(XidVisibility::Invisible),
                None => self.visibility_from_status_page(xid),
            };
        }
        if xid.is_normal() {
            Ok(self.post_snapshot_xid_visibility(xid))
        } else {
            Ok(special_xid_visibility(xid))
        }
    }

    /// Makes all further responses, even command tags, wait until every commit that the snapshot includes is durable.
    /// This is for callers that read rows as of this snapshot without checking the visibility of each, since any
    /// response may then reflect any of those commits.
    #[inline]
    pub fn delay_responses_until_durable(&self) {
        if self.shared.lsn > self.shared.durable_lsn {
            self.shared.backend.add_command_tag_dependency(self.shared.lsn);
        }
    }

    /// Returns [`XidVisibility::CurrentTransaction`], and makes further responses wait until all commits that the
    /// snapshot includes are durable. The transaction's own rows may have been computed from rows that those commits
    /// wrote.
    #[inline]
    fn current_txn_visibility(&self) -> XidVisibility {
        self.delay_responses_until_durable();
        XidVisibility::CurrentTransaction
    }

    fn visibility_from_status_page(&self, xid: Xid) -> Result<XidVisibility, StatusPageMissing> {
        // The transaction left the table before the snapshot was taken, so its outcome was final by then.
        let committed = self.shared.txns.status_log.has_committed(&self.shared.txns.space, xid)?;
        Ok(if committed { XidVisibility::Committed } else { XidVisibility::Invisible })
    }

    /// Returns the visibility of an ID assigned after the snapshot was taken, which is visible only if it belongs to
    /// the snapshot's own transaction.
    fn post_snapshot_xid_visibility(&self, xid: Xid) -> XidVisibility {
        let own_first = self.shared.backend.top_xid.load(Ordering::Acquire);
        if own_first == 0 || xid.get() < own_first {
            return XidVisibility::Invisible;
        }
        match self.shared.xid_chunk_directory.state(xid).or_else(|| self.shared.txns.commit_table.state(xid))
        {
            Some(XidState::Running(backend)) if backend == self.shared.backend.id() => {
                self.current_txn_visibility()
            }
            _ => XidVisibility::Invisible,
        }
    }

    /// Whether a row version is visible to this snapshot.
    ///
    /// # Errors
    /// If a status page must be loaded first; see [`crate::TxnManager::load_status_page`].
    #[inline]
    pub fn is_visible(
        &self,
        header: &MvccHeader,
        cache: &mut VisibilityCache,
    ) -> Result<bool, StatusPageMissing> {
        if header.xmax.is_valid() {
            // The inserting transaction then committed no later, so it reveals nothing new.
            if self.is_recent_durable_commit(header.xmax) {
                return Ok(false);
            }
        } else if header.xmin == cache.xid && cache.visibility == XidVisibility::Committed
            || self.is_recent_durable_commit(header.xmin)
        {
            *cache = VisibilityCache { xid: header.xmin, visibility: XidVisibility::Committed };
            return Ok(true);
        }
        self.is_visible_slow(*header, cache)
    }

    #[inline(never)]
    fn is_visible_slow(
        &self,
        header: MvccHeader,
        cache: &mut VisibilityCache,
    ) -> Result<bool, StatusPageMissing> {
        let made = if header.xmin == cache.xid {
            cache.visibility
        } else {
            let visibility = self.xid_visibility(header.xmin)?;
            *cache = VisibilityCache { xid: header.xmin, visibility };
            visibility
        };
        let (combos, command) = (&self.shared.backend.combo_commands, header.command);
        let is_made = match made {
            XidVisibility::Committed => true,
            XidVisibility::CurrentTransaction => {
                combos.is_combo_before_command(command, self.command) || combos.cmin(command) < self.command
            }
            XidVisibility::Invisible => false,
        };
        if !is_made || !header.xmax.is_valid() {
            return Ok(is_made);
        }
        Ok(match self.xid_visibility(header.xmax)? {
            XidVisibility::Committed => false,
            XidVisibility::CurrentTransaction => {
                !combos.is_combo_before_command(command, self.command) && combos.cmax(command) >= self.command
            }
            XidVisibility::Invisible => true,
        })
    }
}

/// Returns the visibility of the special IDs: the invalid ID, and the two that always count as committed.
fn special_xid_visibility(xid: Xid) -> XidVisibility {
    if xid.is_valid() { XidVisibility::Committed } else { XidVisibility::Invisible }
}

impl SnapshotData {
    /// Returns the snapshot's entry in its backend's list.
    fn held(&self) -> HeldSnapshot {
        let is_for_rows_only = self.is_for_rows_only;
        HeldSnapshot { is_for_rows_only, ..HeldSnapshot::new(self.lsn, self.xmin, self.database) }
    }
}

impl Drop for SnapshotData {
    fn drop(&mut self) {
        let mut kept = self.backend.snapshots.lock();
        let own = self.held();
        let place =
            kept.iter().position(|&kept| kept == own).expect("a snapshot is registered until it goes");
        kept.swap_remove(place);
    }
}

impl std::fmt::Debug for Snapshot {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let SnapshotData { lsn, xmin, xmax, .. } = &*self.shared;
        write!(f, "Snapshot(lsn {lsn}, {xmin}:{xmax}, command {})", self.command)
    }
}
