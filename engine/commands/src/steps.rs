//! Support for commands that span several transactions: VACUUM, CLUSTER and those with CONCURRENTLY.

use redoubt_error::PgResult;
use redoubt_statement::transaction::Transaction;

/// A series of transactions run by one command. Ending a transaction requires `&mut`, so nothing borrowed from it can
/// be used in the next one.
pub trait TransactionSteps {
    /// Returns the current transaction.
    fn tx(&self) -> Transaction<'_>;
    /// Commits the current transaction. The command's response is delayed until the commit is durable.
    fn commit(&mut self) -> PgResult<()>;
    /// Aborts the current transaction.
    fn abort(&mut self);
}
