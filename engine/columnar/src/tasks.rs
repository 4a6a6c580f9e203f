//! The tasks of a subtree work for its statement: their memory is the session's, and its interrupts reach their functions.

use crate::heap_scan::check_pending;
use datafusion::common::runtime::{JoinSetTracer, set_join_set_tracer};
use futures_util::future::BoxFuture;
use redoubt_error::PgResult;
use redoubt_functions::interrupts::{Delegation, Interruptible};
use redoubt_txn::Backend;
use std::any::Any;
use std::sync::Arc;

type Output = Box<dyn Any + Send>;

/// For the first task of a subtree. Called on the session's thread.
pub(crate) fn delegation(backend: Arc<Backend>) -> Delegation {
    Delegation::new(Arc::new(PendingInterrupts(backend)))
}

/// Has the tasks that DataFusion starts inherit from the one that starts them.
pub(crate) fn install_tracer() {
    // It is there already if the pool could not be started before.
    let _installed = set_join_set_tracer(&Inheritance);
}

/// For each thread of the pool.
pub(crate) fn prepare_thread() {
    redoubt_functions::memory::set_wait_hook(|wait| tokio::task::block_in_place(wait));
}

struct PendingInterrupts(Arc<Backend>);

impl Interruptible for PendingInterrupts {
    fn check(&self) -> PgResult<()> {
        check_pending(&self.0)
    }
}

struct Inheritance;

impl JoinSetTracer for Inheritance {
    fn trace_future(&self, future: BoxFuture<'static, Output>) -> BoxFuture<'static, Output> {
        Box::pin(Delegation::inherit().task(future))
    }

    fn trace_block(&self, work: Box<dyn FnOnce() -> Output + Send>) -> Box<dyn FnOnce() -> Output + Send> {
        let delegation = Delegation::inherit();
        Box::new(move || delegation.run(work))
    }
}
