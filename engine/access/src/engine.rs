//! One handle for the engine's lower layers: the buffer pool, the space allocator, transactions, and the open tables
//! and indexes.

use std::collections::hash_map::Entry;
use std::sync::Arc;

use parking_lot::{RwLock, RwLockWriteGuard};
use redoubt_buffer::{
    BufferPool, Fork, Lsn, MemVolume, PageId, PageVolume, RelKey, RelNode, Space, TransactionOutcome,
};
use redoubt_error::PgResult;
use redoubt_txn::{
    LockManager, PreparedInfo, RowKey, RowVersion, Txn, TxnManager, TxnOutcomes, Xid, XidState,
};
use rustc_hash::FxHashMap;

use crate::access_method::{AccessMethod, IndexKind};
use crate::btree::BTree;
use crate::gist::Gist;
use crate::heap::{Heap, TableId};
use crate::tuple::Tid;

/// The entry point to the storage engine, which upper layers share through an `Arc`.
pub struct Engine {
    pool: BufferPool,
    space: Arc<Space>,
    txns: TxnManager,
    heaps: RwLock<HandleMap<Heap>>,
    btrees: RwLock<HandleMap<BTree>>,
    gists: RwLock<HandleMap<Gist>>,
    /// The database of each relation that this instance has dropped and not yet freed.
    databases_of_dropped: RwLock<FxHashMap<RelNode, u32>>,
}

type HandleMap<T> = FxHashMap<RelNode, Arc<T>>;

impl Engine {
    /// Opens a volume, formatting it if it is empty. Transactions that were running when it was last used count as
    /// aborted.
    ///
    /// # Errors
    /// An error from the volume, or `XX001` if it does not contain a database.
    pub fn open(
        volume: Arc<dyn PageVolume>,
        shared_buffers_pages: usize,
        system_identifier: u64,
    ) -> PgResult<Arc<Self>> {
        let pool = BufferPool::new(volume, shared_buffers_pages);
        let space = if Space::is_formatted(&pool)? {
            Space::open(&pool)?
        } else {
            Space::create(&pool, system_identifier)?
        };
        let engine = Self::from_txn_manager(TxnManager::open(Arc::new(space))?);
        engine.recover_prepared_transactions()?;
        Ok(engine)
    }

    /// Opens a volume as a read replica of another instance, at the log position that `outcomes` describes.
    ///
    /// # Errors
    /// Same as [`Engine::open`].
    pub fn open_reader(
        volume: Arc<dyn PageVolume>,
        shared_buffers_pages: usize,
        outcomes: &TxnOutcomes,
    ) -> PgResult<Arc<Self>> {
        let pool = BufferPool::new(volume, shared_buffers_pages);
        pool.begin_replay();
        let txns = TxnManager::open_for_replica(Arc::new(Space::open(&pool)?), Xid::new(outcomes.settled))?;
        txns.replay_outcomes(outcomes)?;
        Ok(Self::from_txn_manager(txns))
    }

    /// Updates relation sizes and open handles on a read replica, after redo records were applied to the `changed`
    /// pages (sorted).
    ///
    /// # Errors
    /// Returns any error from the volume.
    pub fn refresh_after_replay(&self, changed: &[PageId]) -> PgResult<()> {
        let added = self.space.refresh_after_replay(changed)?;
        self.close_freed_relations();
        for key in added.into_iter().filter(|key| key.fork == Fork::Visibility) {
            let heap = self.heaps.read().get(&key.node).cloned();
            heap.map(|heap| heap.reopen_visibility_map()).transpose()?;
        }
        Ok(())
    }

    /// Promotes a read replica that has replayed the whole log to be the writer.
    ///
    /// # Errors
    /// Returns any error from the volume.
    pub fn promote(&self) -> PgResult<()> {
        let trees: Vec<_> = self.btrees.read().values().cloned().collect();
        trees.iter().try_for_each(|tree| tree.reload_root().map(drop))?;
        // The old writer may have vacuumed since a scan here read its entries.
        trees.iter().for_each(|tree| tree.end_vacuum_cycle());
        self.recover_prepared_transactions()?;
        self.pool.end_replay();
        Ok(())
    }

