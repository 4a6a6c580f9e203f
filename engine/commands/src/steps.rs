//! Commands that take several transactions: VACUUM, CLUSTER and those with CONCURRENTLY.

use redoubt_error::PgResult;
use redoubt_statement::transaction::Transaction;

/// A series of transactions. Ending one takes `&mut`, so nothing borrowed from it reaches the next.
pub trait Steps {
    /// The current transaction.
    fn tx(&self) -> Transaction<'_>;
    /// Commits it. The command's answer is held until the commit is durable.
    fn commit(&mut self) -> PgResult<()>;
    /// Undoes it.
    fn abort(&mut self);
}
