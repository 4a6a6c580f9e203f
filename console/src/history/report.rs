//! Builds the report on a period of the history, limited to what the requesting role may see.

use super::store::{IntervalSummary, TIERS, TextPageCache, WEEK_S};
use super::summary::{Dimension, Metric, PeriodSummary, StatementKey, StatementStats, add_saturating};
use super::{ActivitySample, LoadHistory, PROPAGATION_DELAY_S, TextKey, collect_texts};
use redoubt_error::PgResult;
use serde::Deserialize;
use serde_json::{Value, json};
use std::cell::RefCell;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The possible widths of a chart's bars, in seconds. Summaries are stored for intervals of several lengths. Each width
/// is a multiple of every such length below it, so that no summary is split between bars.
const BAR_WIDTHS_S: [u64; 11] = [1, 2, 5, 10, 30, 60, 180, 600, 1200, 3600, 7200];
const MAX_BARS: u64 = 120;
const MAX_CHART_LAYERS: usize = 9;
const MAX_TOP_STATEMENTS: usize = 25;
const PERCENTILES: [u8; 3] = [50, 95, 99];

/// The charts, as (name, numerator, denominator, factor). Each plots the ratio of two measures times the factor.
const CHART_DEFINITIONS: [(&str, Metric, Metric, f64); 17] = [
    ("connections", Metric::Connections, Metric::ClientSampleCount, 1.0),
    ("errors_per_s", Metric::FailedStatements, Metric::ClientSampleCount, 1.0),
    ("deadlocks_per_s", Metric::Deadlocks, Metric::ClientSampleCount, 1.0),
    ("commits_per_s", Metric::Commits, Metric::ElapsedMs, 1e3),
    ("statement_ms", Metric::CallTimeUs, Metric::Calls, 1e-3),
    ("commit_ms", Metric::CommitWaitUs, Metric::CommitWaits, 1e-3),
    ("processor_percent", Metric::CpuPermille, Metric::SampleCount, 0.1),
    ("memory_bytes", Metric::MemoryKb, Metric::SampleCount, 1024.0),
    ("cache_hit_percent", Metric::CacheHits, Metric::BufferPoolRequests, 100.0),
    ("storage_reads_per_s", Metric::StorageReads, Metric::ElapsedMs, 1e3),
    ("lag_ms", Metric::ReplicationLagUs, Metric::ReaderSampleCount, 1e-3),
    ("free_disk_bytes", Metric::FreeDiskMb, Metric::SampleCount, 1_048_576.0),
    ("backlog_ms", Metric::BulkWriteBacklogUs, Metric::WriterSampleCount, 1e-3),
    ("throttled_by_quorum", Metric::QuorumThrottleUs, Metric::ElapsedMs, 1e-3),
    ("throttled_by_coalescing", Metric::CoalescingThrottleUs, Metric::ElapsedMs, 1e-3),
    ("throttled_by_reader", Metric::ReaderThrottleUs, Metric::ElapsedMs, 1e-3),
    ("throttled_by_archive", Metric::ArchiveThrottleUs, Metric::ElapsedMs, 1e-3),
];

#[derive(Deserialize)]
pub(crate) struct Period {
    pub window_s: u64,
    /// The end of the period, or `None` for the current time.
    pub to_s: Option<u64>,
}

/// The sort order and search filter of the Top SQL list.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct TopSqlOptions {
    pub sort: TopSqlOrder,
    /// Search words. Each must occur in the statement's text, role or database, ignoring case.
    pub search: String,
}

/// The sort key of the Top SQL list. The order is descending.
#[derive(Clone, Copy, Default, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum TopSqlOrder {
    #[default]
    Load,
    Calls,
    TotalTime,
    MeanTime,
    RowsPerCall,
}

/// The privileges of the role that requests a report.
#[derive(Deserialize)]
pub(crate) struct ViewerPrivileges {
    /// Whether the role has the privileges of `pg_read_all_stats`.
    pub sees_all: bool,
    /// The roles whose statements the viewer may see.
    pub roles: BTreeMap<u32, String>,
    pub databases: BTreeMap<u32, String>,
}

