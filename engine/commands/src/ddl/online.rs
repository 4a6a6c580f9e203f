//! The online rewrite behind REPACK (CONCURRENTLY) and ALTER TABLE CONCURRENTLY (decision 113).
//!
//! It is one transaction. The plain statement's code changes the catalogs, which nobody else sees yet, while its strong
//! locks are deferred and its work on rows is only noted. This module then copies the tables, catches up with their
//! writers, and takes the locks for the last round.

pub(crate) mod alter;
mod rows;
mod table;

use crate::ddl::columns::alter_type::{check_no_new_dependents, set_sequence_type};
use crate::steps::TransactionSteps;
use crate::vacuum::{PHASE_CATCH_UP, PHASE_SWAPPING, RewriteCommand, start_rewrite_progress};
use redoubt_error::{PgError, PgResult, code};
use redoubt_exec::SessionInterface;
use redoubt_functions::Oid;
use redoubt_statement::modes::{OnlineTableWork, OnlineWork};
use redoubt_statement::scope::StatementScope;
use redoubt_statement::transaction::Transaction;
use redoubt_txn::DeferredLocks;
use redoubt_txn::progress::ProgressParam;
use std::time::{Duration, Instant};
use table::OnlineTable;

/// The rewrite has caught up when a round takes no longer than this.
const SHORT_ROUND: Duration = Duration::from_millis(50);
/// How long it waits for the tables' users, blocking nobody, before it catches up again.
const MAX_WAIT_FOR_USERS: Duration = Duration::from_secs(1);
/// How long it makes new transactions wait while it tries to get its locks.
const MAX_WAIT_FOR_LOCKS: Duration = Duration::from_millis(80);
/// How long the last round may take. After that it releases the locks, and is an ordinary round.
const MAX_LOCKED_ROUND: Duration = Duration::from_millis(80);
/// How often that may happen before the rewrite gives up.
const MAX_OVERLONG_ROUNDS: u32 = 30;
/// How long the application runs undisturbed after a failed attempt.
const PAUSE_BETWEEN_ATTEMPTS: Duration = Duration::from_millis(300);
/// The pauses before each change of a row, which are tried in turn while the rounds do not get shorter.
const WRITER_DELAYS_US: [u64; 6] = [20, 100, 500, 2_000, 5_000, 10_000];

