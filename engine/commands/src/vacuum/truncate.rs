//! VACUUM's last step: it gives up the empty pages at a table's end.
//!
//! That needs an exclusive lock, so it is done in batches, and other sessions may use the table between them.

use std::time::{Duration, Instant};

use redoubt_access::{Heap, VacuumStats};
use redoubt_catalog::Relation;
use redoubt_error::PgResult;
use redoubt_statement::transaction::Transaction;
use redoubt_txn::{LockMode, LockOutcome, LockTag, LockWait};

/// PostgreSQL's `REL_TRUNCATE_MINIMUM` and `REL_TRUNCATE_FRACTION`.
const ENOUGH_PAGES: u32 = 1000;
const ENOUGH_FRACTION: u32 = 16;
/// Pages that go while the lock is held once.
const BATCH_PAGES: u32 = 1024;
/// After a batch, the lock is asked for so many times and at this interval, as in PostgreSQL.
const LOCK_RETRIES: u32 = 100;
const RETRY_INTERVAL: Duration = Duration::from_millis(50);

/// Truncates if nobody else is using the table, and enough pages are empty to be worth the lock. Returns how many have gone.
pub(super) fn truncate_tail(
    tx: Transaction<'_>,
    relation: &Relation,
    stats: &VacuumStats,
    heap: &Heap,
) -> PgResult<u32> {
    let empty = stats.empty_tail_pages;
    if empty < ENOUGH_PAGES && empty < stats.pages / ENOUGH_FRACTION {
        return Ok(0);
    }
    let (txn, mut removed) = (tx.txn(), 0);
    let tag = LockTag::Relation { database: relation.database, relation: relation.oid };
    while removed < empty {
        // This reads the pages into the pool before the table is locked.
        let batch = heap.count_empty_tail(BATCH_PAGES.min(empty - removed))?;
        let retries = if removed == 0 { 0 } else { LOCK_RETRIES };
        let outcome = if batch == 0 { LockOutcome::NotAvailable } else { try_lock(tx, tag, retries)? };
        if outcome == LockOutcome::NotAvailable {
            break;
        }
        let cut = heap.truncate_empty_tail(batch)?;
        // Readers take the locks that are held at the commit. They need none for this: the blocks stay readable there, and
        // hold no row that any of their snapshots sees.
        if outcome == LockOutcome::Acquired {
            txn.manager().locks().release_early(txn.backend(), tag, LockMode::AccessExclusive);
        }
        removed += cut;
        if cut < BATCH_PAGES {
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
        tx.facts.backend.check_for_interrupts()?;
        let outcome = tx.txn().lock(tag, LockMode::AccessExclusive, LockWait::NoWait)?;
        if outcome != LockOutcome::NotAvailable || retries == 0 {
            return Ok(outcome);
        }
        retries -= 1;
        let until = Instant::now() + RETRY_INTERVAL;
        redoubt_buffer::blocking(|| tx.facts.backend.interrupts().wait(Some(until), || false));
    }
}
