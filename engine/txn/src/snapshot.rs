//! Snapshots, which determine the transactions that a statement sees.
//!
//! A snapshot is a single LSN: it sees the transactions whose commit record is at or below it (engine.md, "Visibility
//! order is commit-LSN order"). Two transaction IDs make the check cheap. When the snapshot was taken, all transactions
//! below `xmin` had aborted or committed durably, and no ID from `xmax` on had been assigned.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use redoubt_buffer::Lsn;

use crate::backend::Backend;
use crate::combo::RowCommand;
use crate::manager::Handle;
use crate::serializable::Serial;
use crate::status::StatusMissing;
use crate::table::{Directory, XidState};
use crate::temporary_commits::Positions;
use crate::xid::{CommandId, Xid};

/// An MVCC snapshot. It is cheap to clone, and the row versions that it needs are retained until the last clone is
/// dropped.
#[derive(Clone)]
pub struct Snapshot {
    pub(crate) shared: Arc<Shared>,
    command: CommandId,
    /// The serializable transaction whose reads through this snapshot are tracked.
    pub(crate) serial: Option<Arc<Serial>>,
}

pub(crate) struct Shared {
    pub(crate) txns: Arc<Handle>,
    pub(crate) backend: Arc<Backend>,
    pub(crate) lsn: Lsn,
    /// The VDL when the snapshot was taken. `lsn` is higher only in a snapshot that includes non-durable dependencies.
    pub(crate) durable: Lsn,
    pub(crate) xmin: Xid,
    pub(crate) xmax: Xid,
    pub(crate) directory: Arc<Directory>,
    /// The session's commits of temporary tables, which are visible regardless of their LSNs.
    pub(crate) temporary: Positions,
}

/// The visibility of a transaction to a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum View {
    /// Committed at or before the snapshot.
    Committed,
    /// Running, aborted, or committed after the snapshot.
    Invisible,
    /// The transaction that took the snapshot, or one of its subtransactions that has not aborted.
    Own,
}

/// The header fields of a row version that determine its visibility: two transaction IDs and a command ID.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stamps {
    /// The inserting transaction, or [`Xid::INVALID`] after an aborted speculative insertion.
    pub xmin: Xid,
    /// The deleting or updating transaction, if any.
    pub xmax: Xid,
    /// The command of the insertion, of the deletion or update, or of both.
    pub command: RowCommand,
}

/// Caches a scan's last visibility result, since adjacent rows usually come from the same transaction.
#[derive(Clone, Copy, Debug)]
pub struct ViewCache {
    xid: Xid,
    view: View,
}

impl Default for ViewCache {
    #[inline]
    fn default() -> Self {
        Self { xid: Xid::INVALID, view: View::Invisible }
    }
}

impl Snapshot {
    pub(crate) fn new(shared: Shared, command: CommandId) -> Self {
        Self { shared: Arc::new(shared), command, serial: None }
    }

    pub(crate) fn tracked_by(self, serial: Option<Arc<Serial>>) -> Self {
        Self { serial, ..self }
    }

    /// Returns the LSN up to which commits are visible.
    pub fn lsn(&self) -> Lsn {
        self.shared.lsn
    }

    /// Returns the ID below which all transactions had aborted or committed durably when the snapshot was taken.
    pub fn xmin(&self) -> Xid {
        self.shared.txns.first_in_doubt().unwrap_or(self.shared.xmin)
    }

    /// Returns the first transaction ID that had not been assigned when the snapshot was taken.
    pub fn xmax(&self) -> Xid {
        self.shared.xmax
    }

    /// Returns the snapshot's command. Changes by earlier commands of its own transaction are visible.
    #[inline]
    pub fn command(&self) -> CommandId {
        self.command
    }

    /// Returns a copy of the snapshot for another command of its transaction.
    pub fn at_command(&self, command: CommandId) -> Self {
        Self { command, ..self.clone() }
    }

    /// Copies the snapshot for another connection, whose commits of temporary tables are `temporary`.
    pub(crate) fn copy_for(&self, backend: &Arc<Backend>, command: CommandId, temporary: Positions) -> Self {
        let Shared { lsn, durable, xmin, xmax, .. } = *self.shared;
        backend.snapshots_to_extend().push((lsn, xmin));
        let (txns, directory) = (self.shared.txns.clone(), self.shared.directory.clone());
        let backend = backend.clone();
        Self::new(Shared { txns, backend, lsn, durable, xmin, xmax, directory, temporary }, command)
    }

    /// Whether the snapshot may see commits of temporary tables above [`Snapshot::lsn`].
    pub fn has_temporary_commits(&self) -> bool {
        !self.shared.temporary.is_empty()
    }

