//! Ties an offloaded subtree's tasks to its statement: their memory is charged to the session, and the functions that
//! they call see the session's interrupts.

use datafusion::common::runtime::{JoinSetTracer, set_join_set_tracer};
use futures_util::future::BoxFuture;
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::interrupts::{Interruptible, WorkerContext};
use redoubt_txn::{Backend, Interrupt};
use std::any::Any;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

type TaskOutput = Box<dyn Any + Send>;

/// Makes the tasks that DataFusion spawns inherit the session context of the spawning task.
pub(crate) fn install_task_context_hook() {
    // The tracer is already installed if an earlier attempt to start the pool failed.
    let _installed = set_join_set_tracer(&SessionContextTracer);
}

/// Initialises a thread of the pool.
pub(crate) fn init_pool_thread() {
    redoubt_functions::memory::set_wait_hook(|wait| tokio::task::block_in_place(wait));
}

/// The conditions that stop an offloaded subtree's tasks: an interrupt of the session, or the end of the subtree's
/// execution.
///
/// Checking for interrupts alone would not be enough. The session clears an interrupt when it reports it, so a task may
/// miss it, and a task that never yields cannot be aborted from outside.
pub(crate) struct SubtreeInterrupts {
    backend: Arc<Backend>,
    is_stopped: AtomicBool,
}

impl SubtreeInterrupts {
    pub(crate) fn new(backend: Arc<Backend>) -> Arc<Self> {
        Arc::new(SubtreeInterrupts { backend, is_stopped: AtomicBool::new(false) })
    }

    /// Signals that no more rows are needed. Each task fails at its next interrupt check.
    pub(crate) fn stop_tasks(&self) {
        self.is_stopped.store(true, Ordering::Relaxed);
    }
}

impl Interruptible for SubtreeInterrupts {
    fn check(&self) -> PgResult<()> {
        if self.is_stopped.load(Ordering::Relaxed) {
            Err(query_canceled_error())
        } else {
            check_session_interrupts(&self.backend)
        }
    }
}

/// Fails if the session has a pending interrupt. The interrupt is not cleared; the session's own thread reports it.
pub(crate) fn check_session_interrupts(backend: &Backend) -> PgResult<()> {
    if !backend.interrupts().is_pending() {
        return redoubt_functions::memory::check_memory_limit();
    }
    Err(match backend.interrupts().is_raised(Interrupt::OutOfMemory) {
        true => redoubt_functions::memory::out_of_memory(),
        false => query_canceled_error(),
    })
}

fn query_canceled_error() -> PgError {
    PgError::new(code::QUERY_CANCELED, "canceling statement due to user request")
}

struct SessionContextTracer;

impl JoinSetTracer for SessionContextTracer {
    fn trace_future(&self, future: BoxFuture<'static, TaskOutput>) -> BoxFuture<'static, TaskOutput> {
        Box::pin(WorkerContext::from_current_thread().wrap_future(future))
    }

    fn trace_block(
        &self,
        work: Box<dyn FnOnce() -> TaskOutput + Send>,
    ) -> Box<dyn FnOnce() -> TaskOutput + Send> {
        let delegation = WorkerContext::from_current_thread();
        Box::new(move || delegation.run(work))
    }
}