/// A time period divided into chart bars of equal width. Each bar begins at a multiple of that width, so that its
/// height does not change as the period moves. The last bar may cover less time.
struct ChartBars {
    from_s: u64,
    to_s: u64,
    bar_width_s: u64,
    summaries: Vec<PeriodSummary>,
}

/// One layer of the stacked load chart.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum ChartLayer {
    Named(String),
    Statement(StatementKey),
    Others,
}

type TextLookup<'a> = &'a dyn Fn(TextKey) -> PgResult<Option<String>>;

impl TopSqlOrder {
    fn sort_key(self, figures: &StatementStats) -> (u128, u64) {
        let per_call = |sum: u64| (u128::from(sum) << 32).checked_div(figures.calls.into()).unwrap_or(0);
        let first = match self {
            Self::Load => figures.sample_count().into(),
            Self::Calls => figures.calls.into(),
            Self::TotalTime => figures.time_us.into(),
            Self::MeanTime => per_call(figures.time_us),
            Self::RowsPerCall => per_call(figures.rows),
        };
        (first, figures.time_us)
    }
}

impl ViewerPrivileges {
    fn can_see_role(&self, role: u32) -> bool {
        self.sees_all || self.roles.contains_key(&role)
    }
}

impl LoadHistory {
    pub(crate) fn build_report(
        &self,
        viewer: &ViewerPrivileges,
        period: &Period,
        by: Dimension,
        top: &TopSqlOptions,
        now_s: u64,
    ) -> PgResult<Value> {
        let recent = self.recent_samples();
        let mut bars = self.build_chart_bars(&recent, period, now_s.saturating_sub(PROPAGATION_DELAY_S))?;
        for summary in &mut bars.summaries {
            summary.statements.retain(|key, _| viewer.can_see_role(key.0));
            summary.load.retain(|key, _| key.0 == by && viewer.can_see_role(key.1));
        }
        let (texts, read) = (collect_texts(&recent), RefCell::new(TextPageCache::new()));
        let text_of = |key| self.look_up_text(&texts, &mut read.borrow_mut(), key);
        Ok(json!({
            "from_s": bars.from_s, "to_s": bars.to_s, "bar_s": bars.bar_width_s, "bars": bars.summaries.len(),
            "cores": std::thread::available_parallelism().map_or(1, usize::from),
            "layers": bars.chart_layers(viewer, by, &text_of)?,
            "statements": bars.top_sql_rows(viewer, top, &text_of)?,
            "charts": viewer.sees_all.then(|| bars.metric_charts()),
            "percentiles_ms": viewer.sees_all.then(|| bars.percentiles_ms()),
        }))
    }

    pub(crate) fn plan_text(
        &self,
        viewer: &ViewerPrivileges,
        of: StatementKey,
        plan: u32,
    ) -> PgResult<Option<String>> {
        if viewer.can_see_role(of.0) {
            self.look_up_text(
                &collect_texts(&self.recent_samples()),
                &mut TextPageCache::new(),
                (of, Some(plan)),
            )
        } else {
            Ok(None)
        }
    }

    fn look_up_text(
        &self,
        recent: &BTreeMap<TextKey, &str>,
        read: &mut TextPageCache,
        key: TextKey,
    ) -> PgResult<Option<String>> {
        recent.get(&key).map_or_else(|| self.saved_text(key, read), |text| Ok(Some(text.to_string())))
    }

