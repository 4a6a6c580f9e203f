//! The context of an execution: session, storage and transaction.

use crate::foreign::{ForeignChange, ForeignScanProgress, ForeignScanRequest};
use crate::offload::Offload;
use crate::referential::DeferredEvents;
use crate::row_evaluator::RowEvaluator;
use crate::spill::WorkLimits;
use crate::triggers::TriggerFiring;
use redoubt_access::{BTree, Brin, Engine, Gist, GistColumns, Heap, VectorIndex};
use redoubt_access::{InsertOptions, ToastOptions};
use redoubt_analyze::properties::FunctionProperties;
use redoubt_analyze::query::Expr;
use redoubt_buffer::RelNode;
use redoubt_error::{PgError, PgResult};
use redoubt_functions::{Datum, Env, Oid, TupleDesc};
use redoubt_plan::Plan;
use redoubt_plan::metadata::ForeignKey;
use redoubt_plan::metadata::{IndexForm, IndexInfo, PgTrigger, Relation, TableWriteInfo};
use redoubt_txn::{LockMode, Snapshot, Txn};
use std::cell::RefCell;
use std::sync::Arc;

/// The context that the session passes to each executor call. An execution may be resumed with another context of the
/// same transaction, as for a cursor's next FETCH.
#[derive(Clone, Copy)]
pub struct ExecContext<'a> {
    /// The session and catalog interface that functions use.
    pub env: &'a dyn Env,
    /// Access to tables under the statement's snapshot.
    pub storage: &'a StorageContext<'a>,
}

/// A statement's access to tables: its transaction, snapshot and resources.
pub struct StorageContext<'a> {
    /// The storage engine: buffer pool, space allocation and open tables.
    pub engine: &'a Arc<Engine>,
    /// The current transaction.
    pub txn: &'a Txn,
    /// The statement's snapshot.
    pub snapshot: Snapshot,
    /// The interface to the session and catalogs, which opens tables by OID.
    pub session_interface: &'a dyn SessionInterface,
    /// The statement's limits for memory and temporary files.
    pub work_limits: WorkLimits,
    /// The executor that runs offloaded subtrees. `None` if plans are never offloaded.
    pub offload_executor: Option<&'a dyn Offload>,
}

/// The executor's interface to the session and catalogs. It opens tables by `pg_class.oid`, fires triggers and runs
/// internal statements.
pub trait SessionInterface {
    /// Returns a table's current storage and name. Takes an ACCESS SHARE lock unless the transaction already has a lock
    /// on it.
    ///
    /// # Errors
    /// `XX000` if there is no such table. Also fails if locking or reading pages fails.
    fn open(&self, relid: Oid) -> PgResult<OpenTable>;

    /// Locks a table that the plan has not locked, and returns whether `table` is still its current definition.
    ///
    /// # Errors
    /// Fails if locking or reading pages fails.
    fn lock_and_check_unchanged(&self, table: &Arc<Relation>, mode: LockMode) -> PgResult<bool>;

    /// Whether a new partition has taken over key values from this default partition since a running statement was
    /// planned.
    fn has_default_partition_shrunk(&self, partition: Oid) -> bool;

    /// Whether other transactions have changed the catalogs since the statement began.
    fn has_stale_catalogs(&self) -> bool;

