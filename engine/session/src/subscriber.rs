//! The subscriber's side of logical replication: a thread that keeps one worker running for each enabled subscription
//! (`engine/session/README.md`).

mod apply;
mod branch;
mod initial_copy;
mod roles;
mod worker;

use crate::cluster::in_recovery;
use crate::functions::{
    FunctionTable, SrfTable, make_record, project_declared_columns, project_declared_row, rows_from_vec,
    session_functions, session_srfs,
};
use crate::instance::Instance;
use parking_lot::{Condvar, Mutex, MutexGuard};
use redoubt_catalog::rows::PgSubscription;
use redoubt_commands::ddl::subscription;
use redoubt_error::{PgError, PgResult};
use redoubt_functions::types::{INT4, INT8, OID, PG_LSN, TEXT, TIMESTAMPTZ};
use redoubt_functions::{CallContext, Datum, Oid, Rows, timestamp};
use redoubt_statement::branch_mode::BranchMode;
use redoubt_statement::env::StatementEnv as Env;
use redoubt_statement::settings::Parameter;
use redoubt_txn::Interrupt;
use redoubt_version::is_built_in;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The stack size of worker threads, the same as that of sessions.
const STACK_BYTES: usize = 16 << 20;

pub(crate) const BUILTINS: FunctionTable = session_functions! {
    "pg_stat_get_subscription_stats"(&Instance): subscription_statistics;
    "pg_stat_reset_subscription_stats"(&Instance): reset_subscription_statistics;
    "redoubt_mark_table_copied": mark_table_copied;
};

pub(crate) const SET_RETURNING_FUNCTIONS: SrfTable = session_srfs! {
    "pg_stat_get_subscription"(&Instance): pg_stat_get_subscription;
    "pg_show_replication_origin_status": origin_status_rows;
    "redoubt_subscription_errors"(&Instance): last_errors;
};

/// The state shared by the subscription launcher, the apply workers and the statistics views.
#[derive(Default)]
pub(crate) struct Subscriptions {
    state: Mutex<LauncherState>,
    state_changed: Condvar,
}

#[derive(Default)]
struct LauncherState {
    /// Whether a subscription exists or has existed, in which case DDL commits must wake the launcher.
    has_had_subscription: bool,
    is_wakeup_pending: bool,
    is_stopping: bool,
    status_by_subscription: BTreeMap<Oid, SubscriptionStatus>,
    last_errors: BTreeMap<Oid, WorkerFailure>,
}

/// The error that ended a worker.
struct WorkerFailure {
    error: PgError,
    at_us: i64,
    /// The OID and name, on the publisher, of the table whose change was being applied.
    table: Option<(Oid, String)>,
}

#[derive(Clone, Copy, Default)]
struct SubscriptionStatus {
    is_running: bool,
    pid: Option<i32>,
    /// The earliest time at which the worker may be restarted after a failure.
    restart_not_before: Option<Instant>,
    /// The LSN of the last message from the publisher, and the times when it was sent and received.
    last_message: Option<(u64, i64, i64)>,
    /// The last keepalive's LSN and time.
    last_keepalive: Option<(u64, i64)>,
    apply_error_count: i64,
    copy_errors: i64,
    /// The number of conflicts of each kind, indexed by [`Conflict`].
    conflict_counts: [i64; 4],
    stats_reset_us: Option<i64>,
}

/// The ways in which a replicated change can conflict with the subscriber's rows.
#[derive(Clone, Copy)]
enum Conflict {
    InsertExists,
    UpdateExists,
    UpdateMissing,
    DeleteMissing,
}

impl Subscriptions {
    /// Wakes the launcher after a transaction that changed the catalogs has committed, or a worker has ended.
    pub(crate) fn wake_launcher(&self) {
        let mut state = self.state.lock();
        if state.has_had_subscription {
            state.is_wakeup_pending = true;
            self.state_changed.notify_all();
        }
    }

