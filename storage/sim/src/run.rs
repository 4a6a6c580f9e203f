//! Runs one seed from start to finish and reports its outcome.

use std::cell::RefCell;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Once;

use crate::disk::FlushBug;
use crate::faults::{EventCoverage, Fault, FaultPlan};
use crate::scripts::Script;
use crate::trace::Trace;
use crate::world::World;

/// How long faults are injected.
const FAULT_PHASE_US: u64 = 1_000_000;

/// The bugs that are deliberately injected into a run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct InjectedBugs {
    /// The bug injected into the protocol's state machines.
    #[cfg(feature = "injected-bugs")]
    pub protocol: redoubt_protocol::InjectedBug,
    /// The flush bug injected into every node.
    pub flush: FlushBug,
}

/// The configuration of a run, apart from its seed.
#[derive(Clone, Debug, Default)]
pub struct Options {
    /// The faults to disable.
    pub disabled_faults: Vec<Fault>,
    /// Whether writers discard pages.
    pub has_page_discards: bool,
    /// Whether writers log compressed page images.
    pub has_compressed_images: bool,
    /// Whether most pages are rarely changed. The loss of a record then stays visible, because no later change to the
    /// same page hides it.
    pub has_cold_pages: bool,
    /// Whether all kinds of faults occur while small logs wrap around, for three times as long as usual.
    pub has_long_outages: bool,
    /// Like `has_long_outages`, with a volume that is twenty times as large as a log.
    pub has_large_volume: bool,
    /// The bugs to inject.
    pub injected_bugs: InjectedBugs,
    /// The script to run in place of random faults, if any.
    pub script: Option<Script>,
    /// Whether three of the six segments are tail (log-only) segments.
    pub has_tail_segments: bool,
    /// Whether all nodes share one small log, as in an embedded cluster, on a disk that also suffers corruption.
    pub nodes_share_one_log: bool,
    /// Whether the nodes' page jobs are delayed, as if another thread ran them.
    pub offloads_page_work: bool,
    /// Whether writers keep several batches in flight, as they do across zones.
    pub pipelines_write_batches: bool,
    /// Whether messages travel in bundles, as they do between members of the current release.
    pub bundles_messages: bool,
    /// Whether the run ends by checking that idle protection groups stop receiving messages.
    pub checks_idle_groups: bool,
    /// The number of segments in each group. Scripts and tail segments require six.
    pub copies: redoubt_protocol::CopyCount,
}

/// The outcome of a run.
#[derive(Debug)]
pub struct Outcome {
    /// The seed of the run.
    pub seed: u64,
    /// The faults that were enabled.
    pub plan: FaultPlan,
    /// How often each event occurred.
    pub coverage: EventCoverage,
    /// The number of simulation events handled.
    pub event_count: u64,
    /// The last lines of the trace, if it was kept in memory.
    pub trace: Vec<String>,
    /// The violation that was found, if any.
    pub failure: Option<String>,
}

thread_local! {
    static LAST_PANIC: RefCell<Option<String>> = const { RefCell::new(None) };
}

/// Installs a panic hook that captures the panics of simulated runs instead of printing them.
fn capture_panics() {
    static INSTALL_HOOK_ONCE: Once = Once::new();
    INSTALL_HOOK_ONCE.call_once(|| {
        let usual = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |info| {
            let is_ours = LAST_PANIC.with(|last| last.borrow().is_some());
            if !is_ours {
                return usual(info);
            }
            let place = info.location().map(|l| format!(" ({}:{})", l.file(), l.line())).unwrap_or_default();
            let text = info.payload_as_str().unwrap_or("a panic without words");
            LAST_PANIC.with(|last| *last.borrow_mut() = Some(format!("{text}{place}")));
        }));
    });
}

