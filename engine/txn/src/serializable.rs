//! Serializable snapshot isolation; see `serializable/README.md`.

mod graph;
mod reads;

pub use reads::{Extent, KeyTest, Keys, Promotion, Read, TableId, Write};

pub(crate) use graph::Graph;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI32, AtomicU64, Ordering};

use parking_lot::Mutex;
use redoubt_buffer::{Lsn, RelNode, blocking};
use redoubt_error::{PgError, PgResult, code};
use redoubt_version::is_built_in;

use crate::backend::Backend;
use crate::interrupts::Interrupts;
use crate::manager::{Inner, TxnManager};
use crate::snapshot::{Snapshot, Stamps, View};
use crate::table::XidState;
use crate::transaction::Txn;
use crate::xid::Xid;
use reads::Reads;

/// What a serializable transaction is told before its first snapshot.
#[derive(Clone, Copy, Debug, Default)]
pub struct SerialOptions {
    /// READ ONLY.
    pub read_only: bool,
    /// DEFERRABLE.
    pub deferrable: bool,
    /// When its locks become coarser.
    pub promotion: Promotion,
}

impl SerialOptions {
    pub(crate) fn defers(&self) -> bool {
        self.read_only && self.deferrable
    }
}

/// A row of `pg_locks` with the mode `SIReadLock`.
#[derive(Clone, Copy, Debug)]
pub struct PredicateLock {
    /// The table or index.
    pub relation: TableId,
    /// How much of it.
    pub extent: Extent,
    /// The session that took it; 0 for prepared and summarized transactions.
    pub pid: i32,
    /// Its backend's number, and that one's count of transactions.
    pub virtual_xid: (u32, u32),
}

/// The part of a serializable transaction that is used without the graph's mutex.
pub(crate) struct Serial {
    id: u64,
    pid: AtomicI32,
    virtual_xid: (u32, u32),
    interrupts: Arc<Interrupts>,
    snapshot: Lsn,
    pub(crate) options: SerialOptions,
    reads: Mutex<Reads>,
    /// The writer that it has read past last: neighbouring rows mostly have the same.
    last_passed: AtomicU64,
    has_written: AtomicBool,
    /// Another transaction has chosen it to fail.
    is_doomed: AtomicBool,
    /// It is not in the graph: its snapshot is safe, or it has failed.
    is_released: AtomicBool,
    /// It only reads, and its snapshot will never be safe.
    is_unsafe: AtomicBool,
}

impl Serial {
    fn join(graph: &mut Graph, backend: &Backend, snapshot: Lsn, options: SerialOptions) -> Arc<Self> {
        let serial = Arc::new(Self {
            id: graph.next_id(),
            pid: backend.pid().into(),
            virtual_xid: (backend.id().get(), backend.local_xid()),
            interrupts: backend.interrupts().clone(),
            snapshot,
            options,
            reads: Mutex::default(),
            last_passed: 0.into(),
            has_written: false.into(),
            is_doomed: false.into(),
            is_released: false.into(),
            is_unsafe: false.into(),
        });
        graph.join(&serial);
        serial
    }

    /// A transaction that an earlier writer has prepared, with the tables that it had read.
    pub(crate) fn recover(inner: &Inner, backend: &Backend, xids: &[Xid], tables: &[TableId]) -> Arc<Self> {
        let mut graph = inner.conflicts.lock();
        let serial = Self::join(&mut graph, backend, Lsn::ZERO, SerialOptions::default());
        graph.assume_worst(serial.id);
        xids.iter().for_each(|xid| graph.add_xid(&serial, *xid));
        tables.iter().for_each(|table| serial.lock(*table, Read::Table));
        serial.has_written.store(true, Ordering::Relaxed);
        serial
    }

    /// It leaves its session at PREPARE. Returns what [`Serial::recover`] needs.
    pub(crate) fn detach(&self) -> Vec<TableId> {
        self.pid.store(0, Ordering::Relaxed);
        self.reads.lock().tables().collect()
    }

    /// The last chance to fail.
    pub(crate) fn decide(&self, inner: &Inner) -> PgResult<()> {
        inner.conflicts.lock().decide(self, inner.space.pool().vdl())
    }

    /// Called once the table of transactions knows the end. A commit without a record is at zero.
    pub(crate) fn end(self: &Arc<Self>, inner: &Inner, commit: Option<Lsn>) {
        let mut graph = inner.conflicts.lock();
        match commit {
            Some(lsn) => graph.commit(self, lsn),
            None => graph.release(self),
        }
        graph.clean_up(inner.space.pool().vdl());
    }

    fn pid(&self) -> i32 {
        self.pid.load(Ordering::Relaxed)
    }

    fn lock(&self, table: TableId, read: Read<'_>) {
        self.reads.lock().add(table, read, self.options.promotion);
    }

    fn tracks(&self, table: TableId) -> bool {
        // System catalogs are read as of now at every isolation level, and take no part.
        !is_built_in(table.relation) && !self.is_released.load(Ordering::SeqCst)
    }

    /// Whether it is known if its snapshot is safe.
    fn is_judged(&self) -> bool {
        self.is_released.load(Ordering::SeqCst) || self.is_unsafe.load(Ordering::SeqCst)
    }

    fn doom(&self) {
        self.is_doomed.store(true, Ordering::Relaxed);
    }

    fn is_doomed(&self) -> bool {
        self.is_doomed.load(Ordering::Relaxed)
    }

    fn check_not_doomed(&self, during: &str) -> PgResult<()> {
        match self.is_doomed() {
            true => Err(failure(&format!("identification as a pivot, during {during}"))),
            false => Ok(()),
        }
    }
}

