//! `pg_cron`: a thread on the writer that starts jobs when they are due. All of its persistent state is in tables
//! (`engine/session/README.md`).

pub(crate) mod functions;
pub(crate) mod run;
mod tables;

use crate::instance::Instance;
use parking_lot::{Condvar, Mutex};
use redoubt_error::{PgError, PgResult};
use redoubt_extensions::CronSchedule;
use redoubt_functions::timestamp::now_us;
use redoubt_functions::timezone::Zone;
use redoubt_statement::branch_mode::BranchMode;
use redoubt_statement::settings::{Parameter, zone_by_name};
use redoubt_txn::{Interrupt, Xid, XidState};
use std::collections::{BTreeMap, BTreeSet};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;
use tables::Job;

/// The stack size of scheduler and job threads, the same as that of sessions.
const STACK_BYTES: usize = 16 << 20;
/// How often the scheduler checks the clock, the configuration, and transactions that have changed jobs. This check
/// reads no tables.
const TICK_INTERVAL_US: i64 = 200_000;
/// How long the scheduler waits after it could not read or write the `pg_cron` tables.
const RETRY_DELAY_US: i64 = 5_000_000;
/// How late a run can still start, if it was missed in a pause or a jump of the clock.
const MAX_MISSED_RUN_AGE_US: i64 = 60_000_000;
/// If the clock advances by less than this between two ticks, every run that was due meanwhile still takes place.
const MIN_CLOCK_JUMP_US: i64 = 300_000_000;

/// State shared by the scheduler, its jobs and sessions.
#[derive(Default)]
pub(crate) struct Scheduler {
    state: Mutex<SchedulerState>,
    state_changed: Condvar,
}

#[derive(Default)]
struct SchedulerState {
    /// When the scheduler next reads the job tables.
    next_read_us: Option<i64>,
    retry_not_before_us: i64,
    /// Runs that were due before this time are skipped, including those that a restore or a backtrack has undone.
    schedules_start_us: i64,
    /// The wall-clock time at the last tick.
    last_tick_us: i64,
    is_reading_jobs: bool,
    /// Whether this writer has read the job tables since it started, and since the clock was last corrected forward.
    has_read_jobs: bool,
    /// Whether the clock has jumped forward, by less than a correction, since the job tables were read.
    has_clock_jumped: bool,
    /// Transactions that have changed `cron.job` and are not known to have ended.
    modifying_xids: BTreeSet<Xid>,
    /// The running jobs, with the process IDs of their sessions.
    running_jobs: BTreeMap<i64, Option<i32>>,
    seen_reload_count: u32,
}

impl SchedulerState {
    fn schedule_job_table_read(&mut self, at_us: Option<i64>) {
        self.next_read_us = self.next_read_us.into_iter().chain(at_us).min();
    }

    /// Detects a jump of the wall clock, which invalidates the due times computed before it.
    fn detect_clock_jump(&mut self, now_us: i64) {
        let passed_us = now_us - std::mem::replace(&mut self.last_tick_us, now_us);
        if !(0..CronSchedule::MAX_CLOCK_JUMP_US).contains(&passed_us) {
            (self.next_read_us, self.retry_not_before_us, self.has_read_jobs) =
                (Some(0), 0, self.has_read_jobs && passed_us < 0);
        } else if passed_us >= MIN_CLOCK_JUMP_US {
            (self.next_read_us, self.has_clock_jumped) = (Some(0), true);
        }
    }

    fn schedule_retry(&mut self, error: &PgError) {
        tracing::warn!(error = error.message(), "pg_cron could not use its tables");
        (self.next_read_us, self.retry_not_before_us) = (Some(0), now_us() + RETRY_DELAY_US);
    }
}

impl Instance {
    /// Starts the scheduler if `shared_preload_libraries` includes `pg_cron`. Only a writer has a scheduler.
    ///
    /// As in pg_cron, runs that were due while there was no writer are skipped. A paused cluster counts as running, so
    /// a writer that `ends_pause` starts the runs for which it is late.
    ///
    /// # Errors
    /// Fails if the thread cannot be spawned.
    pub fn start_cron(self: &Arc<Self>, ends_pause: bool) -> std::io::Result<()> {
        if !self.settings().preloads_library("pg_cron") || BranchMode::current().is_some() {
            return Ok(());
        }
        let modifying_xids =
            self.shared.engine.txns().prepared_transactions().iter().map(|prepared| prepared.xid).collect();
        let schedules_start_us = if ends_pause { i64::MIN } else { now_us() };
        *self.cron.state.lock() = SchedulerState {
            next_read_us: Some(0),
            schedules_start_us,
            modifying_xids,
            ..SchedulerState::default()
        };
        let instance = Arc::downgrade(self);
        let body = move || {
            while let Some(instance) = instance.upgrade().filter(|instance| !instance.is_stopping()) {
                instance.cron_tick();
            }
        };
        std::thread::Builder::new().name("cron".into()).stack_size(STACK_BYTES).spawn(body).map(drop)
    }

    /// Returns the next time at which a scheduled job needs this instance to be running. Returns a time in the past
    /// while a job is running or the next time is unknown.
    pub fn next_job_us(&self) -> Option<i64> {
        let state = self.cron.state.lock();
        let is_idle =
            !state.is_reading_jobs && state.modifying_xids.is_empty() && state.running_jobs.is_empty();
        if is_idle { state.next_read_us } else { Some(0) }
    }