fn fault_plan(seed: u64, options: &Options) -> FaultPlan {
    let mut plan = match options.script {
        Some(_) => FaultPlan::scripted(seed),
        None if options.nodes_share_one_log => FaultPlan::with_shared_log(seed, &options.disabled_faults),
        None if options.has_long_outages || options.has_large_volume => {
            FaultPlan::with_long_outages(seed, &options.disabled_faults)
        }
        None => FaultPlan::from_seed(seed, &options.disabled_faults),
    };
    if options.has_tail_segments
        || matches!(
            options.script,
            Some(
                Script::FullSegmentsDown
                    | Script::Substitution
                    | Script::FullSegmentLags
                    | Script::LongAbsence
                    | Script::WrongBitInSubstitute
            )
        )
    {
        (plan.has_tail_segments, plan.nodes_share_one_log) = (true, false);
    }
    if options.script.is_some_and(|script| Script::SCRIPTS_WITH_SPARES.contains(&script)) {
        (plan.has_spare_hosts, plan.has_tail_segments) =
            (true, plan.has_tail_segments || !seed.is_multiple_of(3));
    }
    if options.script == Some(Script::SlowRefill) {
        plan.has_tail_segments |= seed.is_multiple_of(2);
    }
    if options.script == Some(Script::SlowLinksAndDisks) {
        plan.slowdown_factor = 100;
    }
    plan.has_page_discards = options.has_page_discards;
    plan.has_compressed_images = options.has_compressed_images;
    plan.has_cold_pages = options.has_cold_pages;
    plan.has_large_volume = options.has_large_volume;
    plan.has_long_outages |= matches!(
        options.script,
        Some(
            Script::Substitution
                | Script::FullSegmentLags
                | Script::LongAbsence
                | Script::SlowRefill
                | Script::WrongBitInSubstitute
        )
    );
    if plan.has_long_outages
        || matches!(
            options.script,
            Some(Script::NodesDownWhileLogsWrap | Script::LastCopyLeaves | Script::LastCopyIsDisplaced)
        )
    {
        (plan.has_cold_pages, plan.has_small_logs) = (true, true);
    }
    if options.script.is_some_and(|script| Script::DAMAGE_SCRIPTS.contains(&script)) {
        (plan.has_cold_pages, plan.has_small_logs, plan.has_tail_segments) = (true, true, true);
    }
    if options.script.is_some_and(|script| Script::EMBEDDED_SCRIPTS.contains(&script)) {
        // Use a large log, because wrapping around would by itself give the lagging segment its neighbours' page
        // images.
        (plan.nodes_share_one_log, plan.has_small_logs, plan.has_tail_segments) = (true, false, false);
    }
    plan.pipelines_write_batches = options.pipelines_write_batches;
    plan.bundles_messages = options.bundles_messages;
    plan.offloads_page_work = options.offloads_page_work;
    plan.copy_count = options.copies;
    plan
}

/// Runs the storage simulation for one seed.
pub fn run(seed: u64, options: &Options, trace: Trace) -> Outcome {
    capture_panics();
    let plan = fault_plan(seed, options);
    let mut world = World::new(seed, plan.clone(), options.injected_bugs.flush, trace);
    #[cfg(feature = "injected-bugs")]
    world.inject_bug(options.injected_bugs.protocol);
    LAST_PANIC.with(|last| *last.borrow_mut() = Some(String::new()));
    let result = catch_unwind(AssertUnwindSafe(|| {
        world.create_cluster();
        world.schedule_initial_events();
        match options.script {
            Some(script) => world.run_script(script),
            None if plan.has_long_outages => world.run_until(world.now_us + 3 * FAULT_PHASE_US),
            None => world.run_until(FAULT_PHASE_US),
        }
        if options.script.is_none() {
            world.check_liveness();
        }
        world.stop_faults_and_check();
        if options.checks_idle_groups {
            world.check_idle_groups();
        }
    }));
    let panic = LAST_PANIC.with(|last| last.borrow_mut().take());
    world.collect_host_counters();
    Outcome {
        seed,
        plan,
        coverage: world.coverage.clone(),
        event_count: world.events_handled,
        trace: world.trace.retained_lines(),
        failure: result.err().map(|_| panic.unwrap_or_default()),
    }
}

/// Disables one kind of fault after another, and keeps it disabled if the seed still fails. Returns the faults that can
/// all be disabled together without hiding the failure.
pub fn find_unneeded_faults(seed: u64, options: &Options) -> Vec<Fault> {
    let mut without = options.disabled_faults.clone();
    let plan = run(seed, options, Trace::Off).plan;
    for fault in plan.enabled_faults().collect::<Vec<_>>() {
        let mut fewer = without.clone();
        fewer.push(fault);
        let attempt = Options { disabled_faults: fewer.clone(), ..options.clone() };
        if run(seed, &attempt, Trace::Off).failure.is_some() {
            without = fewer;
        }
    }
    without
}
