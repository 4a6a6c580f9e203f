//! EXPLAIN: plans as PostgreSQL shows them (src/backend/commands/explain.c).
//!
//! A plan is first laid out in lines. Those become a tree of properties, which the formats then write: text as psql users know it,
//! and JSON.

mod disabled;
mod expr;
mod layout;
mod names;
mod structured;
pub(crate) use names::range_of;
mod properties;
mod text;
mod usage;
pub use usage::{NodeUsage, PlanningMemory, Serialization};

use crate::node::Plan;
use redoubt_catalog::CatalogView;
use redoubt_error::PgResult;
use redoubt_functions::{Env, Oid};

/// What EXPLAIN shows.
#[derive(Clone, Copy, Debug)]
pub struct ExplainOptions {
    /// Output columns and qualified names.
    pub verbose: bool,
    /// Estimates.
    pub costs: bool,
    /// Blocks used.
    pub buffers: bool,
    /// Redo written.
    pub wal: bool,
    /// Times of nodes, with ANALYZE.
    pub timing: bool,
    /// Times of planning and execution.
    pub summary: bool,
    /// The format.
    pub format: ExplainFormat,
}

/// How the plan is written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExplainFormat {
    /// Indented text.
    Text,
    /// JSON.
    Json,
    /// XML.
    Xml,
    /// YAML.
    Yaml,
}

impl Default for ExplainOptions {
    fn default() -> Self {
        ExplainOptions {
            verbose: false,
            costs: true,
            buffers: false,
            wal: false,
            timing: true,
            summary: false,
            format: ExplainFormat::Text,
        }
    }
}

/// What printing a plan works with.
pub struct ExplainContext<'a> {
    /// Catalogs, for names.
    pub catalog: CatalogView<'a>,
    /// Session, for constants.
    pub env: &'a dyn Env,
    /// The search path.
    pub path: &'a [Oid],
}

/// What was measured of one node.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct NodeStats {
    /// Milliseconds to the first row, over all loops.
    pub startup_ms: f64,
    /// Milliseconds to the last row, over all loops.
    pub total_ms: f64,
    /// Rows delivered, over all loops.
    pub rows: u64,
    /// How often the node was started.
    pub loops: u64,
    /// Rows that the filter dropped, over all loops.
    pub filtered: u64,
    /// Rows that the join condition dropped, over all loops.
    pub join_filtered: u64,
    /// Rows that did not satisfy the index conditions any more, over all loops.
    pub recheck_filtered: u64,
    /// Searches of an index from its root, over all loops.
    pub searches: u64,
    /// Blocks and redo, over all loops.
    pub usage: NodeUsage,
    /// What only this kind of node has.
    pub detail: Option<NodeDetail>,
}

/// Measurements that only some kinds of nodes have. Sizes are in kibibytes.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum NodeDetail {
    /// Sort: the method, and the memory or disk space that it took.
    Sort {
        /// PostgreSQL's name of it.
        method: &'static str,
        /// Space taken.
        kib: u64,
        /// On disk, as opposed to in memory.
        disk: bool,
    },
    /// Seq Scan: what storage has filtered.
    Pushdown {
        /// Pages.
        pages: u64,
        /// Those whose rows it has aggregated.
        aggregated: u64,
        /// What was sent of them.
        kib: u64,
    },
    /// The top of what DataFusion runs: how many readers it was divided among.
    Readers(u64),
    /// Hash: its table.
    Hash {
        /// Buckets.
        buckets: u64,
        /// Parts that it was divided into; 1 if all was in memory.
        batches: u64,
        /// Space taken.
        kib: u64,
    },
    /// A hashed aggregate.
    Groups {
        /// Parts that it was divided into; 1 if all was in memory.
        batches: u64,
        /// Memory taken.
        kib: u64,
        /// Disk space taken.
        disk_kib: u64,
    },
    /// Memoize.
    Cache(CacheCounts),
    /// An index-only scan: how often it had to look at the table.
    HeapFetches(u64),
    /// A bitmap scan: pages whose rows were known, and pages of which all rows were read.
    HeapBlocks {
        /// Rows known.
        exact: u64,
        /// All rows read.
        lossy: u64,
    },
    /// MERGE: the rows that it has inserted, updated, deleted and skipped.
    Merged([u64; 4]),
    /// INSERT ... ON CONFLICT.
    Conflicts {
        /// Rows inserted.
        inserted: u64,
        /// Rows that met an existing one.
        conflicting: u64,
    },
}