    /// Calls `run` with a context that reads rows under `snapshot` and sees the current catalogs.
    ///
    /// # Errors
    /// Returns any error from `run`.
    fn with_snapshot(
        &self,
        snapshot: Snapshot,
        run: &mut dyn FnMut(&ExecContext<'_>) -> PgResult<()>,
    ) -> PgResult<()>;

    /// Records changed rows in the table's statistics.
    fn count_changes(&self, relid: Oid, changes: crate::ChangeCounts);

    /// Returns the transaction's scan counters.
    fn scan_counters(&self) -> crate::TransactionScans;

    /// Whether a replication slot needs a table's changed rows.
    ///
    /// # Errors
    /// Same as [`SessionInterface::log_change`].
    fn is_in_change_log(&self, relid: Oid) -> PgResult<bool>;

    /// Passes a changed row to logical replication or, for a catalog row, to the caches.
    ///
    /// # Errors
    /// Fails if reading the catalogs or writing pages fails.
    fn log_change(&self, relid: Oid, old: Option<&[Datum]>, new: Option<&[Datum]>) -> PgResult<()>;

    /// Whether the current user may read these columns of a table, or all of its columns if the list is empty. Error
    /// messages must show only values that the user may read.
    ///
    /// # Errors
    /// Fails if the catalogs cannot be read.
    fn may_read(&self, relid: Oid, columns: &[i16]) -> PgResult<bool>;

    /// Whether a table's row-level security policies apply to the current role, in which case messages must not show
    /// its rows.
    ///
    /// # Errors
    /// Fails if the catalogs cannot be read.
    fn is_subject_to_row_security(&self, _relid: Oid) -> PgResult<bool> {
        Ok(false)
    }

    /// Returns the current user.
    fn current_user(&self) -> Oid;

    /// Calls `run` as another user.
    ///
    /// # Errors
    /// Fails if `run` fails or the catalogs cannot be read.
    fn run_as_user(&self, user: Oid, run: &mut dyn FnMut() -> PgResult<()>) -> PgResult<()>;

    /// Calls `run` as the owner of a table.
    ///
    /// # Errors
    /// Fails if `run` fails or the catalogs cannot be read.
    fn run_as_table_owner(&self, relid: Oid, run: &mut dyn FnMut() -> PgResult<()>) -> PgResult<()>;

    /// Passes the next rows of a foreign table to `on_row`, and returns whether there may be more. `cursor` is `None`
    /// on the first call.
    ///
    /// # Errors
    /// Returns any error from the foreign data wrapper or from `on_row`.
    fn read_foreign_rows(
        &self,
        read: &ForeignScanRequest<'_>,
        cursor: &mut Option<crate::RemoteCursor>,
        on_row: &mut dyn FnMut(&[Datum]) -> PgResult<()>,
    ) -> PgResult<ForeignScanProgress>;

    /// Records which children an Append has kept, after pruning by values that no row changes. The statement no longer
    /// uses the other partitions.
    fn record_unpruned_children(&self, plan: &redoubt_plan::Plan, node: redoubt_plan::NodeId, kept: &[usize]);

    /// Changes a row of a foreign table, and returns it as stored, or `None` if no row was changed.
    ///
    /// # Errors
    /// Returns any error from the foreign data wrapper.
    fn modify_foreign_row(&self, change: &ForeignChange<'_>) -> PgResult<Option<Vec<Datum>>>;

    /// Calls `run` as a new command within the statement (like `CommandCounterIncrement`). The command sees `snapshot`
    /// plus the transaction's changes since then.
    ///
    /// # Errors
    /// Returns any error from `run`.
    fn run_in_next_command(
        &self,
        snapshot: &Snapshot,
        run: &mut dyn FnMut(&ExecContext<'_>) -> PgResult<()>,
    ) -> PgResult<()>;

    /// Plans a statement generated by the executor, such as a foreign key action, with these parameter types. The plan
    /// may be cached like any other.
    ///
    /// # Errors
    /// `0A000` if this is not supported, and any error from analysis and planning.
    fn plan_internal(&self, text: &str, param_types: &[Oid]) -> PgResult<Arc<Plan>> {
        let _ = (text, param_types);
        Err(PgError::unsupported("changing rows that foreign keys refer to"))
    }

    /// Starts a plan from `plan_internal`, passes its execution to `run`, and finishes it. Returns the result of `run`.
    ///
    /// # Errors
    /// Returns any error from `run`.
    fn run_internal(
        &self,
        plan: &Arc<Plan>,
        params: &[Datum],
        run: &mut dyn FnMut(&mut crate::Execution) -> PgResult<bool>,
    ) -> PgResult<bool>;

    /// Returns the copies of a foreign key in the partitions that are being detached concurrently, and locks those
    /// partitions. The copies matter because such a partition keeps the foreign key after it is detached.
    ///
    /// # Errors
    /// Fails if locking or reading the catalogs fails.
    fn detaching_partition_fkeys(&self, _key: &ForeignKey) -> PgResult<Vec<Arc<ForeignKey>>> {
        Ok(Vec::new())
    }

    /// Returns a table's current constraints and triggers, or `None` if it has been dropped.
    ///
    /// # Errors
    /// Fails if the catalogs cannot be read.
    fn table_write_info(&self, relid: Oid) -> PgResult<Option<Arc<TableWriteInfo>>>;

    /// Compiles an expression over a table's row.
    ///
    /// # Errors
    /// Returns any planning error.
    fn compile(&self, expr: &Expr, desc: &TupleDesc) -> PgResult<RowEvaluator>;

    /// Returns the trigger events and constraint checks that are deferred to the end of the transaction.
    fn deferred_events(&self) -> &RefCell<DeferredEvents>;

    /// Returns a function's volatility and side effects, or `None` if it has been dropped.
    ///
    /// # Errors
    /// Fails if the catalogs cannot be read.
    fn function_properties(&self, function: Oid) -> PgResult<Option<FunctionProperties>>;

    /// Returns the value of `redoubt.storage_pushdown`.
    fn pushdown_mode(&self) -> crate::PushdownMode;

    /// Whether `session_replication_role` is `replica`.
    fn is_replication_role_replica(&self) -> bool;

    /// Whether a trigger fires under the session's `session_replication_role`.
    fn is_trigger_enabled(&self, trigger: &PgTrigger) -> bool;

    /// Whether a trigger's WHEN condition is true or absent.
    ///
    /// # Errors
    /// Returns any error from evaluating the condition.
    fn trigger_condition_passes(&self, firing: &TriggerFiring<'_>) -> PgResult<bool>;

    /// Runs a trigger's function. A BEFORE or INSTEAD OF trigger returns the row to continue with, or `None` to skip
    /// the change. A caller that owns the new row may pass it as `new` instead of in `firing`, which saves a copy.
    ///
    /// # Errors
    /// Any error from the function, or `0A000` if this context cannot run triggers.
    fn fire_trigger(
        &self,
        firing: &TriggerFiring<'_>,
        new: Option<Vec<Datum>>,
    ) -> PgResult<Option<Vec<Datum>>> {
        drop(new);
        Err(PgError::unsupported(format!("trigger \"{}\"", firing.trigger.tgname)))
    }
}

/// An index opened for inserting entries.
pub enum OpenIndex {
    /// A B-tree, ordered by the bytes of its keys.
    BTree(Arc<BTree>),
    /// A GiST index. Each of its keys can cover several values.
    Gist(Arc<Gist>, Arc<GistColumns>),
    /// A GIN index, with one entry for each key of a row.
    Gin(Arc<BTree>),
    /// A BRIN index, with one entry for each block range.
    Brin(Brin),
    /// A vector index: an HNSW graph or IVFFlat lists.
    Vector(Box<VectorIndex>),
}

impl StorageContext<'_> {
    /// Opens an index for inserting entries.
    ///
    /// # Errors
    /// Fails if a page cannot be read.
    pub fn open_for_insert(&self, index: &IndexInfo) -> PgResult<OpenIndex> {
        Ok(match &index.form {
            IndexForm::Gist(columns) => OpenIndex::Gist(self.open_gist(index.file_number)?, columns.clone()),
            IndexForm::Gin(_) => OpenIndex::Gin(self.open_btree(index.file_number)?),
            IndexForm::Brin(layout) => {
                OpenIndex::Brin(Brin { tree: self.open_btree(index.file_number)?, layout: layout.clone() })
            }
            &IndexForm::Vector { method, class, .. } => {
                let tree = self.open_btree(index.file_number)?;
                OpenIndex::Vector(Box::new(VectorIndex::new(
                    tree,
                    method,
                    class,
                    self.work_limits.hash_limit_bytes,
                )))
            }
            _ => {
                let tree = self.open_btree(index.file_number)?;
                tree.set_deduplication(index.deduplicates);
                OpenIndex::BTree(tree)
            }
        })
    }

    /// Opens a GiST index by its storage number.
    pub(crate) fn open_gist(&self, storage: u32) -> PgResult<Arc<Gist>> {
        self.engine.gist(RelNode(storage))
    }

    /// Opens a B-tree by its storage number.
    pub(crate) fn open_btree(&self, storage: u32) -> PgResult<Arc<BTree>> {
        self.engine.btree(RelNode(storage))
    }
}

/// An open table.
#[derive(Clone)]
pub struct OpenTable {
    /// The heap that stores the table's rows.
    pub heap: Arc<Heap>,
    /// The table's name, for messages.
    pub name: Arc<str>,
    /// The name of the table's schema, for messages.
    pub schema: Arc<str>,
    /// How full insertions may make a page, in percent.
    pub fillfactor: u8,
    /// The table's TOAST options.
    pub toast_options: ToastOptions,
}

impl OpenTable {
    /// Returns the options for inserting rows into the table.
    pub fn insert_options(&self) -> InsertOptions<'_> {
        InsertOptions { fillfactor: self.fillfactor, toast: Some(&self.toast_options), append_only: false }
    }
}

impl ExecContext<'_> {
    /// Fails if the session has a pending interrupt.
    ///
    /// # Errors
    /// `57014`, or the error for another kind of interrupt.
    #[inline]
    pub(crate) fn check_for_interrupts(&self) -> PgResult<()> {
        self.storage.txn.backend().check_for_interrupts()
    }
}