    fn cron_tick(self: &Arc<Self>) {
        let (txns, is_promoted) = (self.shared.engine.txns(), !self.settings().bool(Parameter::InHotStandby));
        let mut state = self.cron.state.lock();
        state.detect_clock_jump(now_us());
        let before = (state.modifying_xids.len(), state.seen_reload_count);
        state.modifying_xids.retain(|xid| matches!(txns.xid_state(*xid), Ok(XidState::Running(_))));
        state.seen_reload_count = self.reload_count();
        if before != (state.modifying_xids.len(), state.seen_reload_count) {
            state.schedule_job_table_read(Some(0));
        }
        let next_us = state.next_read_us.filter(|_| is_promoted);
        let wait_us = next_us
            .map_or(TICK_INTERVAL_US, |at_us| at_us.max(state.retry_not_before_us) - state.last_tick_us);
        if wait_us > 0 {
            self.cron
                .state_changed
                .wait_for(&mut state, Duration::from_micros(wait_us.min(TICK_INTERVAL_US).cast_unsigned()));
            return;
        }
        (state.next_read_us, state.is_reading_jobs) = (None, true);
        let running = state.running_jobs.clone();
        drop(state);
        let result = catch_panic(|| self.launch_due_jobs(&running));
        let mut state = self.cron.state.lock();
        state.is_reading_jobs = false;
        match result {
            Ok(next_us) => state.schedule_job_table_read(next_us),
            Err(error) => state.schedule_retry(&error),
        }
    }

    /// Starts the jobs that are due, and returns when the next remaining job is due. It is called again whenever a job
    /// ends.
    fn launch_due_jobs(self: &Arc<Self>, running: &BTreeMap<i64, Option<i32>>) -> PgResult<Option<i64>> {
        let settings = self.settings();
        let launches = settings.bool(Parameter::CronLaunchActiveJobs);
        let state = self.cron.state.lock();
        let (has_read, has_clock_jumped) = (state.has_read_jobs, state.has_clock_jumped);
        let now = now_us();
        let start_us = state.schedules_start_us.clamp(now - MAX_MISSED_RUN_AGE_US, now);
        drop(state);
        let jobs = tables::with_cron_transaction(self, |tx| {
            tables::resolve_orphaned_runs(tx, |job| running.contains_key(&job))?;
            if !has_read {
                tables::skip_missed_runs(tx, start_us, |_| true)?;
            } else if has_clock_jumped {
                let until_us = now - MAX_MISSED_RUN_AGE_US;
                tables::skip_missed_runs(tx, until_us, |schedule| !schedule.has_fixed_time_of_day())?;
            }
            tables::reset_future_job_progress(tx)?;
            tables::read_jobs(tx, launches)
        })?;
        let mut state = self.cron.state.lock();
        (state.has_read_jobs, state.has_clock_jumped) = (true, false);
        drop(state);
        let jobs = jobs.unwrap_or_default();
        for pid in
            running.iter().filter(|(id, _)| jobs.iter().all(|job| job.id != **id)).filter_map(|(_, pid)| *pid)
        {
            self.interrupt(pid, Interrupt::Cancel, None);
        }
        let zone = zone_by_name(settings.text(Parameter::CronTimezone)).unwrap_or_else(Zone::utc);
        let mut waiting: Vec<(i64, Job)> = Vec::new();
        for job in jobs.into_iter().filter(|job| !running.contains_key(&job.id)) {
            let Some(after_us) = job.runs_done_until_us else { continue };
            match CronSchedule::parse(&job.schedule)
                .and_then(|schedule| schedule.next_run_time(after_us, zone.clone()))
            {
                Ok(due_us) => waiting.extend(due_us.map(|due_us| (due_us, job))),
                Err(error) => {
                    tracing::warn!(job = job.id, error = error.message(), "a job cannot be scheduled")
                }
            }
        }
        waiting.sort_by_key(|(due_us, _)| *due_us);
        let room = (settings.int(Parameter::CronMaxRunningJobs) as usize).saturating_sub(running.len());
        for (due_us, job) in waiting.into_iter().take(room) {
            if due_us > now_us() {
                return Ok(Some(due_us));
            }
            self.launch_job(job, due_us)?;
        }
        Ok(None)
    }

    fn launch_job(self: &Arc<Self>, job: Job, due_us: i64) -> PgResult<()> {
        let (instance, id) = (self.clone(), job.id);
        let body = move || {
            let result = catch_panic(|| run::run(&instance, &job, due_us));
            let mut state = instance.cron.state.lock();
            state.running_jobs.remove(&id);
            match result {
                Err(error) if !instance.is_stopping() => state.schedule_retry(&error),
                _ => state.schedule_job_table_read(Some(0)),
            }
            instance.cron.state_changed.notify_all();
        };
        let mut state = self.cron.state.lock();
        let thread = std::thread::Builder::new().name("cron job".into()).stack_size(STACK_BYTES);
        thread.spawn(body).map_err(|error| PgError::internal(error.to_string()))?;
        state.running_jobs.insert(id, None);
        Ok(())
    }
}

/// Converts a panic into an error. The panic has already been logged, and must not stop the scheduling of jobs
/// permanently.
fn catch_panic<T>(work: impl FnOnce() -> PgResult<T>) -> PgResult<T> {
    catch_unwind(AssertUnwindSafe(work)).unwrap_or_else(|_| Err(PgError::internal("an invariant was broken")))
}