    pub(crate) fn stop(&self) {
        self.state.lock().is_stopping = true;
        self.state_changed.notify_all();
    }

    fn with_status<T>(
        &self,
        subscription: Oid,
        change: impl FnOnce(&mut SubscriptionStatus) -> T,
    ) -> Option<T> {
        self.state.lock().status_by_subscription.get_mut(&subscription).map(change)
    }

    /// Waits until the launcher is woken or the retry interval has passed. Returns false if the server is stopping.
    fn wait_for_wakeup(&self, retry: Duration) -> bool {
        let mut state = self.state.lock();
        let patience = if state.status_by_subscription.is_empty() { Duration::MAX } else { retry };
        self.state_changed.wait_while_for(
            &mut state,
            |state| !state.is_wakeup_pending && !state.is_stopping,
            patience,
        );
        state.is_wakeup_pending = false;
        !state.is_stopping
    }
}

impl Instance {
    /// Starts the subscription launcher thread. Only a writer has one.
    ///
    /// # Errors
    /// Fails if the thread cannot be spawned.
    pub fn start_subscriptions(self: &Arc<Self>) -> std::io::Result<()> {
        if BranchMode::current().is_some() {
            return Ok(());
        }
        let (shared, instance) = (self.subscriptions.clone(), Arc::downgrade(self));
        // A prepared transaction may create the first subscription when it commits.
        shared.state.lock().has_had_subscription |=
            !self.shared.engine.txns().prepared_transactions().is_empty();
        let round = |instance: Arc<Instance>| {
            if let Err(error) = instance.launch_workers() {
                tracing::warn!(error = error.message(), "workers of subscriptions could not be started");
            }
            instance.wal_retrieve_retry_interval()
        };
        let body =
            move || while instance.upgrade().map(round).is_some_and(|retry| shared.wait_for_wakeup(retry)) {};
        std::thread::Builder::new().name("subscriptions".into()).spawn(body).map(drop)
    }

    /// Called before a statement creates, alters or drops a subscription. Clears its retry delay, and stops its worker
    /// if `stops_worker` is set.
    pub(crate) fn before_subscription_change(&self, subscription: Oid, stops_worker: bool) {
        self.subscriptions.state.lock().has_had_subscription = true;
        let pid = self.subscriptions.with_status(subscription, |status| {
            status.restart_not_before = None;
            status.pid
        });
        if let Some(pid) = pid.flatten().filter(|_| stops_worker) {
            self.interrupt(pid, Interrupt::Terminate, None);
        }
    }

    fn wal_retrieve_retry_interval(&self) -> Duration {
        Duration::from_millis(self.settings().int(Parameter::WalRetrieveRetryInterval) as u64)
    }

    fn launch_workers(self: &Arc<Self>) -> PgResult<()> {
        let (engine, settings) = (&self.shared.engine, self.settings());
        engine.pool().wait_durable(engine.txns().last_commit_lsn())?;
        let rows = crate::login::read_shared_catalogs(self, |catalog| catalog.scan::<PgSubscription>())?;
        let exists = |oid| rows.iter().any(|row| row.oid == oid);
        engine.txns().remove_stale_origins(|id| is_built_in(id) || exists(id))?;
        let mut state = self.subscriptions.state.lock();
        state.status_by_subscription.retain(|oid, status| exists(*oid) || status.is_running);
        state.last_errors.retain(|oid, _| exists(*oid));
        state.has_had_subscription |= !rows.is_empty();
        for row in rows {
            let running = state.status_by_subscription.values().filter(|status| status.is_running).count();
            let status = state.status_by_subscription.entry(row.oid).or_default();
            if !row.subenabled
                || status.is_running
                || status.restart_not_before.is_some_and(|time| time > Instant::now())
            {
                continue;
            }
            if running as i64 >= settings.int(Parameter::MaxLogicalReplicationWorkers) {
                tracing::warn!(
                    subscription = &*row.subname,
                    "no worker is free; see max_logical_replication_workers"
                );
                continue;
            }
            let (instance, thread) =
                (self.clone(), std::thread::Builder::new().name("apply".into()).stack_size(STACK_BYTES));
            thread
                .spawn(move || instance.run_worker(&row))
                .map_err(|error| PgError::internal(error.to_string()))?;
            status.is_running = true;
        }
        Ok(())
    }