    fn recover_prepared_transactions(&self) -> PgResult<()> {
        self.txns.recover_prepared(self.row_version_reader())
    }

    /// Implements PREPARE TRANSACTION; see [`Txn::prepare`].
    ///
    /// # Errors
    /// Same as [`Txn::prepare`].
    pub fn prepare(&self, txn: &Txn, info: PreparedInfo, limit: usize) -> PgResult<Lsn> {
        txn.prepare(info, limit, self.row_version_reader())
    }

    /// Returns a function that reads the header of a row version in any table.
    fn row_version_reader(&self) -> impl FnMut(RowKey) -> PgResult<Option<RowVersion>> {
        // During recovery the catalogs are not open yet, so these handles have no table ID and are not shared.
        let table = TableId { database: 0, relation: 0 };
        let mut heaps = FxHashMap::default();
        move |row| {
            let heap = match heaps.entry(row.node) {
                Entry::Occupied(known) => known.into_mut(),
                Entry::Vacant(new) => {
                    new.insert(Heap::open(self.space.clone(), self.txns.clone(), row.node, table)?)
                }
            };
            heap.version_at(Tid::new(row.block, row.slot))
        }
    }

    fn from_txn_manager(txns: TxnManager) -> Arc<Self> {
        Arc::new(Self {
            pool: txns.space().pool().clone(),
            space: txns.space().clone(),
            txns,
            heaps: RwLock::default(),
            btrees: RwLock::default(),
            gists: RwLock::default(),
            databases_of_dropped: RwLock::default(),
        })
    }

    /// Creates an engine on a new in-memory volume. Also returns the volume, which can verify pages and
    /// simulate a crash.
    ///
    /// # Errors
    /// Not expected to fail, since the volume is new and in memory.
    pub fn in_memory() -> PgResult<(Arc<Self>, MemVolume)> {
        let volume = MemVolume::new();
        let engine = Self::open(Arc::new(volume.clone()), 1024, 1)?;
        Ok((engine, volume))
    }

    /// The buffer pool.
    pub fn pool(&self) -> &BufferPool {
        &self.pool
    }

    /// The space allocator.
    pub fn space(&self) -> &Arc<Space> {
        &self.space
    }

    /// The transaction manager.
    pub fn txns(&self) -> &TxnManager {
        &self.txns
    }

    /// The heavyweight lock manager.
    pub fn locks(&self) -> &LockManager {
        self.txns.locks()
    }

    /// Creates an empty table, which is removed if transaction `creator` aborts. With [`Xid::INVALID`], it does not
    /// depend on any transaction.
    ///
    /// # Errors
    /// `58P02` if the storage already exists, or an error from the volume.
    pub fn create_heap(&self, node: RelNode, table: TableId, creator: Xid) -> PgResult<Arc<Heap>> {
        self.space.create_relation(RelKey::main(node), creator.get())?;
        self.heaps.write().remove(&node);
        self.heap(node, table)
    }

    /// Opens a table. All callers get the same handle. `table` identifies it in messages and in `pg_locks`.
    ///
    /// # Errors
    /// `58P01` if the storage does not exist, or an error from the volume.
    pub fn heap(&self, node: RelNode, table: TableId) -> PgResult<Arc<Heap>> {
        loop {
            if let Some(heap) = self.heaps.read().get(&node) {
                return Ok(heap.clone());
            }
            let opened = Arc::new(Heap::open(self.space.clone(), self.txns.clone(), node, table)?);
            // Replay notifies only shared handles of a new visibility map, so reopen the table if its map was created
            // in the meantime.
            let heaps = self.heaps.write();
            let map = RelKey { node, fork: Fork::Visibility };
            if opened.has_visibility_map() || !self.space.relation_forks(node).contains(&map) {
                return Ok(self.register_handle(heaps, node, opened));
            }
        }
    }

    /// Creates an empty B-tree, which is removed if transaction `creator` aborts. To load it from sorted entries, see
    /// [`crate::BulkBuilder`].
    ///
    /// # Errors
    /// `58P02` if the storage already exists, or an error from the volume.
    pub fn create_btree(&self, node: RelNode, creator: Xid) -> PgResult<Arc<BTree>> {
        self.space.create_relation(RelKey::main(node), creator.get())?;
        self.initialise_btree(node)
    }

