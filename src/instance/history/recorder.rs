//! Turns each sample of session activity into one second of the console's history.

use crate::datadir::topology::Topology;
use crate::instance::metrics::process::resident_kb;
use redoubt_buffer::{BufferPool, PoolStats};
use redoubt_client::ThrottleCause;
use redoubt_console::history::{
    ActivitySample, LoadHistory, Metric, PAGE_BYTES, PeriodSummary, SampleSource, StatementKey,
    StatementStats, TextKey, now_s,
};
use redoubt_session::Instance;
use redoubt_session::cluster::{Role, cpu_percent};
use redoubt_session::history::{CapturedPlan, HistoryKey, Observation, Observer};
use redoubt_session::settings::Parameter;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::{Arc, mpsc};
use std::time::Instant;

/// The maximum number of activity samples that are queued while the history recorder is blocked. Further samples are
/// dropped.
const MAX_QUEUED_OBSERVATIONS: usize = 120;
/// The interval after which the text of a statement or plan that is still in use is written to the history again.
const TEXT_RESEND_INTERVAL_S: u64 = 60;
/// The interval after which a statement's plan is printed again.
const PLAN_REFRESH_INTERVAL_S: u64 = 10;
const MAX_PLANS_PER_S: usize = 8;

type MetricValues = Vec<(Metric, u64)>;

/// Returns the instance's name in the history.
pub(super) fn instance_name(instance: &Instance, directory: &Path) -> String {
    let settings = instance.settings();
    let name = match settings.text(Parameter::InstanceName) {
        // A standby's volume already contains the history of the primary's instances.
        _ if matches!(Topology::detect(directory), Ok(Topology::Standby(..))) => "standby",
        "" => "writer",
        name => name,
    };
    name.into()
}

/// Starts the recorder's thread, which exits when the result is dropped.
pub(super) fn start(
    instance: &Arc<Instance>,
    pool: &BufferPool,
    directory: &Path,
    name: &str,
    history: Arc<LoadHistory>,
) -> io::Result<Observer> {
    let (instance, (queue, queued)) = (Arc::downgrade(instance), mpsc::sync_channel(MAX_QUEUED_OBSERVATIONS));
    let mut recorder = LoadHistoryRecorder {
        source: (name.into(), now_s()),
        text_sent_at: BTreeMap::new(),
        last_printed_plans: BTreeMap::new(),
    };
    let run = move || {
        // Skip the first observation, which is taken before the instance has a role.
        for (at_s, observation, measures) in queued.into_iter().skip(1) {
            let Some(instance) = instance.upgrade() else { return };
            history.record_sample(recorder.build_sample(&instance, at_s, &observation, measures));
        }
    };
    std::thread::Builder::new()
        .name("redoubt-history".into())
        .stack_size(redoubt_wire::STACK_BYTES)
        .spawn(run)?;
    let mut meter = MetricsReader {
        pool: pool.clone(),
        directory: directory.into(),
        last_pool_stats: (Instant::now(), pool.stats()),
        throttled_us: [0; 4],
    };
    Ok(Box::new(move |instance, observation| {
        let measures = meter.read(instance, &observation);
        let _lost = queue.try_send((now_s(), observation, measures));
    }))
}

struct MetricsReader {
    pool: BufferPool,
    directory: PathBuf,
    last_pool_stats: (Instant, PoolStats),
    /// The total times for which writes had been throttled, in microseconds, as of the last reading.
    throttled_us: [u64; 4],
}

impl MetricsReader {
    fn read(&mut self, instance: &Instance, seen: &Observation) -> MetricValues {
        let (then, before) =
            std::mem::replace(&mut self.last_pool_stats, (Instant::now(), self.pool.stats()));
        let (now, pool) = &self.last_pool_stats;
        let (hits, fetched) =
            (pool.hits.saturating_sub(before.hits), pool.pages_fetched - before.pages_fetched);
        let reader = instance
            .cluster()
            .map(|cluster| cluster.status().local_member)
            .filter(|own| own.role == Role::Reader);
        let disk = rustix::fs::statvfs(&self.directory);
        let mut measures = vec![
            (Metric::SampleCount, 1),
            (Metric::ElapsedMs, (*now - then).as_millis() as u64),
            (Metric::ClientSampleCount, 1),
            (Metric::Connections, seen.connection_count),
            (Metric::FailedStatements, seen.errors),
            (Metric::Deadlocks, seen.deadlocks),
            (Metric::Commits, seen.commit_count),
            (Metric::Calls, seen.statements.values().map(|one| one.calls).sum()),
            (Metric::CallTimeUs, seen.statements.values().map(|one| one.time_us).sum()),
            (Metric::CommitWaits, seen.commit_waits),
            (Metric::CommitWaitUs, seen.commit_wait_us),
            (Metric::CpuPermille, (cpu_percent() * 10.0).round() as u64),
            (Metric::MemoryKb, resident_kb().unwrap_or(0)),
            (Metric::CacheHits, hits),
            (
                Metric::BufferPoolRequests,
                hits + fetched + pool.file_cache_hits.saturating_sub(before.file_cache_hits),
            ),
            (Metric::StorageReads, fetched),
            (Metric::ReaderSampleCount, reader.is_some().into()),
            (Metric::ReplicationLagUs, reader.map_or(0, |own| own.lag_us)),
            (Metric::FreeDiskMb, disk.map_or(0, |disk| disk.f_bavail.saturating_mul(disk.f_frsize) >> 20)),
        ];
        if let Some(throttle) = self.pool.volume().throttle_status() {
            let before_us = std::mem::replace(&mut self.throttled_us, throttle.waited_us_by_cause);
            let since_us = |cause: ThrottleCause| {
                throttle.waited_us_by_cause[cause as usize] - before_us[cause as usize]
            };
            measures.extend([
                (Metric::WriterSampleCount, 1),
                (Metric::BulkWriteBacklogUs, throttle.backlog_us),
                (Metric::QuorumThrottleUs, since_us(ThrottleCause::DurabilityLag)),
                (Metric::CoalescingThrottleUs, since_us(ThrottleCause::Coalescing)),
                (Metric::ReaderThrottleUs, since_us(ThrottleCause::Reader)),
                (Metric::ArchiveThrottleUs, since_us(ThrottleCause::ArchiveLag)),
            ]);
        }
        measures
    }
}