    fn run_worker(self: Arc<Self>, row: &PgSubscription) {
        let has_failed = worker::run(&self, row).unwrap_or_else(|error| {
            redoubt_error::corruption::report_if_corruption(&error, None);
            tracing::warn!(subscription = &*row.subname, error = error.message(), "its worker has failed");
            true
        });
        let restart_not_before = has_failed.then(|| Instant::now() + self.wal_retrieve_retry_interval());
        self.subscriptions.with_status(row.oid, |status| {
            *status = SubscriptionStatus {
                is_running: false,
                pid: None,
                restart_not_before,
                last_message: None,
                last_keepalive: None,
                ..*status
            };
        });
        self.subscriptions.wake_launcher();
    }
}

fn mark_table_copied(env: &Env<'_>, _: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    let Datum::Lsn(lsn) = args[2] else { return Err(PgError::internal("a position is no pg_lsn")) };
    subscription::mark_table_copied(env.tx, args[0].as_str()?, args[1].as_oid()?, lsn).map(Datum::Bool)
}

fn timestamp_or_null(at_us: Option<i64>) -> Datum {
    at_us.map_or(Datum::Null, Datum::TimestampTz)
}

/// Whether a function's argument selects this subscription. NULL selects all subscriptions.
fn argument_selects_subscription(argument: &Datum, subscription: Oid) -> bool {
    !matches!(argument, Datum::Oid(other) if *other != subscription)
}

fn lock_launcher_state(instance: &Instance) -> MutexGuard<'_, LauncherState> {
    instance.subscriptions.state.lock()
}

fn last_errors(instance: &Instance, _: &Env<'_>, _: &CallContext<'_>, _: &[Datum]) -> PgResult<Rows> {
    let row = |(oid, WorkerFailure { error, at_us, table }): (&Oid, &WorkerFailure)| {
        make_record([
            ("subid", OID, Datum::Oid(*oid)),
            ("error_time", TIMESTAMPTZ, Datum::TimestampTz(*at_us)),
            ("remote_relid", OID, table.as_ref().map_or(Datum::Null, |(oid, _)| Datum::Oid(*oid))),
            (
                "remote_relname",
                TEXT,
                table.as_ref().map_or(Datum::Null, |(_, name)| Datum::text(name.as_str())),
            ),
            ("sqlstate", TEXT, Datum::text(error.code().as_str())),
            ("message", TEXT, Datum::text(error.message())),
            ("detail", TEXT, error.fields().detail.as_deref().map_or(Datum::Null, Datum::text)),
        ])
    };
    Ok(rows_from_vec(lock_launcher_state(instance).last_errors.iter().map(row).collect()))
}

fn pg_stat_get_subscription(
    instance: &Instance,
    env: &Env<'_>,
    context: &CallContext<'_>,
    args: &[Datum],
) -> PgResult<Rows> {
    let all = lock_launcher_state(instance).status_by_subscription.clone();
    let rows = all.iter().filter(|(oid, _)| argument_selects_subscription(&args[0], **oid)).filter_map(
        |(oid, status)| {
            Some(make_record([
                ("subid", OID, Datum::Oid(*oid)),
                ("relid", OID, Datum::Null),
                ("pid", INT4, Datum::Int4(status.pid?)),
                ("leader_pid", INT4, Datum::Null),
                ("worker_type", TEXT, Datum::text("apply")),
                (
                    "received_lsn",
                    PG_LSN,
                    status.last_message.map_or(Datum::Null, |(lsn, ..)| Datum::Lsn(lsn)),
                ),
                (
                    "last_msg_send_time",
                    TIMESTAMPTZ,
                    timestamp_or_null(status.last_message.map(|(_, sent_us, _)| sent_us)),
                ),
                (
                    "last_msg_receipt_time",
                    TIMESTAMPTZ,
                    timestamp_or_null(status.last_message.map(|(.., received_us)| received_us)),
                ),
                (
                    "latest_end_lsn",
                    PG_LSN,
                    status.last_keepalive.map_or(Datum::Null, |(lsn, _)| Datum::Lsn(lsn)),
                ),
                (
                    "latest_end_time",
                    TIMESTAMPTZ,
                    timestamp_or_null(status.last_keepalive.map(|(_, sent_us)| sent_us)),
                ),
            ]))
        },
    );
    project_declared_columns(env, context, rows.collect())
}