/// A serializable transaction reading one table. It never waits, and may be used under a page's latch.
#[derive(Clone, Copy)]
pub struct SerialReader<'a> {
    snapshot: &'a Snapshot,
    serial: &'a Serial,
    table: TableId,
}

impl SerialReader<'_> {
    /// Takes a predicate lock: before reading, or under the same latch (rule 1).
    pub fn lock(self, read: Read<'_>) {
        self.serial.lock(self.table, read);
    }

    /// Notes a conflict with whoever has changed a row version unseen by the snapshot.
    ///
    /// # Errors
    /// `40001`.
    pub fn met(self, stamps: &Stamps, is_visible: bool) -> PgResult<()> {
        let Self { snapshot, serial, .. } = self;
        serial.check_not_doomed("conflict out checking")?;
        let xid = if is_visible { stamps.xmax } else { stamps.xmin };
        if xid < snapshot.xmin()
            || xid.get() == serial.last_passed.load(Ordering::Relaxed)
            || matches!(snapshot.view(xid), Ok(View::Committed | View::Own))
        {
            return Ok(());
        }
        let inner = &snapshot.shared.txns;
        if inner.table.state(xid) != Some(XidState::Aborted) {
            inner.conflicts.lock().read_past(serial, xid, || match inner.table.state(xid) {
                Some(XidState::Committed(lsn)) => Some(lsn),
                Some(XidState::Running(_) | XidState::Aborted) => None,
                None => Some(Lsn::ZERO),
            })?;
        }
        serial.last_passed.store(xid.get(), Ordering::Relaxed);
        Ok(())
    }
}

impl Snapshot {
    /// Where reads of a table have to be reported, if anywhere.
    #[inline]
    pub fn serial_reader(&self, table: TableId) -> Option<SerialReader<'_>> {
        let serial = self.serial.as_deref().filter(|serial| serial.tracks(table))?;
        Some(SerialReader { snapshot: self, serial, table })
    }

    /// The same snapshot for reads that decide nothing, such as ANALYZE's.
    pub fn untracked(&self) -> Self {
        self.clone().tracked_by(None)
    }
}

impl Txn {
    /// Notes conflicts with those who have read what was just written (rule 1).
    ///
    /// # Errors
    /// `40001`.
    #[inline]
    pub fn note_write(&self, table: TableId, write: Write<'_>) -> PgResult<()> {
        let Some(serial) = self.serial().filter(|serial| serial.tracks(table)) else { return Ok(()) };
        serial.check_not_doomed("conflict in checking")?;
        serial.has_written.store(true, Ordering::Relaxed);
        self.manager().inner.conflicts.lock().written(&serial, table, write)
    }

    /// Names the heap and the indexes that a statement will write, before it does (rule 2).
    #[inline]
    pub fn note_target(&self, table: TableId, storage: impl Iterator<Item = RelNode>) {
        if let Some(serial) = self.serial() {
            let current: Vec<_> = storage.collect();
            self.manager().inner.conflicts.lock().promote_outdated(&serial, table, &current);
        }
    }

    /// Whether it is serializable and has read as READ ONLY, so that it must stay so.
    pub fn is_bound_to_read_only(&self) -> bool {
        self.serial().is_some_and(|serial| serial.options.read_only)
    }

    /// Takes the snapshot of a serializable transaction. READ ONLY DEFERRABLE waits for a safe one.
    pub(crate) fn serializable_snapshot(&self, options: SerialOptions) -> PgResult<Snapshot> {
        let (inner, backend) = (&self.manager().inner, self.backend());
        if inner.space.pool().is_replaying() {
            return Err(PgError::new(
                code::FEATURE_NOT_SUPPORTED,
                "cannot use serializable mode in a hot standby",
            )
            .hint("You can use REPEATABLE READ instead."));
        }
        loop {
            inner.space.pool().wait_durable(backend.dependency().max(backend.last_temporary_commit()))?;
            // Under the mutex, so that no commit that the snapshot misses is forgotten meanwhile.
            let mut graph = inner.conflicts.lock();
            let snapshot = self.manager().snapshot_now(backend, self.command());
            let serial = Serial::join(&mut graph, backend, snapshot.lsn(), options);
            drop(graph);
            if options.defers() {
                blocking(|| backend.interrupts().wait(None, || serial.is_judged()));
            }
            if !options.defers() || serial.is_released.load(Ordering::SeqCst) {
                return Ok(snapshot.tracked_by(Some(serial)));
            }
            serial.end(inner, None);
            backend.check_for_interrupts()?;
            backend.depend_on(self.manager().last_commit());
        }
    }

    /// Joins at the snapshot of `source`, which is open.
    pub(crate) fn join_beside(&self, source: &Serial, options: SerialOptions) -> Arc<Serial> {
        Serial::join(&mut self.manager().inner.conflicts.lock(), self.backend(), source.snapshot, options)
    }
}

impl TxnManager {
    /// All predicate locks that can still cause a conflict.
    pub fn predicate_locks(&self) -> Vec<PredicateLock> {
        let mut graph = self.inner.conflicts.lock();
        graph.clean_up(self.inner.space.pool().vdl());
        graph.list()
    }

    /// The sessions that a READ ONLY DEFERRABLE transaction waits for.
    pub fn safe_snapshot_blockers(&self, pid: i32) -> Vec<i32> {
        self.inner.conflicts.lock().safe_snapshot_blockers(pid)
    }
}

fn failure(reason: &str) -> PgError {
    let message = "could not serialize access due to read/write dependencies among transactions";
    PgError::new(code::T_R_SERIALIZATION_FAILURE, message)
        .detail(format!("Reason code: Canceled on {reason}."))
        .hint("The transaction might succeed if retried.")
}