    fn initialise_btree(&self, node: RelNode) -> PgResult<Arc<BTree>> {
        let tree = Arc::new(BTree::create(self.space.clone(), self.txns.clone(), node)?);
        self.btrees.write().insert(node, tree.clone());
        Ok(tree)
    }

    /// Opens a B-tree. All callers get the same handle.
    ///
    /// # Errors
    /// `58P01` if the storage does not exist, or an error from the volume.
    pub fn btree(&self, node: RelNode) -> PgResult<Arc<BTree>> {
        if let Some(tree) = self.btrees.read().get(&node) {
            return Ok(tree.clone());
        }
        let opened = Arc::new(BTree::open(self.space.clone(), self.txns.clone(), node)?);
        Ok(self.register_handle(self.btrees.write(), node, opened))
    }

    /// Creates an empty GiST index, which is removed if transaction `creator` aborts.
    ///
    /// # Errors
    /// `58P02` if the storage already exists, or an error from the volume.
    pub fn create_gist(&self, node: RelNode, creator: Xid) -> PgResult<Arc<Gist>> {
        self.space.create_relation(RelKey::main(node), creator.get())?;
        self.initialise_gist(node)
    }

    fn initialise_gist(&self, node: RelNode) -> PgResult<Arc<Gist>> {
        let tree = Arc::new(Gist::create(self.space.clone(), self.txns.clone(), node)?);
        self.gists.write().insert(node, tree.clone());
        Ok(tree)
    }

    /// Opens a GiST index. All callers get the same handle.
    ///
    /// # Errors
    /// `58P01` if the storage does not exist, or an error from the volume.
    pub fn gist(&self, node: RelNode) -> PgResult<Arc<Gist>> {
        if let Some(tree) = self.gists.read().get(&node) {
            return Ok(tree.clone());
        }
        let opened = Arc::new(Gist::open(self.space.clone(), self.txns.clone(), node)?);
        Ok(self.register_handle(self.gists.write(), node, opened))
    }

    /// Creates the empty storage of a temporary index of the given kind, or else of a temporary table. It belongs to
    /// the session of `txn`, and is removed if `txn` aborts.
    ///
    /// # Errors
    /// `58P02` if the storage already exists, or an error from the volume or the temporary file.
    pub fn create_temporary_storage(
        &self,
        node: RelNode,
        kind: Option<IndexKind>,
        txn: &Txn,
    ) -> PgResult<()> {
        self.space.create_temporary_relation(node, txn.xid()?.get(), txn.backend().id().get())?;
        self.heaps.write().remove(&node);
        match kind {
            Some(IndexKind::BTree) => self.initialise_btree(node).map(drop),
            Some(IndexKind::Gist) => self.initialise_gist(node).map(drop),
            None => Ok(()),
        }
    }

    /// Frees the storage of temporary relations whose drop has committed or whose creation has aborted. Only the
    /// session that owns such a relation reads it, and not while it is being dropped, so no snapshot can delay this.
    /// Writes nothing to the volume.
    ///
    /// # Errors
    /// Fails if the status of a transaction cannot be read.
    pub fn free_dead_temporary_storage(&self) -> PgResult<usize> {
        /// This bounds the cost for one session while others have many creations open. The periodic sweep has no bound.
        const MAX_PENDING_TRANSACTIONS: usize = 256;
        self.sweep_temporary_storage(MAX_PENDING_TRANSACTIONS)
    }

    fn sweep_temporary_storage(&self, max_pending: usize) -> PgResult<usize> {
        let freed = self.space.free_dead_temporary_relations(max_pending, &mut |xid| {
            Ok(match self.txns.xid_state_blocking(Xid::new(xid))? {
                XidState::Running(_) => TransactionOutcome::Pending,
                XidState::Aborted => TransactionOutcome::Aborted,
                XidState::Committed(_) => TransactionOutcome::CommittedVisibleToAll,
            })
        });
        if !matches!(freed, Ok(0)) {
            self.close_freed_relations();
        }
        freed
    }