    fn build_chart_bars(
        &self,
        recent: &[Arc<ActivitySample>],
        period: &Period,
        now_s: u64,
    ) -> PgResult<ChartBars> {
        let oldest_s = now_s.saturating_sub(WEEK_S);
        let to_s = period.to_s.unwrap_or(now_s).min(now_s).max(oldest_s + 1);
        let from_s = to_s.saturating_sub(period.window_s.max(1)).max(oldest_s);
        let bar_s =
            BAR_WIDTHS_S.into_iter().find(|bar_s| bar_s * MAX_BARS >= to_s - from_s).unwrap_or(WEEK_S);
        let kept = TIERS.iter().filter(|tier| from_s + tier.retention_s >= now_s);
        let tier = kept
            .reduce(|finer, tier| if tier.interval_s <= bar_s { tier } else { finer })
            .unwrap_or(&TIERS[0]);
        let within = |from_s, to_s| {
            let [from, to] = [from_s, to_s].map(|at_s: u64| recent.partition_point(|one| one.at_s < at_s));
            &recent[from..to]
        };
        let mut bars = ChartBars::new(from_s, to_s, bar_s.max(tier.interval_s), now_s);
        let mut is_in_memory = bar_s < TIERS[0].interval_s && tier.interval_s == TIERS[0].interval_s;
        for at_s in (bars.from_s..bars.to_s).step_by(tier.interval_s as usize) {
            let (mut step, seconds) = (self.read_interval(tier, at_s)?, within(at_s, at_s + tier.interval_s));
            is_in_memory = is_in_memory && are_all_samples_in_memory(&step, seconds);
            for second in seconds.iter().filter(|second| second.at_s < now_s) {
                step.add(second);
            }
            bars.add(at_s, &step.summary);
        }
        if is_in_memory {
            bars = ChartBars::new(from_s, to_s, bar_s, now_s);
            within(bars.from_s, bars.to_s).iter().for_each(|second| bars.add(second.at_s, &second.summary));
        }
        Ok(bars)
    }
}

/// Whether every sample included in a saved interval summary is still among the in-memory samples in `seconds`.
fn are_all_samples_in_memory(step: &IntervalSummary, seconds: &[Arc<ActivitySample>]) -> bool {
    step.summary.measures.keys().all(|instance| {
        let own = seconds.iter().filter(|second| second.source.0 == *instance);
        step.summary.metric_total(instance, Metric::SampleCount)
            <= own.filter(|one| step.includes_sample(one)).count() as u64
    })
}

impl ChartBars {
    fn new(from_s: u64, to_s: u64, bar_width_s: u64, now_s: u64) -> Self {
        let (from_s, to_s) = (from_s - from_s % bar_width_s, to_s.next_multiple_of(bar_width_s).min(now_s));
        Self {
            from_s,
            to_s,
            bar_width_s,
            summaries: vec![PeriodSummary::default(); (to_s - from_s).div_ceil(bar_width_s) as usize],
        }
    }

    fn add(&mut self, at_s: u64, summary: &PeriodSummary) {
        self.summaries[((at_s - self.from_s) / self.bar_width_s) as usize].add(summary);
    }

    /// Returns the layers of the load chart, heaviest first, each with its sample count per bar. The last layer has no
    /// name and sums up the remainder.
    fn chart_layers(
        &self,
        viewer: &ViewerPrivileges,
        by: Dimension,
        text_of: TextLookup<'_>,
    ) -> PgResult<Vec<Value>> {
        let (mut layers, none) = (BTreeMap::new(), || vec![0; self.summaries.len()]);
        for (bar, summary) in self.summaries.iter().enumerate() {
            let statements = summary.statements.iter().filter(|_| by == Dimension::Statement);
            let statements =
                statements.map(|(key, figures)| (key.0, ChartLayer::Statement(*key), figures.sample_count()));
            let values = summary.load.iter().map(|((_, role, value), samples)| {
                let name =
                    if by == Dimension::Role { name_for_oid(&viewer.roles, *role) } else { value.clone() };
                (*role, ChartLayer::Named(name), *samples)
            });
            for (role, layer, samples) in statements.chain(values).filter(|part| part.2 > 0) {
                let layer = if role == 0 { ChartLayer::Others } else { layer };
                add_saturating(&mut layers.entry(layer).or_insert_with(none)[bar], samples);
            }
        }
        let mut others = layers.remove(&ChartLayer::Others);
        let mut layers = Vec::from_iter(layers);
        layers.sort_by_cached_key(|(_, bars)| Reverse(bars.iter().copied().fold(0, u64::saturating_add)));
        for (_, bars) in layers.split_off(MAX_CHART_LAYERS.min(layers.len())) {
            others
                .get_or_insert_with(none)
                .iter_mut()
                .zip(bars)
                .for_each(|(sum, more)| add_saturating(sum, more));
        }
        layers.extend(others.map(|bars| (ChartLayer::Others, bars)));
        let describe = |(layer, samples)| {
            let name = match layer {
                ChartLayer::Named(name) => Some(name),
                ChartLayer::Statement(key) => Some(query_text(key, text_of)?),
                ChartLayer::Others => None,
            };
            Ok(json!({ "name": name, "samples": samples }))
        };
        layers.into_iter().map(describe).collect()
    }

