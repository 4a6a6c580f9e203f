//! What an execution works with: session, storage, transaction.

use crate::foreign::{ForeignChange, ForeignProgress, ForeignRead};
use crate::offload::Offload;
use crate::referential::DeferredEvents;
use crate::row_evaluator::RowEvaluator;
use crate::spill::Work;
use crate::triggers::Fired;
use redoubt_access::{BTree, Brin, Engine, Gist, GistColumns, Heap, Nearest};
use redoubt_access::{InsertOptions, LongValues};
use redoubt_analyze::properties::Properties;
use redoubt_analyze::query::Expr;
use redoubt_buffer::RelNode;
use redoubt_error::{PgError, PgResult};
use redoubt_functions::{Datum, Env, Oid, TupleDesc};
use redoubt_plan::Plan;
use redoubt_plan::facts::ForeignKey;
use redoubt_plan::facts::{IndexFacts, IndexForm, PgTrigger, Relation, TableRules};
use redoubt_txn::{LockMode, Snapshot, Txn};
use std::cell::RefCell;
use std::sync::Arc;

/// What the session lends to each call. An execution may be resumed under another context of the
/// same transaction (a cursor's next FETCH).
#[derive(Clone, Copy)]
pub struct ExecContext<'a> {
    /// Session and catalog, for functions.
    pub env: &'a dyn Env,
    /// Tables under the statement's snapshot.
    pub storage: &'a Storage<'a>,
}

/// What a statement may do to tables, and as which transaction.
pub struct Storage<'a> {
    /// Pool, space, open tables.
    pub engine: &'a Arc<Engine>,
    /// The transaction.
    pub txn: &'a Txn,
    /// What the statement sees.
    pub snapshot: Snapshot,
    /// Tables by OID.
    pub relations: &'a dyn Relations,
    /// What it may hold in memory and in temporary files.
    pub work: Work,
    /// Runs what plans give to another executor; `None` where plans give nothing away.
    pub offload: Option<&'a dyn Offload>,
}

/// Opens tables by `pg_class.oid`.
pub trait Relations {
    /// The table's present storage and name. Takes ACCESS SHARE unless the transaction has a lock on it.
    ///
    /// # Errors
    /// `XX000` when there is no such table; those of locking and of reading pages.
    fn open(&self, relid: Oid) -> PgResult<OpenTable>;

    /// Locks a table that the plan has not, and says whether this is still its definition.
    ///
    /// # Errors
    /// Those of locking and of reading pages.
    fn lock_unchanged(&self, table: &Arc<Relation>, mode: LockMode) -> PgResult<bool>;

    /// Whether a default partition has lost values to a new partition since a running statement was planned.
    fn is_narrowed(&self, partition: Oid) -> bool;

    /// Whether others have changed the catalogs since the statement began.
    fn has_old_catalogs(&self) -> bool;

