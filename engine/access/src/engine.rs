//! The engine's floor as one handle: pool, space, transactions, and the open tables and indexes.

use std::collections::hash_map::Entry;
use std::sync::Arc;

use parking_lot::{RwLock, RwLockWriteGuard};
use redoubt_buffer::{BufferPool, Fork, Lsn, MemVolume, PageId, PageVolume, RelKey, RelNode, Space};
use redoubt_error::PgResult;
use redoubt_txn::{LockManager, Outcomes, PreparedInfo, RowKey, RowVersion, Txn, TxnManager, Xid};
use rustc_hash::FxHashMap;

use crate::access_method::{AccessMethod, IndexKind};
use crate::btree::BTree;
use crate::gist::Gist;
use crate::heap::{Heap, TableId};
use crate::tuple::Tid;

/// What upper layers hold in an `Arc` and build on.
pub struct Engine {
    pool: BufferPool,
    space: Arc<Space>,
    txns: TxnManager,
    heaps: RwLock<Handles<Heap>>,
    btrees: RwLock<Handles<BTree>>,
    gists: RwLock<Handles<Gist>>,
}

type Handles<T> = FxHashMap<RelNode, Arc<T>>;

impl Engine {
    /// Opens a volume, formatting it if it is empty. Whatever was running when it was last used has failed.
    ///
    /// # Errors
    /// What the volume says, or `XX001` when it holds something else.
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
        let engine = Self::over(TxnManager::open(Arc::new(space))?);
        engine.recover_prepared()?;
        Ok(engine)
    }

    /// Opens a volume that another instance writes, at the position that `outcomes` describe.
    ///
    /// # Errors
    /// As [`Engine::open`].
    pub fn open_reader(
        volume: Arc<dyn PageVolume>,
        shared_buffers_pages: usize,
        outcomes: &Outcomes,
    ) -> PgResult<Arc<Self>> {
        let pool = BufferPool::new(volume, shared_buffers_pages);
        pool.begin_replay();
        let txns = TxnManager::open_at(Arc::new(Space::open(&pool)?), Xid::new(outcomes.settled))?;
        txns.replay(outcomes)?;
        Ok(Self::over(txns))
    }

    /// On a reader: brings lengths and handles up to date after records were applied to these pages (sorted).
    ///
    /// # Errors
    /// What the volume says.
    pub fn after_replay(&self, changed: &[PageId]) -> PgResult<()> {
        let added = self.space.after_replay(changed)?;
        self.close_freed();
        for key in added.into_iter().filter(|key| key.fork == Fork::Visibility) {
            let heap = self.heaps.read().get(&key.node).cloned();
            heap.map(|heap| heap.reopen_visibility_map()).transpose()?;
        }
        Ok(())
    }

    /// Makes a reader that has replayed the whole log the writer.
    ///
    /// # Errors
    /// What the volume says.
    pub fn promote(&self) -> PgResult<()> {
        let trees: Vec<_> = self.btrees.read().values().cloned().collect();
        trees.iter().try_for_each(|tree| tree.reload_root().map(drop))?;
        // The old writer may have vacuumed since a scan here read its entries.
        trees.iter().for_each(|tree| tree.end_vacuum_cycle());
        self.recover_prepared()?;
        self.pool.end_replay();
        Ok(())
    }

    fn recover_prepared(&self) -> PgResult<()> {
        self.txns.recover_prepared(self.version_reader())
    }

    /// PREPARE TRANSACTION; see [`Txn::prepare`].
    ///
    /// # Errors
    /// As there.
    pub fn prepare(&self, txn: &Txn, info: PreparedInfo, limit: usize) -> PgResult<Lsn> {
        txn.prepare(info, limit, self.version_reader())
    }

    /// Reads the headers of row versions in any table.
    fn version_reader(&self) -> impl FnMut(RowKey) -> PgResult<Option<RowVersion>> {
        // During recovery the catalogs are not open yet, so these handles have no names and are not shared.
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

    fn over(txns: TxnManager) -> Arc<Self> {
        Arc::new(Self {
            pool: txns.space().pool().clone(),
            space: txns.space().clone(),
            txns,
            heaps: RwLock::default(),
            btrees: RwLock::default(),
            gists: RwLock::default(),
        })
    }

    /// An engine over a new volume in memory, for tests; and that volume, which can check it and crash.
    ///
    /// # Errors
    /// None that a new volume in memory could cause.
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

    /// The transactions.
    pub fn txns(&self) -> &TxnManager {
        &self.txns
    }

    /// The heavyweight locks.
    pub fn locks(&self) -> &LockManager {
        self.txns.locks()
    }

    /// Makes an empty table, which goes again if `creator` fails ([`Xid::INVALID`]: which stays whatever happens).
    ///
    /// # Errors
    /// `58P02` when there is such storage already, or what the volume says.
    pub fn create_heap(&self, node: RelNode, table: TableId, creator: Xid) -> PgResult<Arc<Heap>> {
        self.space.create_relation(RelKey::main(node), creator.get())?;
        self.heaps.write().remove(&node);
        self.heap(node, table)
    }

    /// Opens a table. Everybody gets the same handle; `table` is what messages and `pg_locks` call it.
    ///
    /// # Errors
    /// `58P01` when there is no such storage, or what the volume says.
    pub fn heap(&self, node: RelNode, table: TableId) -> PgResult<Arc<Heap>> {
        loop {
            if let Some(heap) = self.heaps.read().get(&node) {
                return Ok(heap.clone());
            }
            let opened = Arc::new(Heap::open(self.space.clone(), self.txns.clone(), node, table)?);
            // Replay tells only shared handles of a new map, so a table whose map came meanwhile is opened again.
            let heaps = self.heaps.write();
            let map = RelKey { node, fork: Fork::Visibility };
            if opened.has_visibility_map() || !self.space.forks_of(node).contains(&map) {
                return Ok(self.share(heaps, node, opened));
            }
        }
    }

    /// Makes an empty B-tree, which goes again if `creator` fails. To fill it from sorted entries, see
    /// [`crate::BulkBuilder`].
    ///
    /// # Errors
    /// `58P02` when there is such storage already, or what the volume says.
    pub fn create_btree(&self, node: RelNode, creator: Xid) -> PgResult<Arc<BTree>> {
        self.space.create_relation(RelKey::main(node), creator.get())?;
        let tree = Arc::new(BTree::create(self.space.clone(), self.txns.clone(), node)?);
        self.btrees.write().insert(node, tree.clone());
        Ok(tree)
    }

    /// Opens a B-tree. Everybody gets the same handle.
    ///
    /// # Errors
    /// `58P01` when there is no such storage, or what the volume says.
    pub fn btree(&self, node: RelNode) -> PgResult<Arc<BTree>> {
        if let Some(tree) = self.btrees.read().get(&node) {
            return Ok(tree.clone());
        }
        let opened = Arc::new(BTree::open(self.space.clone(), self.txns.clone(), node)?);
        Ok(self.share(self.btrees.write(), node, opened))
    }

    /// Makes an empty generalized search tree, which goes again if `creator` fails.
    ///
    /// # Errors
    /// `58P02` when there is such storage already, or what the volume says.
    pub fn create_gist(&self, node: RelNode, creator: Xid) -> PgResult<Arc<Gist>> {
        self.space.create_relation(RelKey::main(node), creator.get())?;
        let tree = Arc::new(Gist::create(self.space.clone(), self.txns.clone(), node)?);
        self.gists.write().insert(node, tree.clone());
        Ok(tree)
    }

    /// Opens a generalized search tree. Everybody gets the same handle.
    ///
    /// # Errors
    /// `58P01` when there is no such storage, or what the volume says.
    pub fn gist(&self, node: RelNode) -> PgResult<Arc<Gist>> {
        if let Some(tree) = self.gists.read().get(&node) {
            return Ok(tree.clone());
        }
        let opened = Arc::new(Gist::open(self.space.clone(), self.txns.clone(), node)?);
        Ok(self.share(self.gists.write(), node, opened))
    }

    /// Opens an index of either kind.
    ///
    /// # Errors
    /// `58P01` when there is no such storage, or what the volume says.
    pub fn index(&self, node: RelNode, kind: IndexKind) -> PgResult<Arc<dyn AccessMethod>> {
        Ok(match kind {
            IndexKind::BTree => self.btree(node)?,
            IndexKind::Gist => self.gist(node)?,
        })
    }

    /// Marks the storage of a table or index as dropped by transaction `dropper`; it goes once that has
    /// committed and nobody can see the time before.
    ///
    /// # Errors
    /// `58P01` when there is none, or what the volume says.
    pub fn drop_storage(&self, node: RelNode, dropper: Xid) -> PgResult<()> {
        for key in self.space.forks_of(node) {
            self.space.drop_relation(key, dropper.get())?;
        }
        Ok(())
    }

    /// Frees the storage of what was dropped for good and of what failed transactions created. To be called
    /// when the engine opens, and now and then.
    ///
    /// # Errors
    /// What the volume says.
    pub fn sweep_storage(&self) -> PgResult<usize> {
        let freed = self.txns.sweep_relations();
        self.close_freed();
        freed
    }

    /// The same after a transaction that has created or dropped something. It leaves out what lies behind several
    /// transactions that cannot be settled yet, so an old snapshot does not make every such commit dearer.
    ///
    /// # Errors
    /// What the volume says.
    pub fn sweep_oldest_storage(&self) -> PgResult<usize> {
        let freed = self.txns.sweep_oldest_relations();
        self.close_freed();
        freed
    }

    /// The handle that everybody gets. Storage that was freed while it was opened gets none, since nobody would close it.
    fn share<T>(
        &self,
        mut handles: RwLockWriteGuard<'_, Handles<T>>,
        node: RelNode,
        opened: Arc<T>,
    ) -> Arc<T> {
        if self.space.forks_of(node).is_empty() {
            opened
        } else {
            handles.entry(node).or_insert(opened).clone()
        }
    }

    fn close_freed(&self) {
        for node in self.space.take_removed() {
            // The number may be in use again. A reader's sessions cannot have opened the new storage yet.
            if !self.pool.is_replaying() && !self.space.forks_of(node).is_empty() {
                continue;
            }
            if let Some(heap) = self.heaps.write().remove(&node) {
                heap.is_freed.store(true, std::sync::atomic::Ordering::Relaxed);
            }
            self.btrees.write().remove(&node);
            self.gists.write().remove(&node);
        }
    }
}
