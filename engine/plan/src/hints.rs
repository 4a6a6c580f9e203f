//! The `pg_hint_plan` hints of one statement, and the outcome of each.
//!
//! `planner/path/hinted` applies the scan and join hints. `engine/statement/src/hints.rs` applies `Set` and reports the
//! outcomes.

mod parse;

use crate::node::Plan;
use crate::range::RangeKind;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

/// The hints of a statement, in the order in which they were written.
#[derive(Debug)]
pub struct Hints(Vec<Arc<Hint>>);

/// One hint.
#[derive(Debug)]
pub struct Hint {
    /// The hint's text with normalized spacing. After a syntax error, all the remaining text.
    pub text: String,
    pub(crate) kind: HintKind,
    /// Whether a later hint of the same kind overrides this one.
    is_duplicate: bool,
    is_used: AtomicBool,
    error: OnceLock<String>,
}

/// The outcome of a hint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HintOutcome {
    /// The planner followed the hint.
    Used,
    /// The hint matches nothing in the statement, or cannot be satisfied.
    NotUsed,
    /// A later hint overrides this one.
    Duplicate,
    /// The hint is invalid. See [`Hint::error`].
    Error,
}

/// The parallelism that the `Parallel` hints of a statement request.
#[derive(Clone, Copy, Debug)]
pub struct Parallelism {
    /// The number of workers, or 0 for serial execution.
    pub workers: usize,
    /// Whether the hint applies regardless of cost (`hard`).
    pub ignores_cost: bool,
}

#[derive(Debug)]
pub(crate) enum HintKind {
    /// A hint for the scan method of a table. With `forces_methods`, it enables the listed methods. Otherwise it only
    /// rules methods out.
    Scan {
        table: String,
        methods: HintMethodSet,
        forces_methods: bool,
        indexes: IndexNames,
    },
    DisableIndex {
        table: String,
        indexes: IndexNames,
    },
    Join {
        tables: Vec<String>,
        methods: HintMethodSet,
        forces_methods: bool,
    },
    Memoize {
        tables: Vec<String>,
        is_allowed: bool,
    },
    /// A `Leading` hint, which requests a join order. Each join is listed after the joins that it depends on. With
    /// `fixes_outer_side`, the first side of each join must be its outer side.
    Leading {
        tables: Vec<String>,
        joins: Vec<LeadingJoinSides>,
        fixes_outer_side: bool,
    },
    Rows {
        tables: Vec<String>,
        correction: RowEstimateCorrection,
    },
    Parallel {
        table: String,
        parallelism: Parallelism,
    },
    Set {
        name: String,
        value: String,
    },
    Invalid,
}

/// The two sides of a join, as index ranges into its hint's list of tables.
pub(crate) type LeadingJoinSides = [std::ops::Range<usize>; 2];

/// The indexes that a hint names.
#[derive(Debug)]
pub(crate) enum IndexNames {
    Any,
    Exact(Vec<String>),
    Patterns(Vec<String>),
}

/// A set of scan or join methods.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct HintMethodSet(u8);

impl HintMethodSet {
    pub(crate) const SEQ_SCAN: HintMethodSet = HintMethodSet(1);
    pub(crate) const INDEX_SCAN: HintMethodSet = HintMethodSet(1 << 1);
    pub(crate) const INDEX_ONLY_SCAN: HintMethodSet = HintMethodSet(1 << 2);
    pub(crate) const BITMAP_SCAN: HintMethodSet = HintMethodSet(1 << 3);
    pub(crate) const TID_SCAN: HintMethodSet = HintMethodSet(1 << 4);
    pub(crate) const NESTED_LOOP: HintMethodSet = HintMethodSet(1 << 5);
    pub(crate) const HASH_JOIN: HintMethodSet = HintMethodSet(1 << 6);
    pub(crate) const MERGE_JOIN: HintMethodSet = HintMethodSet(1 << 7);

    pub(crate) fn contains(self, method: HintMethodSet) -> bool {
        self.0 & method.0 != 0
    }