    /// Returns the rows of the Top SQL list. Each plan is listed with the time of the last chart bar in which the plan
    /// was seen.
    fn top_sql_rows(
        &self,
        viewer: &ViewerPrivileges,
        top: &TopSqlOptions,
        text_of: TextLookup<'_>,
    ) -> PgResult<Vec<Value>> {
        let mut all = BTreeMap::<StatementKey, (StatementStats, BTreeMap<u32, u64>)>::new();
        for (bar, summary) in (0..).zip(&self.summaries) {
            for (key, figures) in summary.statements.iter().filter(|(key, _)| key.0 != 0) {
                let (total, plans) = all.entry(*key).or_default();
                total.add(figures);
                plans.extend(figures.plan.map(|plan| (plan, self.from_s + bar * self.bar_width_s)));
            }
        }
        let mut all = Vec::from_iter(&all);
        all.sort_by_cached_key(|(_, (figures, _))| Reverse(top.sort.sort_key(figures)));
        let (search, mut rows) = (top.search.to_lowercase(), Vec::new());
        let words = BTreeSet::from_iter(search.split_whitespace());
        for (key, (figures, plans)) in all {
            if rows.len() == MAX_TOP_STATEMENTS {
                break;
            }
            let (text, role, database) = (
                query_text(*key, text_of)?,
                name_for_oid(&viewer.roles, key.0),
                name_for_oid(&viewer.databases, key.1),
            );
            let searched = format!("{text} {role} {database}").to_lowercase();
            if !words.iter().all(|word| searched.contains(*word)) {
                continue;
            }
            rows.push(json!({
                "usesysid": key.0, "datid": key.1, "query_id": key.2.to_string(), "query": text,
                "role": role, "database": database,
                "samples": figures.sample_count(), "waits": figures.waits, "plans": plans,
                "calls": figures.calls, "time_us": figures.time_us, "rows": figures.rows,
            }));
        }
        Ok(rows)
    }

    /// Returns, for each latency percentile, a value per bar, or null for a bar in which no statement finished.
    fn percentiles_ms(&self) -> Value {
        Value::from_iter(PERCENTILES.map(|percent| {
            let line = self
                .summaries
                .iter()
                .map(|summary| summary.latency_percentile_us(percent).map(|us| us as f64 / 1e3));
            (format!("p{percent}"), Value::from_iter(line))
        }))
    }

    /// Returns, for each chart and instance, a value per bar, or null for a bar without measurements.
    fn metric_charts(&self) -> Value {
        let instances =
            BTreeSet::from_iter(self.summaries.iter().flat_map(|summary| summary.measures.keys()));
        Value::from_iter(CHART_DEFINITIONS.map(|(name, sum, per, factor)| {
            let line = |instance: &str| {
                Value::from_iter(self.summaries.iter().map(|summary| {
                    let [sum, per] = [sum, per].map(|measure| summary.metric_total(instance, measure) as f64);
                    (per > 0.0).then(|| sum / per * factor)
                }))
            };
            (name, Value::from_iter(instances.iter().map(|instance| (*instance, line(instance)))))
        }))
    }
}

fn name_for_oid(names: &BTreeMap<u32, String>, oid: u32) -> String {
    names.get(&oid).cloned().unwrap_or_else(|| format!("dropped (OID {oid})"))
}

fn query_text(key: StatementKey, text_of: TextLookup<'_>) -> PgResult<String> {
    Ok(text_of((key, None))?.unwrap_or_else(|| format!("<the text of query {} is no longer kept>", key.2)))
}
