//! VACUUM's last step, which truncates the empty pages at a table's end.
//!
//! Truncation needs an exclusive lock, so it is done in batches, and other sessions can use the table between batches.

use std::time::{Duration, Instant};

use redoubt_access::{Heap, VacuumStats};
use redoubt_catalog::Relation;
use redoubt_error::PgResult;
use redoubt_statement::transaction::Transaction;
use redoubt_txn::{LockMode, LockOutcome, LockTag, LockWait};

/// VACUUM always tries to truncate a table that ends in at least this many empty pages (PostgreSQL's
/// `REL_TRUNCATE_MINIMUM`). Fewer pages suffice if they make up `1 / TRUNCATE_FRACTION_DIVISOR` of the table.
const TRUNCATE_MINIMUM_PAGES: u32 = 1000;
const TRUNCATE_FRACTION_DIVISOR: u32 = 16;
/// The maximum number of pages truncated per lock acquisition.
const MAX_PAGES_PER_LOCK: u32 = 1024;
/// How many times acquiring the exclusive lock is retried between batches, once every `RETRY_INTERVAL`, as in
/// PostgreSQL.
const LOCK_RETRIES: u32 = 100;
const RETRY_INTERVAL: Duration = Duration::from_millis(50);

/// Truncates the table's empty tail if no other session is using the table and enough pages are empty to justify the
/// lock. Returns the number of pages removed.
pub(super) fn truncate_tail(
    tx: Transaction<'_>,
    relation: &Relation,
    stats: &VacuumStats,
    heap: &Heap,
) -> PgResult<u32> {
    // DDL and the large-object functions use the catalogs without locking them, so no lock keeps other sessions out.
    if relation.is_built_in() {
        return Ok(0);
    }
    let empty = stats.empty_tail_pages;
    if empty < TRUNCATE_MINIMUM_PAGES && empty < stats.total_pages / TRUNCATE_FRACTION_DIVISOR {
        return Ok(0);
    }
    let (txn, mut removed) = (tx.txn(), 0);
    let tag = LockTag::Relation { database: relation.database, relation: relation.oid };
    while removed < empty {
        // This also loads the pages into the buffer pool before the table is locked.
        let batch = heap.count_empty_tail_blocks(MAX_PAGES_PER_LOCK.min(empty - removed))?;
        let retries = if removed == 0 { 0 } else { LOCK_RETRIES };
        let outcome = if batch == 0 { LockOutcome::NotAvailable } else { try_lock(tx, tag, retries)? };
        if outcome == LockOutcome::NotAvailable {
            break;
        }
        let (cut, lsn) = heap.truncate_empty_tail(batch)?;
        // Release the lock early, because readers take every lock that is still held at commit. They do not need this
        // one: the blocks stay readable there, and contain no row visible to their snapshots.
        if outcome == LockOutcome::Acquired {
            txn.manager().locks().release_before_txn_end(txn.backend(), tag, LockMode::AccessExclusive);
        }
        // Wait only now, so that queries can read the table even while there is no write quorum.
        txn.manager().space().pool().wait_durable(lsn)?;
        removed += cut;
        if cut < MAX_PAGES_PER_LOCK {
            break;
        }
    }
    if removed > 0 {
        heap.save_free_space()?;
    }
    Ok(removed)
}

fn try_lock(tx: Transaction<'_>, tag: LockTag, mut retries: u32) -> PgResult<LockOutcome> {
    loop {
        tx.session_info.backend.check_for_interrupts()?;
        let outcome = tx.txn().lock(tag, LockMode::AccessExclusive, LockWait::NoWait)?;
        if outcome != LockOutcome::NotAvailable || retries == 0 {
            return Ok(outcome);
        }
        retries -= 1;
        let until = Instant::now() + RETRY_INTERVAL;
        redoubt_buffer::run_blocking(|| tx.session_info.backend.interrupts().wait(Some(until), || false));
    }
}