/// Runs `change_catalogs` in a new transaction, and then does online the work on rows that it has noted. The
/// transaction stays open, and holds all the locks that the plain statement would.
pub(crate) fn rewrite_online(
    steps: &mut dyn TransactionSteps,
    command: RewriteCommand,
    change_catalogs: impl FnOnce(Transaction<'_>) -> PgResult<()>,
) -> PgResult<()> {
    // The default isolation level would keep the first snapshot, and could make the rewrite fail or others with it.
    steps.tx().ensure_transaction()?;
    steps.commit()?;
    let tx = steps.tx();
    tx.start_transaction("read committed")?;
    let locks = tx.txn().defer_strong_locks();
    tx.state.modes.online_work.replace(Some(OnlineWork::default()));
    let changed = change_catalogs(tx);
    let work = tx.state.modes.online_work.take().unwrap_or_default();
    changed?;
    redoubt_buffer::run_blocking(|| {
        check_disk_space(tx, &work)?;
        let (mut tables, mut shown) = (Vec::new(), None);
        for (table, of_table) in work.tables {
            drop(shown.take());
            shown =
                Some(start_rewrite_progress(&StatementScope::current(tx)?, command, table, of_table.order)?);
            tables.push(OnlineTable::start(tx, table, of_table)?);
        }
        tx.session_info.backend.progress.set(ProgressParam::CLUSTER_PHASE, PHASE_CATCH_UP);
        catch_up_and_lock(tx, &locks, &mut tables)?;
        drop(locks);
        tx.session_info.backend.progress.set(ProgressParam::CLUSTER_PHASE, PHASE_SWAPPING);
        tables.into_iter().try_for_each(|table| table.finish(tx))?;
        let scope = StatementScope::current(tx)?;
        for &(table, attnum) in &work.retyped_columns {
            check_no_new_dependents(&scope, table, attnum)?;
        }
        work.sequences
            .iter()
            .try_for_each(|&(sequence, type_oid)| set_sequence_type(&scope, sequence, type_oid))
    })
}

/// Whether the running statement is changing the catalogs for an online rewrite.
pub(crate) fn is_noting_work(tx: Transaction<'_>) -> bool {
    tx.state.modes.online_work.borrow().is_some()
}

/// If the running statement is an online rewrite, lets `note` add to its work on a table, and returns true. The caller
/// must then leave the table's rows alone.
pub(crate) fn note_work(tx: Transaction<'_>, table: Oid, note: impl FnOnce(&mut OnlineTableWork)) -> bool {
    let mut work = tx.state.modes.online_work.borrow_mut();
    work.as_mut().map(|work| note(work.tables.entry(table).or_default())).is_some()
}

/// Like [`note_work`], for a table that needs new storage or a new index.
pub(crate) fn note_copy(tx: Transaction<'_>, table: Oid) -> bool {
    note_work(tx, table, |work| work.needs_copy = true)
}

/// Refuses work on rows that an online rewrite cannot put off.
pub(crate) fn check_not_online(tx: Transaction<'_>, work: &str) -> PgResult<()> {
    match is_noting_work(tx) {
        true => Err(PgError::unsupported(format!("ALTER TABLE CONCURRENTLY that has to {work}"))),
        false => Ok(()),
    }
}

fn check_disk_space(tx: Transaction<'_>, work: &OnlineWork) -> PgResult<()> {
    let Some(check) = tx.session_info.shared.disk_space_check.get() else { return Ok(()) };
    let (scope, mut packed_bytes) = (StatementScope::current(tx)?, 0);
    for (table, _) in work.tables.iter().filter(|(_, work)| work.needs_copy) {
        let rows_bytes = scope.open(*table)?.heap.estimate_packed_bytes(tx.txn())?;
        // The new indexes have no size yet. A quarter of the rows' is typical.
        packed_bytes += rows_bytes + rows_bytes / 4 * scope.relation(*table)?.indexes.len() as u64;
    }
    check(packed_bytes).map_err(|message| PgError::new(code::DISK_FULL, message))
}

/// Returns once the deferred locks are held and every change is applied.
fn catch_up_and_lock(
    tx: Transaction<'_>,
    locks: &DeferredLocks<'_>,
    tables: &mut [OnlineTable],
) -> PgResult<()> {
    let (backend, mut overlong_rounds) = (&tx.session_info.backend, 0);
    while overlong_rounds < MAX_OVERLONG_ROUNDS {
        // Nobody is slowed while this waits.
        tables.iter().for_each(|table| table.slow_writers(Duration::ZERO));
        let are_users_brief = locks.wait_for_users(MAX_WAIT_FOR_USERS)?;
        catch_up(tx, tables)?;
        if !are_users_brief {
            continue;
        }
        // The last round must not wait for the write throttle.
        let mut exemption = Some(tx.session_info.shared.engine.pool().throttle_and_begin_exemption()?);
        let mut held = locks.try_acquire(MAX_WAIT_FOR_LOCKS)?;
        if held.is_some() {
            let deadline = Instant::now() + MAX_LOCKED_ROUND;
            run_round(tx, tables, &mut || {
                if Instant::now() > deadline {
                    (held, exemption) = (None, None);
                }
                backend.check_for_interrupts()
            })?;
            overlong_rounds += 1;
        }
        drop(exemption);
        if let Some(held) = held {
            held.keep();
            return Ok(());
        }
        backend.interrupts().wait(Some(Instant::now() + PAUSE_BETWEEN_ATTEMPTS), || false);
        backend.check_for_interrupts()?;
    }
    Err(outrun_error())
}

fn outrun_error() -> PgError {
    PgError::new(code::OBJECT_IN_USE, "the table is changed faster than its rewrite can follow")
        .hint("Try again when there are fewer writes.")
}

/// Runs rounds until one is short. Slows the writers if they outrun it.
fn catch_up(tx: Transaction<'_>, tables: &mut [OnlineTable]) -> PgResult<()> {
    let (mut previous, mut delays_us) = (None, WRITER_DELAYS_US.into_iter());
    loop {
        let began = Instant::now();
        run_round(tx, tables, &mut || tx.session_info.backend.check_for_interrupts())?;
        let took = began.elapsed();
        if took <= SHORT_ROUND {
            return Ok(());
        }
        if previous.replace(took).is_some_and(|previous: Duration| took > previous * 3 / 4) {
            let delay = delays_us.next().map(Duration::from_micros).ok_or_else(outrun_error)?;
            tables.iter().for_each(|table| table.slow_writers(delay));
        }
    }
}

/// Applies the changes that have committed since the last round.
fn run_round(
    tx: Transaction<'_>,
    tables: &mut [OnlineTable],
    tick: &mut dyn FnMut() -> PgResult<()>,
) -> PgResult<()> {
    tables.iter_mut().try_for_each(|table| table.catch_up(tx, tick))
}