    /// Whether a hint for these methods allows `method`. `is_enabled` says whether the session's settings enable that
    /// method.
    pub(crate) fn allows_method(self, is_forced: bool, method: HintMethodSet, is_enabled: bool) -> bool {
        self.contains(method) && (is_forced || is_enabled)
    }
}

/// How a `Rows` hint changes a row estimate.
#[derive(Clone, Copy, Debug)]
pub(crate) enum RowEstimateCorrection {
    Replace(f64),
    Add(f64),
    Multiply(f64),
}

impl RowEstimateCorrection {
    pub(crate) fn apply(self, rows: f64) -> f64 {
        match self {
            RowEstimateCorrection::Replace(number) => number,
            RowEstimateCorrection::Add(number) => rows + number,
            RowEstimateCorrection::Multiply(number) => rows * number,
        }
    }
}

impl Hints {
    /// Returns all hints, regardless of their outcome.
    pub fn all(&self) -> impl Iterator<Item = &Hint> {
        self.0.iter().map(|hint| &**hint)
    }

    /// Returns the hints that are well-formed and not overridden.
    pub(crate) fn active_hints(&self) -> impl Iterator<Item = &Arc<Hint>> {
        self.0.iter().filter(|hint| !hint.is_duplicate && !matches!(hint.kind, HintKind::Invalid))
    }

    /// The `Set` hints, each with its parameter and value.
    pub fn parameter_hints(&self) -> impl Iterator<Item = (&Hint, &str, &str)> {
        self.active_hints().filter_map(|hint| match &hint.kind {
            HintKind::Set { name, value } => Some((&**hint, name.as_str(), value.as_str())),
            _ => None,
        })
    }

    /// Whether a hint determined a scan method, a join method or the join order.
    pub fn has_affected_plan(&self) -> bool {
        self.active_hints().any(|hint| {
            matches!(hint.kind, HintKind::Scan { .. } | HintKind::Join { .. } | HintKind::Leading { .. })
                && hint.outcome() == HintOutcome::Used
        })
    }

    /// Returns the parallelism that `Parallel` hints request for a plan's tables. It applies to the whole plan, and a
    /// request for 0 workers takes precedence.
    pub fn parallelism(&self, plan: &Plan) -> Option<Parallelism> {
        self.parallel_hints(plan).map(|(_, asked)| asked).reduce(|one, other| Parallelism {
            workers: if one.workers.min(other.workers) == 0 { 0 } else { one.workers.max(other.workers) },
            ignores_cost: one.ignores_cost || other.ignores_cost,
        })
    }

    /// Marks the `Parallel` hints that a finished plan follows as used.
    pub fn mark_parallel_hints_used(&self, plan: &Plan) {
        let is_parallel = plan.offloaded_subtrees().next().is_some();
        for (hint, asked) in self.parallel_hints(plan) {
            if is_parallel == (asked.workers > 0) {
                hint.mark_used();
            }
        }
    }

    fn parallel_hints(&self, plan: &Plan) -> impl Iterator<Item = (&Hint, Parallelism)> {
        self.active_hints().filter_map(move |hint| {
            let HintKind::Parallel { table, parallelism } = &hint.kind else { return None };
            let mut tables =
                plan.ranges.iter().filter(|range| matches!(range.kind, RangeKind::Relation { .. }));
            tables.any(|range| *range.alias == **table).then_some((&**hint, *parallelism))
        })
    }
}

impl Hint {
    /// Marks the hint as used.
    pub fn mark_used(&self) {
        self.is_used.store(true, Ordering::Relaxed);
    }

    /// Records why the hint is invalid. Only the first reason is kept.
    pub fn record_error(&self, detail: String) {
        self.error.get_or_init(|| detail);
    }

    /// Returns the reason why the hint is invalid, if it is.
    pub fn error(&self) -> Option<&str> {
        self.error.get().map(String::as_str)
    }

    /// Returns the hint's outcome so far.
    pub fn outcome(&self) -> HintOutcome {
        if self.error().is_some() {
            HintOutcome::Error
        } else if self.is_duplicate {
            HintOutcome::Duplicate
        } else if self.is_used.load(Ordering::Relaxed) {
            HintOutcome::Used
        } else {
            HintOutcome::NotUsed
        }
    }
}