/// How a Memoize node's cache has served.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CacheCounts {
    /// Scans that it answered.
    pub hits: u64,
    /// Scans that ran its input.
    pub misses: u64,
    /// Results that it dropped.
    pub evictions: u64,
    /// Results that did not fit.
    pub overflows: u64,
    /// The most memory that it took.
    pub peak_kib: u64,
}

/// What EXPLAIN ANALYZE has measured.
#[derive(Clone, Debug, Default)]
pub struct Measurements {
    /// Per node of the plan.
    pub nodes: Vec<NodeStats>,
    /// Milliseconds of execution.
    pub execution_ms: f64,
}

/// What an explanation tells besides the plan.
#[derive(Clone, Copy, Debug)]
pub struct Report<'a> {
    /// What running it took, with ANALYZE.
    pub measured: Option<&'a Measurements>,
    /// For each node, whether pruning rules it out from the start. Empty if that is not known.
    pub removed: &'a [bool],
    /// How long planning took.
    pub planning_ms: Option<f64>,
    /// What it has used.
    pub planning: NodeUsage,
    /// With MEMORY.
    pub memory: Option<PlanningMemory>,
    /// With SERIALIZE.
    pub serialization: Option<Serialization>,
    /// Settings to show, by name.
    pub settings: &'a [(&'static str, String)],
    /// The statement's number in `pg_stat_statements`.
    pub query_id: Option<i64>,
    /// For the log: the statement. It comes first, and there is no list of queries around the whole.
    pub query_text: Option<&'a str>,
}

/// The lines of an explanation; the formats for programs are one row with line breaks in it.
///
/// # Errors
/// Those of reading names from the catalogs and of printing constants.
pub fn explain(
    plan: &Plan,
    options: &ExplainOptions,
    report: &Report<'_>,
    context: &ExplainContext<'_>,
) -> PgResult<Vec<String>> {
    let Some(rewritten) = &plan.rewritten else { return explain_one(plan, options, report, context) };
    let mut plans: Vec<_> = rewritten
        .others
        .iter()
        .map(|other| (&**other, Report { measured: None, removed: &[], ..*report }))
        .collect();
    if let Some(place) = rewritten.place {
        plans.insert(place, (plan, *report));
    }
    if plans.len() != 1 && !matches!(options.format, ExplainFormat::Text) {
        return Err(redoubt_error::PgError::unsupported(
            "EXPLAIN of a rewritten statement in a format other than text",
        ));
    }
    if plans.is_empty() {
        return Ok(vec!["Query rewrites to nothing".into()]);
    }
    let each = plans.into_iter().map(|(plan, report)| explain_one(plan, options, &report, context));
    Ok(each.collect::<PgResult<Vec<_>>>()?.join(&String::new()))
}

/// Digits behind the point in the number of rows per loop.
fn row_digits() -> usize {
    redoubt_version::Behavior::RevisedExplain.choose(2, 0)
}

fn explain_one(
    plan: &Plan,
    options: &ExplainOptions,
    report: &Report<'_>,
    context: &ExplainContext<'_>,
) -> PgResult<Vec<String>> {
    let layout = &layout::Layout::new(plan, report.removed)?;
    let names = &names::Names::new(layout);
    let explainer =
        properties::Explainer { plan, options, measured: report.measured, context, layout, names, at: 0 };
    let root = explainer.view(None)?;
    let measured = report.measured;
    let mut planning = if options.buffers { report.planning.buffers() } else { Vec::new() };
    planning.extend(report.memory.iter().flat_map(PlanningMemory::properties));
    let summary = properties::Summary {
        planning_ms: report.planning_ms.filter(|_| options.summary),
        execution_ms: measured.map(|measured| measured.execution_ms).filter(|_| options.summary),
        planning,
        serialization: report.serialization.iter().flat_map(|output| output.properties(options)).collect(),
        analyzed: measured.is_some(),
        settings: report.settings,
        query_id: report.query_id,
        query_text: report.query_text,
    };
    Ok(match options.format {
        ExplainFormat::Text => text::write(&root, &summary),
        ExplainFormat::Json => vec![structured::json(&root, &summary)],
        ExplainFormat::Xml => vec![structured::xml(&root, &summary)],
        ExplainFormat::Yaml => vec![structured::yaml(&root, &summary)],
    })
}