    /// Runs something that reads rows by `snapshot`, and the catalogs as they are now.
    ///
    /// # Errors
    /// Those of `run`.
    fn with_snapshot(
        &self,
        snapshot: Snapshot,
        run: &mut dyn FnMut(&ExecContext<'_>) -> PgResult<()>,
    ) -> PgResult<()>;

    /// Notes changed rows for the statistics.
    fn count_changes(&self, relid: Oid, changes: crate::Changes);

    /// Where the transaction's scans are counted.
    fn scans(&self) -> crate::TransactionScans;

    /// Hands a changed row to logical replication, or a catalog's to the caches.
    ///
    /// # Errors
    /// Those of reading the catalogs and of writing pages.
    fn log_change(&self, relid: Oid, old: Option<&[Datum]>, new: Option<&[Datum]>) -> PgResult<()>;

    /// Whether the user may read these columns of a table, or all that it has, if none is named: messages show him no
    /// other values.
    ///
    /// # Errors
    /// Those of reading the catalogs.
    fn may_read(&self, relid: Oid, columns: &[i16]) -> PgResult<bool>;

    /// Whether a table's policies bind the current role, so that messages show none of its rows.
    ///
    /// # Errors
    /// Those of reading the catalogs.
    fn is_under_policies(&self, _relid: Oid) -> PgResult<bool> {
        Ok(false)
    }

    /// The current user.
    fn user(&self) -> Oid;

    /// Does something as another user.
    ///
    /// # Errors
    /// Those of what is done, and of reading the catalogs.
    fn as_user(&self, user: Oid, run: &mut dyn FnMut() -> PgResult<()>) -> PgResult<()>;

    /// Does something as the owner of a table.
    ///
    /// # Errors
    /// Those of what is done, and of reading the catalogs.
    fn as_owner_of(&self, relid: Oid, run: &mut dyn FnMut() -> PgResult<()>) -> PgResult<()>;

    /// Hands the next rows of a foreign table to `take`, and says whether there may be more. `cursor` is empty at first.
    ///
    /// # Errors
    /// Those of its wrapper, and of `take`.
    fn read_foreign(
        &self,
        read: &ForeignRead<'_>,
        cursor: &mut Option<u64>,
        take: &mut dyn FnMut(&[Datum]) -> PgResult<()>,
    ) -> PgResult<ForeignProgress>;

    /// Changes a row of a foreign table, and gives it as it is stored; nothing if no row has changed.
    ///
    /// # Errors
    /// Those of its wrapper.
    fn change_foreign(&self, change: &ForeignChange<'_>) -> PgResult<Option<Vec<Datum>>>;

    /// Runs something as the next command of the statement: `snapshot`, and what the transaction has changed since.
    ///
    /// # Errors
    /// Those of `run`.
    fn in_next_command(
        &self,
        snapshot: &Snapshot,
        run: &mut dyn FnMut(&ExecContext<'_>) -> PgResult<()>,
    ) -> PgResult<()>;

    /// Plans a statement that the executor has made up, a foreign key's action, with these parameter types. Plans may be
    /// kept as any others.
    ///
    /// # Errors
    /// `0A000` where that is not provided; those of analyzing and planning.
    fn plan_internal(&self, text: &str, param_types: &[Oid]) -> PgResult<Arc<Plan>> {
        let _ = (text, param_types);
        Err(PgError::unsupported("changing rows that foreign keys refer to"))
    }

    /// Starts such a plan, lends its execution to `run`, and finishes it. Returns what `run` does.
    ///
    /// # Errors
    /// Those of `run`.
    fn run_internal(
        &self,
        plan: &Arc<Plan>,
        params: &[Datum],
        run: &mut dyn FnMut(&mut crate::Execution) -> PgResult<bool>,
    ) -> PgResult<bool>;

    /// A foreign key's copies in the partitions whose detach is pending, which are then locked. They keep it.
    ///
    /// # Errors
    /// Those of locking and of reading the catalogs.
    fn keys_of_pending_partitions(&self, _key: &ForeignKey) -> PgResult<Vec<Arc<ForeignKey>>> {
        Ok(Vec::new())
    }

    /// What a table's rows must obey by now; nothing if it has been dropped.
    ///
    /// # Errors
    /// Those of reading the catalogs.
    fn rules_of(&self, relid: Oid) -> PgResult<Option<Arc<TableRules>>>;

    /// Compiles an expression over a table's row.
    ///
    /// # Errors
    /// Those of planning.
    fn compile(&self, expr: &Expr, desc: &TupleDesc) -> PgResult<RowEvaluator>;

    /// The events that wait for the end of the transaction.
    fn deferred(&self) -> &RefCell<DeferredEvents>;

    /// What a function may do; nothing if it is gone.
    ///
    /// # Errors
    /// Those of reading the catalogs.
    fn function_properties(&self, function: Oid) -> PgResult<Option<Properties>>;

    /// `redoubt.storage_pushdown`.
    fn pushdown_mode(&self) -> crate::PushdownMode;

    /// Whether `session_replication_role` is `replica`.
    fn is_replica(&self) -> bool;

    /// Whether a trigger fires under the session's `session_replication_role`.
    fn is_enabled(&self, trigger: &PgTrigger) -> bool;

    /// Whether a trigger's WHEN holds, or it has none.
    ///
    /// # Errors
    /// Those of the condition.
    fn condition_holds(&self, fired: &Fired<'_>) -> PgResult<bool>;

    /// Runs a trigger's function. One that fires before or instead of a change gives the row to go on with; nothing
    /// leaves the row alone.
    ///
    /// # Errors
    /// Those of its function; `0A000` where there is nobody to run it.
    fn fire(&self, fired: &Fired<'_>) -> PgResult<Option<Vec<Datum>>> {
        Err(PgError::unsupported(format!("trigger \"{}\"", fired.trigger.tgname)))
    }
}

/// An index open for new entries.
pub(crate) enum OpenIndex {
    /// Entries in the order of their keys' bytes.
    BTree(Arc<BTree>),
    /// Entries under keys that stand for several values.
    Gist(Arc<Gist>, Arc<GistColumns>),
    /// An entry for each key of a row.
    Gin(Arc<BTree>),
    /// An entry for each range of blocks.
    Brin(Brin),
    /// Vectors, in a graph or in lists.
    Nearest(Box<Nearest>),
}

impl Storage<'_> {
    /// An index for new entries.
    pub(crate) fn open_for_entries(&self, index: &IndexFacts) -> PgResult<OpenIndex> {
        Ok(match &index.form {
            IndexForm::Searched(columns) => OpenIndex::Gist(self.open_gist(index.storage)?, columns.clone()),
            IndexForm::Inverted(_) => OpenIndex::Gin(self.open_index(index.storage)?),
            IndexForm::Summarized(layout) => {
                OpenIndex::Brin(Brin { tree: self.open_index(index.storage)?, layout: layout.clone() })
            }
            &IndexForm::Nearest { method, class, .. } => {
                let tree = self.open_index(index.storage)?;
                OpenIndex::Nearest(Box::new(Nearest::new(tree, method, class, self.work.hash_bytes)))
            }
            _ => {
                let tree = self.open_index(index.storage)?;
                tree.set_deduplication(index.deduplicates);
                OpenIndex::BTree(tree)
            }
        })
    }

    /// A generalized search tree, by the number of its storage.
    pub(crate) fn open_gist(&self, storage: u32) -> PgResult<Arc<Gist>> {
        self.engine.gist(RelNode(storage))
    }

    /// A B-tree, by the number of its storage.
    pub(crate) fn open_index(&self, storage: u32) -> PgResult<Arc<BTree>> {
        self.engine.btree(RelNode(storage))
    }
}

/// An open table.
#[derive(Clone)]
pub struct OpenTable {
    /// Its rows.
    pub heap: Arc<Heap>,
    /// Its name, for messages.
    pub name: Arc<str>,
    /// Its schema's name, for messages.
    pub schema: Arc<str>,
    /// How full insertions make a page, in percent.
    pub fillfactor: u8,
    /// How its long values are stored.
    pub long_values: LongValues,
}

impl OpenTable {
    /// How rows are put into it.
    pub fn insert_options(&self) -> InsertOptions<'_> {
        InsertOptions { fillfactor: self.fillfactor, long_values: Some(&self.long_values), appends: false }
    }
}

impl ExecContext<'_> {
    /// Fails if the session was asked to stop.
    ///
    /// # Errors
    /// `57014` and the like.
    #[inline]
    pub(crate) fn check_for_interrupts(&self) -> PgResult<()> {
        self.storage.txn.backend().check_for_interrupts()
    }
}