    /// Returns the transactions in `[xmin, xmax)` that are invisible and have not aborted, for `pg_current_snapshot()`.
    /// A subtransaction shares its backend or its commit with a lower ID, and is omitted. A read replica cannot
    /// recognize subtransactions that are still running.
    pub fn in_progress(&self) -> Vec<Xid> {
        let range = self.shared.xmin.get()..self.shared.xmax.get();
        let (mut backends, mut commits) = (BTreeSet::new(), BTreeSet::new());
        let unseen = range.map(Xid::new).filter(|&xid| match self.shared.directory.state(xid) {
            Some(XidState::Running(backend)) => {
                backend == crate::replay::WRITER || backends.insert(backend.get())
            }
            Some(XidState::Committed(lsn)) => {
                lsn > self.shared.lsn && !self.shared.temporary.contains(lsn) && commits.insert(lsn)
            }
            Some(XidState::Aborted) | None => false,
        });
        unseen.collect()
    }

    /// Returns the visibility of `xid`. Takes no lock, except for old transactions that are no longer in memory.
    ///
    /// # Errors
    /// If a status page must be loaded first; see [`crate::TxnManager::load_status`].
    #[inline]
    pub fn view(&self, xid: Xid) -> Result<View, StatusMissing> {
        if self.is_recent_durable_commit(xid) { Ok(View::Committed) } else { self.view_by_state(xid) }
    }

    #[inline]
    fn is_recent_durable_commit(&self, xid: Xid) -> bool {
        xid < self.shared.xmax && self.shared.directory.has_committed_by(xid, self.shared.durable)
    }

    #[inline(never)]
    fn view_by_state(&self, xid: Xid) -> Result<View, StatusMissing> {
        if xid.is_normal() && xid < self.shared.xmax {
            return match self.shared.directory.state(xid) {
                Some(XidState::Committed(lsn)) if lsn <= self.shared.durable => Ok(View::Committed),
                Some(XidState::Committed(lsn)) if self.shared.temporary.contains(lsn) => Ok(View::Committed),
                Some(XidState::Committed(lsn)) if lsn <= self.shared.lsn => {
                    self.shared.backend.reveal(lsn);
                    Ok(View::Committed)
                }
                Some(XidState::Committed(_) | XidState::Aborted) => Ok(View::Invisible),
                Some(XidState::Running(backend)) if backend == self.shared.backend.id() => {
                    Ok(self.view_of_own())
                }
                Some(XidState::Running(_)) => Ok(View::Invisible),
                None => self.view_from_status(xid),
            };
        }
        if xid.is_normal() { Ok(self.view_of_later(xid)) } else { Ok(view_of_special(xid)) }
    }

    /// Marks every commit that the snapshot includes as revealed. For callers that read rows as of this snapshot
    /// without checking each one, since any response may then reveal any of those commits.
    #[inline]
    pub fn reveal_all(&self) {
        if self.shared.lsn > self.shared.durable {
            self.shared.backend.reveal(self.shared.lsn);
        }
    }

    /// Returns [`XidVisibility::Own`] and reveals all dependencies, since the transaction's own rows may have been
    /// computed from theirs.
    #[inline]
    fn view_of_own(&self) -> View {
        self.reveal_all();
        View::Own
    }

    fn view_from_status(&self, xid: Xid) -> Result<View, StatusMissing> {
        // The transaction left the table before the snapshot was taken, so its outcome was final by then.
        let committed = self.shared.txns.status.has_committed(&self.shared.txns.space, xid)?;
        Ok(if committed { View::Committed } else { View::Invisible })
    }

    /// Returns the visibility of an ID assigned after the snapshot was taken, which is visible only if it belongs to
    /// the snapshot's own transaction.
    fn view_of_later(&self, xid: Xid) -> View {
        let own_first = self.shared.backend.top_xid.load(Ordering::Acquire);
        if own_first == 0 || xid.get() < own_first {
            return View::Invisible;
        }
        match self.shared.directory.state(xid).or_else(|| self.shared.txns.table.state(xid)) {
            Some(XidState::Running(backend)) if backend == self.shared.backend.id() => self.view_of_own(),
            _ => View::Invisible,
        }
    }

    /// Whether a row version is visible to this snapshot.
    ///
    /// # Errors
    /// If a status page must be loaded first; see [`crate::TxnManager::load_status`].
    #[inline]
    pub fn sees(&self, stamps: &Stamps, cache: &mut ViewCache) -> Result<bool, StatusMissing> {
        if stamps.xmax.is_valid() {
            // The inserting transaction then committed no later, so it reveals nothing new.
            if self.is_recent_durable_commit(stamps.xmax) {
                return Ok(false);
            }
        } else if stamps.xmin == cache.xid && cache.view == View::Committed
            || self.is_recent_durable_commit(stamps.xmin)
        {
            *cache = ViewCache { xid: stamps.xmin, view: View::Committed };
            return Ok(true);
        }
        self.sees_by_views(*stamps, cache)
    }