struct LoadHistoryRecorder {
    source: SampleSource,
    /// When each statement or plan text was last written to the history.
    text_sent_at: BTreeMap<TextKey, u64>,
    /// When each statement's plan was last printed, and the plan's hash unless printing failed.
    last_printed_plans: BTreeMap<StatementKey, (u64, Option<u32>)>,
}

impl LoadHistoryRecorder {
    fn build_sample(
        &mut self,
        instance: &Arc<Instance>,
        at_s: u64,
        seen: &Observation,
        measures: MetricValues,
    ) -> ActivitySample {
        let name = self.source.0.clone();
        let mut summary = summarize_observation(seen, &name);
        measures.into_iter().for_each(|(measure, amount)| summary.add_metric(&name, measure, amount));
        let mut texts = self.attach_plans(instance, at_s, seen, &mut summary);
        self.text_sent_at.retain(|_, then_s| then_s.abs_diff(at_s) < TEXT_RESEND_INTERVAL_S);
        texts.retain(|(key, _)| *self.text_sent_at.entry(*key).or_insert(at_s) == at_s);
        ActivitySample { at_s, source: self.source.clone(), summary, texts }
    }

    /// Attaches plans to the sampled statements, starting with the most expensive statement. Returns the statements'
    /// texts and the texts of the newly printed plans.
    fn attach_plans(
        &mut self,
        instance: &Arc<Instance>,
        at_s: u64,
        seen: &Observation,
        summary: &mut PeriodSummary,
    ) -> Vec<(TextKey, String)> {
        self.last_printed_plans.retain(|_, (then_s, _)| then_s.abs_diff(at_s) < 2 * PLAN_REFRESH_INTERVAL_S);
        let (mut rows, mut texts, mut printed) = (Vec::from_iter(&mut summary.statements), Vec::new(), 0);
        rows.sort_by_key(|(_, figures)| Reverse(figures.total_time_us()));
        for (&key, figures) in rows {
            let statement = HistoryKey { user: key.0, database: key.1, query_id: key.2 };
            let Some(observed) = seen.statements.get(&statement) else { continue };
            texts.push(((key, None), observed.text.to_string()));
            let is_due = self
                .last_printed_plans
                .get(&key)
                .is_none_or(|(then_s, _)| then_s.abs_diff(at_s) >= PLAN_REFRESH_INTERVAL_S);
            if let Some(plan) = observed.plan.as_ref().filter(|_| is_due && printed < MAX_PLANS_PER_S) {
                printed += 1;
                let (hash, text) = print_plan(instance, &statement, plan).unzip();
                self.last_printed_plans.insert(key, (at_s, hash));
                texts.extend(text.map(|text| ((key, hash), text)));
            }
            // The next call of a rare statement may come after its plan has expired.
            if is_due || figures.calls <= 1 {
                instance.request_plan_capture(&statement);
            }
            figures.plan = self.last_printed_plans.get(&key).and_then(|(_, hash)| *hash);
        }
        texts
    }
}

fn summarize_observation(seen: &Observation, instance: &str) -> PeriodSummary {
    let key = |statement: &HistoryKey| StatementKey(statement.user, statement.database, statement.query_id);
    let mut summary = PeriodSummary::default();
    for (statement, one) in &seen.statements {
        let figures = StatementStats {
            calls: one.calls,
            time_us: one.time_us,
            rows: one.rows,
            ..StatementStats::default()
        };
        summary.statements.insert(key(statement), figures);
    }
    for session in &seen.sessions {
        let wait = session.wait_event.map_or("CPU".into(), |(kind, event)| format!("{kind}:{event}"));
        let client = session.client.map_or("local".into(), |address| address.to_string());
        summary.add_sample(key(&session.statement), &wait, &session.application, &client, instance);
    }
    seen.latencies.buckets().for_each(|(time_us, count)| summary.add_latency(time_us, count));
    summary.keep_top_entries();
    summary
}

/// Returns a plan's hash and text, or `None` if the plan refers to a dropped or uncommitted object. A panic is caught
/// here, and has already been logged.
fn print_plan(
    instance: &Arc<Instance>,
    statement: &HistoryKey,
    plan: &CapturedPlan,
) -> Option<(u32, String)> {
    let (hash, mut text) =
        catch_unwind(AssertUnwindSafe(|| instance.print_plan(statement, plan))).ok()?.ok()??;
    if text.len() > PAGE_BYTES {
        text = format!("{}…", &text[..text.floor_char_boundary(PAGE_BYTES)]);
    }
    Some((hash as u32, text))
}