    /// Opens a B-tree or GiST index.
    ///
    /// # Errors
    /// `58P01` if the storage does not exist, or an error from the volume.
    pub fn index(&self, node: RelNode, kind: IndexKind) -> PgResult<Arc<dyn AccessMethod>> {
        Ok(match kind {
            IndexKind::BTree => self.btree(node)?,
            IndexKind::Gist => self.gist(node)?,
        })
    }

    /// Marks the storage of a table or index as dropped by transaction `dropper`. It is freed once that transaction has
    /// committed and no snapshot of `database` can find the relation any more.
    ///
    /// # Errors
    /// `58P01` if the storage does not exist, or an error from the volume.
    pub fn drop_storage(&self, node: RelNode, database: u32, dropper: Xid) -> PgResult<()> {
        self.databases_of_dropped.write().insert(node, database);
        for key in self.space.relation_forks(node) {
            self.space.drop_relation(key, dropper.get())?;
        }
        Ok(())
    }

    /// Frees the storage of relations whose drop is final, and of those created by aborted transactions. Call this at
    /// startup and periodically.
    ///
    /// # Errors
    /// Returns any error from the volume.
    pub fn free_dead_storage(&self) -> PgResult<usize> {
        self.sweep_temporary_storage(usize::MAX)?;
        let freed = self.txns.free_dead_relations();
        self.close_freed_relations();
        Ok(freed? + self.free_unreadable_storage()?)
    }

    /// Frees the dropped relations that no snapshot can read, although some do not see the drop.
    fn free_unreadable_storage(&self) -> PgResult<usize> {
        let all_dropped = self.space.dropped_relations();
        if all_dropped.is_empty() {
            return Ok(0);
        }
        let snapshots = self.txns.open_snapshots();
        let mut freed = 0;
        for dropped in all_dropped {
            // The directory does not say in which database an earlier writer dropped a relation.
            let database = self
                .databases_of_dropped
                .read()
                .get(&dropped.node)
                .copied()
                .unwrap_or(redoubt_txn::ALL_DATABASES);
            let creator = Xid::new(dropped.creator);
            if !self.txns.may_read_dropped_storage(
                &snapshots,
                database,
                creator,
                Xid::new(dropped.dropper),
            )? {
                freed += self.space.free_dropped_relation(dropped)?;
            }
        }
        self.close_freed_relations();
        Ok(freed)
    }

    /// Like [`Engine::free_dead_storage`], but cheaper, for use after a transaction that created or dropped a relation.
    /// It examines the oldest creations and drops first, and stops after several whose outcome is not final yet. A
    /// long-lived snapshot lets those pile up, and examining all of them would slow down each such transaction.
    ///
    /// # Errors
    /// Returns any error from the volume.
    pub fn free_oldest_dead_storage(&self) -> PgResult<usize> {
        self.free_dead_temporary_storage()?;
        let freed = self.txns.free_oldest_dead_relations();
        self.close_freed_relations();
        freed
    }

    /// Registers `opened` as the shared handle, or returns the one that is already registered. If the storage was freed
    /// while it was being opened, the handle is not registered, since nothing would remove it.
    fn register_handle<T>(
        &self,
        mut handles: RwLockWriteGuard<'_, HandleMap<T>>,
        node: RelNode,
        opened: Arc<T>,
    ) -> Arc<T> {
        if self.space.relation_forks(node).is_empty() {
            opened
        } else {
            handles.entry(node).or_insert(opened).clone()
        }
    }

    fn close_freed_relations(&self) {
        for node in self.space.take_removed_relations() {
            // The relation file number may have been reused. On a read replica, no session can have opened the new
            // storage yet.
            if !self.pool.is_replaying() && !self.space.relation_forks(node).is_empty() {
                continue;
            }
            if let Some(heap) = self.heaps.write().remove(&node) {
                heap.is_freed.store(true, std::sync::atomic::Ordering::Relaxed);
            }
            self.databases_of_dropped.write().remove(&node);
            self.btrees.write().remove(&node);
            self.gists.write().remove(&node);
        }
    }
}