    #[inline(never)]
    fn sees_by_views(&self, stamps: Stamps, cache: &mut ViewCache) -> Result<bool, StatusMissing> {
        let made = if stamps.xmin == cache.xid {
            cache.view
        } else {
            let view = self.view(stamps.xmin)?;
            *cache = ViewCache { xid: stamps.xmin, view };
            view
        };
        let (combos, command) = (&self.shared.backend.combos, stamps.command);
        let is_made = match made {
            View::Committed => true,
            View::Own => combos.is_past(command, self.command) || combos.made(command) < self.command,
            View::Invisible => false,
        };
        if !is_made || !stamps.xmax.is_valid() {
            return Ok(is_made);
        }
        Ok(match self.view(stamps.xmax)? {
            View::Committed => false,
            View::Own => !combos.is_past(command, self.command) && combos.ended(command) >= self.command,
            View::Invisible => true,
        })
    }
}

/// Returns the visibility of the special IDs: the invalid ID, and the two that always count as committed.
fn view_of_special(xid: Xid) -> View {
    if xid.is_valid() { View::Committed } else { View::Invisible }
}

impl Drop for Shared {
    fn drop(&mut self) {
        let mut kept = self.backend.snapshots.lock();
        let own = (self.lsn, self.xmin);
        let place =
            kept.iter().position(|&kept| kept == own).expect("a snapshot is registered until it goes");
        kept.swap_remove(place);
    }
}

impl std::fmt::Debug for Snapshot {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Shared { lsn, xmin, xmax, .. } = &*self.shared;
        write!(f, "Snapshot(lsn {lsn}, {xmin}:{xmax}, command {})", self.command)
    }
}

/// The point up to which all current and future snapshots see the same commits. Row versions deleted before it may be
/// removed.
#[derive(Clone)]
pub struct Horizon {
    pub(crate) txns: Arc<Handle>,
    pub(crate) lsn: Lsn,
    pub(crate) xmin: Xid,
    /// Every transaction with a lower ID has ended, although some snapshots may not see that yet.
    pub(crate) settled: Xid,
    /// The LSN of the oldest snapshot on any read replica.
    pub(crate) of_readers: Lsn,
    pub(crate) directory: Arc<Directory>,
}

impl Horizon {
    /// Returns the LSN that every current and future snapshot is at or above.
    pub fn lsn(&self) -> Lsn {
        self.lsn
    }

    /// Returns the ID below which every transaction has ended as seen by every snapshot.
    pub fn xmin(&self) -> Xid {
        self.xmin
    }

    /// Whether no search can still reach an index page that was unlinked at `lsn`, when `next_xid` was the next
    /// transaction ID.
    pub fn may_recycle(&self, next_xid: Xid, lsn: Lsn) -> bool {
        next_xid < self.xmin && lsn <= self.of_readers
    }

    /// Whether every current and future snapshot sees `xid` as committed.
    ///
    /// # Errors
    /// If a status page must be loaded first; see [`crate::TxnManager::load_status`].
    #[inline]
    pub fn all_see(&self, xid: Xid) -> Result<bool, StatusMissing> {
        if !xid.is_normal() {
            return Ok(xid.is_valid());
        }
        match self.directory.state(xid) {
            Some(XidState::Committed(lsn)) => Ok(lsn <= self.lsn),
            Some(XidState::Running(_) | XidState::Aborted) => Ok(false),
            None if xid < self.xmin => self.txns.status.has_committed(&self.txns.space, xid),
            None => Ok(false),
        }
    }

    /// Whether `xid` has committed, at any LSN.
    ///
    /// # Errors
    /// If a status page must be loaded first; see [`crate::TxnManager::load_status`].
    #[inline]
    pub fn has_committed(&self, xid: Xid) -> Result<bool, StatusMissing> {
        match self.directory.state(xid) {
            Some(state) => Ok(matches!(state, XidState::Committed(_))),
            None if xid.is_normal() && xid < self.settled => {
                self.txns.status.has_committed(&self.txns.space, xid)
            }
            None => self.all_see(xid),
        }
    }

    /// Whether `xid` has aborted, so that no snapshot will ever see it.
    ///
    /// # Errors
    /// If a status page must be loaded first; see [`crate::TxnManager::load_status`].
    #[inline]
    pub fn none_sees(&self, xid: Xid) -> Result<bool, StatusMissing> {
        if !xid.is_normal() {
            return Ok(!xid.is_valid());
        }
        match self.directory.state(xid) {
            Some(XidState::Aborted) => Ok(true),
            Some(_) => Ok(false),
            None if xid < self.settled => Ok(!self.txns.status.has_committed(&self.txns.space, xid)?),
            None => Ok(false),
        }
    }
}
