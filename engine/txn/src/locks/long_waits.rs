//! Reports lock waits that last longer than the deadlock timeout (`log_lock_waits`).

use std::sync::Arc;

use crate::backend::Backend;
use crate::locks::{LastLockWait, LockManager};
use crate::transaction::Txn;

/// The callback that receives reports of long lock waits. It is called on the waiting thread, with no latch or lock
/// table mutex held.
pub type LongLockWaitCallback = Arc<dyn Fn(LongWaitReport) + Send + Sync>;

/// A report about a long wait.
pub struct LongWaitReport {
    /// The log message, naming the process, the lock, and the time waited.
    pub message: String,
    /// The process IDs of the lock's holders and of its waiters, or `None` if the lock has been granted.
    pub holder_and_waiter_pids: Option<(Vec<i32>, Vec<i32>)>,
    /// The row that is being waited for, if any.
    pub row: Option<RowWait>,
}

/// The row that causes a transaction to wait for another.
#[derive(Clone, Copy, Debug)]
pub struct RowWait {
    /// The operation that the waiting transaction is attempting.
    pub action: RowAction,
    /// OID of the table.
    pub table_oid: u32,
    /// The row's block.
    pub block: u32,
    /// The row's slot within the block.
    pub slot: u16,
}

/// The operation for which a transaction has to wait for a row.
#[derive(Clone, Copy, Debug)]
pub enum RowAction {
    /// Updating the row.
    Update,
    /// Deleting the row.
    Delete,
    /// Locking the row.
    Lock,
    /// Following the row to a later version.
    Recheck,
    /// Inserting a key that must be unique.
    Insert {
        /// If the waiting transaction is inserting a key into an index, that index's file number.
        index_file_number: Option<u32>,
    },
    /// Checking an exclusion constraint against the row.
    CheckExclusion,
}

#[derive(Default)]
pub(crate) struct LockWaitLogState {
    pub(crate) callback: Option<LongLockWaitCallback>,
    awaited_row: Option<RowWait>,
}

impl Txn {
    /// Runs `wait`, attributing any long lock waits that it logs to `row`.
    #[cold]
    pub fn with_awaited_row<T>(&self, row: RowWait, wait: impl FnOnce() -> T) -> T {
        self.backend().wait_log.lock().awaited_row = Some(row);
        let result = wait();
        self.backend().wait_log.lock().awaited_row = None;
        result
    }
}

impl LockManager {
    /// Reports the backend's current or last lock wait, if `log_lock_waits` is on. `action` is the verb phrase of the
    /// message.
    pub(super) fn log_wait(&self, backend: &Backend, action: &str, is_granted: bool) {
        let logging = backend.wait_log.lock();
        let (Some(log), row) = (logging.callback.clone(), logging.awaited_row) else { return };
        drop(logging);
        let LastLockWait { tag, mode, since, .. } = backend.last_lock_wait();
        let (pid, mode, waited_ms) = (backend.pid(), mode.name(), since.elapsed().as_secs_f64() * 1e3);
        let holders_and_queue = (!is_granted).then(|| {
            let shard = self.lock_shard(tag);
            let Some(lock) = shard.get(&tag) else { return Default::default() };
            let queue = Vec::from_iter(lock.queue.iter().map(|waiter| waiter.backend.pid()));
            let mut holders = Vec::from_iter(lock.holders().map(|(holder, _)| holder.pid()));
            holders.dedup();
            holders.retain(|holder| !queue.contains(holder));
            (holders, queue)
        });
        let message = format!("process {pid} {action} {mode} on {tag} after {waited_ms:.3} ms");
        log(LongWaitReport { message, holder_and_waiter_pids: holders_and_queue, row });
    }
}
