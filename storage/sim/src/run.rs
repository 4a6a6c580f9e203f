//! One seed from beginning to end, and what came of it.

use std::cell::RefCell;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Once;

use crate::disk::FlushBug;
use crate::faults::{Coverage, Fault, FaultPlan};
use crate::scripts::Script;
use crate::trace::Trace;
use crate::world::World;

/// How long faults go on.
const FAULTS_US: u64 = 1_000_000;

/// What is wrong with the machines on purpose.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Wrong {
    /// A wrong variant of the protocol's machines.
    #[cfg(feature = "planted-bugs")]
    pub planted: redoubt_protocol::Planted,
    /// A mistake about flushes in every node.
    pub flush: FlushBug,
}

/// What a run is made of, besides its seed.
#[derive(Clone, Debug, Default)]
pub struct Options {
    /// Faults that are left out.
    pub without: Vec<Fault>,
    /// Whether writers discard pages.
    pub has_discards: bool,
    /// Whether most pages are seldom changed, so that no later record makes up for a lost one.
    pub has_cold_pages: bool,
    /// What is wrong on purpose.
    pub wrong: Wrong,
    /// What happens, when it is told by a script.
    pub script: Option<Script>,
    /// Whether three of the six segments are tails.
    pub has_tails: bool,
    /// Whether all nodes share one small log, as in an embedded cluster, and its disk also rots.
    pub shares_log: bool,
    /// Whether another thread does the nodes' work on pages, and takes its time.
    pub shares_work: bool,
    /// Whether writers keep several batches under way, as they do across zones.
    pub pipelines: bool,
    /// Whether groups fall idle at the end.
    pub idles: bool,
    /// Segments in each group. Scripts and tails need six.
    pub copies: redoubt_protocol::Copies,
}

/// What came of a run.
#[derive(Debug)]
pub struct Outcome {
    /// The seed.
    pub seed: u64,
    /// The faults it had.
    pub plan: FaultPlan,
    /// What happened, counted.
    pub coverage: Coverage,
    /// Events handled.
    pub events: u64,
    /// The newest lines of the trace, when they were kept.
    pub trace: Vec<String>,
    /// What was found to be wrong.
    pub failure: Option<String>,
}

thread_local! {
    static LAST_PANIC: RefCell<Option<String>> = const { RefCell::new(None) };
}

/// Has panics of simulated runs kept instead of printed.
fn keep_panics() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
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

/// Runs a seed.
pub fn run(seed: u64, options: &Options, trace: Trace) -> Outcome {
    keep_panics();
    let mut plan = match options.script {
        Some(_) => FaultPlan::scripted(seed),
        None if options.shares_log => FaultPlan::in_shared_log(seed, &options.without),
        None => FaultPlan::draw(seed, &options.without),
    };
    if options.has_tails || options.script == Some(Script::FullSegmentsAway) {
        (plan.has_tails, plan.is_together) = (true, false);
    }
    if options.script.is_some_and(|script| Script::WITH_SPARES.contains(&script)) {
        (plan.has_spares, plan.has_tails) = (true, plan.has_tails || !seed.is_multiple_of(3));
    }
    if options.script == Some(Script::SlowLinksAndDisks) {
        plan.slowdown = 100;
    }
    plan.has_discards = options.has_discards;
    plan.has_cold_pages = options.has_cold_pages;
    if options.script == Some(Script::AwayForARound) {
        (plan.has_cold_pages, plan.is_tight) = (true, true);
    }
    if options.script.is_some_and(|script| Script::EMBEDDED.contains(&script)) {
        // A log that goes round would bring the lagging segment its neighbours' images.
        (plan.is_together, plan.is_tight, plan.has_tails) = (true, false, false);
    }
    plan.pipelines = options.pipelines;
    plan.shares_work = options.shares_work;
    plan.copies = options.copies;
    let mut world = World::new(seed, plan.clone(), options.wrong.flush, trace);
    #[cfg(feature = "planted-bugs")]
    world.plant(options.wrong.planted);
    LAST_PANIC.with(|last| *last.borrow_mut() = Some(String::new()));
    let result = catch_unwind(AssertUnwindSafe(|| {
        world.make_cluster();
        world.begin();
        match options.script {
            Some(script) => world.play(script),
            None => world.run_until(FAULTS_US),
        }
        world.heal();
        if options.idles {
            world.check_idle_groups();
        }
    }));
    let panic = LAST_PANIC.with(|last| last.borrow_mut().take());
    world.count_hosts();
    Outcome {
        seed,
        plan,
        coverage: world.coverage.clone(),
        events: world.handled,
        trace: world.trace.kept(),
        failure: result.err().map(|_| panic.unwrap_or_default()),
    }
}

/// Leaves out one kind of fault after the other for as long as the seed still fails, and returns those that can
/// all be left out.
pub fn shrink(seed: u64, options: &Options) -> Vec<Fault> {
    let mut without = options.without.clone();
    let plan = run(seed, options, Trace::Off).plan;
    for fault in plan.present().collect::<Vec<_>>() {
        let mut fewer = without.clone();
        fewer.push(fault);
        let attempt = Options { without: fewer.clone(), ..options.clone() };
        if run(seed, &attempt, Trace::Off).failure.is_some() {
            without = fewer;
        }
    }
    without
}