fn origin_status_rows(env: &Env<'_>, _: &CallContext<'_>, _: &[Datum]) -> PgResult<Rows> {
    let named = env.catalog.scan::<redoubt_catalog::rows::PgReplicationOrigin>()?;
    let named = named.into_iter().map(|row| (row.roident, row.roname.to_string()));
    let subscribed =
        env.catalog.scan::<PgSubscription>()?.into_iter().map(|row| (row.oid, format!("pg_{}", row.oid)));
    let txns = env.session_info.shared.engine.txns();
    let rows = named.chain(subscribed).filter(|_| !in_recovery(env.tx.settings)).map(|(id, name)| {
        Ok(make_record([
            ("local_id", OID, Datum::Oid(id)),
            ("external_id", TEXT, Datum::text(name)),
            ("remote_lsn", PG_LSN, Datum::Lsn(txns.origin_progress(id)?)),
            ("local_lsn", PG_LSN, Datum::Null),
        ]))
    });
    Ok(rows_from_vec(rows.collect::<PgResult<_>>()?))
}

fn subscription_statistics(
    instance: &Instance,
    env: &Env<'_>,
    context: &CallContext<'_>,
    args: &[Datum],
) -> PgResult<Datum> {
    let status = instance.subscriptions.with_status(args[0].as_oid()?, |status| *status).unwrap_or_default();
    let count = |conflict: Conflict| Datum::Int8(status.conflict_counts[conflict as usize]);
    project_declared_row(
        env,
        context,
        make_record([
            ("subid", OID, args[0].clone()),
            ("apply_error_count", INT8, Datum::Int8(status.apply_error_count)),
            ("sync_error_count", INT8, Datum::Int8(status.copy_errors)),
            ("confl_insert_exists", INT8, count(Conflict::InsertExists)),
            ("confl_update_exists", INT8, count(Conflict::UpdateExists)),
            ("confl_update_missing", INT8, count(Conflict::UpdateMissing)),
            ("confl_delete_missing", INT8, count(Conflict::DeleteMissing)),
            // These are always 0: rows do not record their origin, and a change fails at its first duplicate key.
            ("confl_update_origin_differs", INT8, Datum::Int8(0)),
            ("confl_delete_origin_differs", INT8, Datum::Int8(0)),
            ("confl_multiple_unique_conflicts", INT8, Datum::Int8(0)),
            ("stats_reset", TIMESTAMPTZ, timestamp_or_null(status.stats_reset_us)),
        ]),
    )
}

fn reset_subscription_statistics(
    instance: &Instance,
    env: &Env<'_>,
    _: &CallContext<'_>,
    args: &[Datum],
) -> PgResult<Datum> {
    for row in env
        .catalog
        .scan::<PgSubscription>()?
        .iter()
        .filter(|row| argument_selects_subscription(&args[0], row.oid))
    {
        let mut state = lock_launcher_state(instance);
        state.last_errors.remove(&row.oid);
        let status = state.status_by_subscription.entry(row.oid).or_default();
        status.conflict_counts = Default::default();
        (status.apply_error_count, status.copy_errors, status.stats_reset_us) =
            (0, 0, Some(timestamp::now_us()));
    }
    Ok(Datum::Void)
}
