//! EXPLAIN: prints plans as PostgreSQL does (src/backend/commands/explain.c).
//!
//! A plan is first laid out as lines. The lines become a tree of properties, which is then written as text or in a
//! structured format such as JSON.

mod disabled;
mod expr;
mod layout;
mod names;
mod structured;
pub(crate) use names::node_rt_index;
mod properties;
mod text;
mod usage;
pub use usage::{NodeUsage, PlanningMemory, SerializationStats};

use crate::node::Plan;
use redoubt_catalog::CatalogView;
use redoubt_error::PgResult;
use redoubt_functions::{Env, Oid};

/// The options of EXPLAIN.
#[derive(Clone, Copy, Debug)]
pub struct ExplainOptions {
    /// Show output columns and schema-qualified names.
    pub verbose: bool,
    /// Show estimated costs and row counts.
    pub costs: bool,
    /// Show buffer usage.
    pub buffers: bool,
    /// Show WAL usage.
    pub wal: bool,
    /// Show the time spent in each node, with ANALYZE.
    pub timing: bool,
    /// Show planning and execution time.
    pub summary: bool,
    /// The output format.
    pub format: ExplainFormat,
}

/// The output format of EXPLAIN.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExplainFormat {
    /// Indented text.
    Text,
    /// JSON output (`FORMAT JSON`).
    Json,
    /// XML output (`FORMAT XML`).
    Xml,
    /// YAML output (`FORMAT YAML`).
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

/// The catalog and session state needed to print a plan.
pub struct ExplainContext<'a> {
    /// The catalogs, for looking up names.
    pub catalog: CatalogView<'a>,
    /// The session, for printing constants.
    pub env: &'a dyn Env,
    /// The search path.
    pub search_path: &'a [Oid],
}

/// The execution statistics of one node.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct NodeStats {
    /// Milliseconds to the first row, over all loops.
    pub startup_ms: f64,
    /// Milliseconds to the last row, over all loops.
    pub total_ms: f64,
    /// Rows returned, over all loops.
    pub rows: u64,
    /// How often the node was started.
    pub loops: u64,
    /// Rows that the filter dropped, over all loops.
    pub removed_by_filter: u64,
    /// Rows that the join condition dropped, over all loops.
    pub removed_by_join_filter: u64,
    /// Rows that failed the recheck of the index conditions, over all loops.
    pub removed_by_recheck: u64,
    /// Searches of an index from its root, over all loops.
    pub index_searches: u64,
    /// Buffer and WAL usage, over all loops.
    pub usage: NodeUsage,
    /// Statistics specific to this kind of node.
    pub detail: Option<NodeDetail>,
}

/// Measurements that only some kinds of nodes have. Sizes are in kibibytes.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum NodeDetail {
    /// The statistics of a Sort node: its method, and the memory or disk space that it used.
    Sort {
        /// The sort method, as PostgreSQL names it.
        method: &'static str,
        /// The memory or disk space used.
        space_kib: u64,
        /// Whether the sort spilled to disk.
        spilled_to_disk: bool,
    },
    /// A sequential scan whose filter was pushed down to the storage nodes.
    Pushdown {
        /// The number of pages that storage filtered.
        filtered_pages: u64,
        /// The number of pages whose rows storage aggregated.
        aggregated_pages: u64,
        /// The amount of data that storage sent.
        transferred_kib: u64,
    },
    /// For the top node of a subtree that DataFusion runs, the number of parallel readers.
    ParallelReaders(u64),
    /// The hash table of a Hash node.
    Hash {
        /// The number of buckets.
        buckets: u64,
        /// The number of batches; 1 if everything fitted in memory.
        batches: u64,
        /// The memory used.
        memory_kib: u64,
    },
    /// The statistics of a hashed aggregate.
    HashAggregate {
        /// The number of batches; 1 if everything fitted in memory.
        batches: u64,
        /// The memory used.
        memory_kib: u64,
        /// The disk space used.
        disk_kib: u64,
    },
    /// The cache statistics of a Memoize node.
    Memoize(CacheCounts),
    /// The number of heap fetches of an index-only scan.
    HeapFetches(u64),
    /// The numbers of exact and lossy pages of a bitmap heap scan.
    HeapBlocks {
        /// Pages for which the bitmap listed the individual rows.
        exact_pages: u64,
        /// Pages for which all rows had to be read.
        lossy_pages: u64,
    },
    /// The numbers of rows that MERGE inserted, updated, deleted and skipped.
    MergeCounts([u64; 4]),
    /// The row counts of INSERT ... ON CONFLICT.
    Conflicts {
        /// Rows inserted.
        inserted_rows: u64,
        /// Rows that conflicted with an existing row.
        conflicting_rows: u64,
    },
}

/// The cache statistics of a Memoize node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CacheCounts {
    /// Scans served from the cache.
    pub hits: u64,
    /// Scans that had to run the input node.
    pub misses: u64,
    /// Results evicted from the cache.
    pub evictions: u64,
    /// Results that did not fit in the cache.
    pub overflows: u64,
    /// Peak memory usage.
    pub peak_kib: u64,
}

/// The measurements of EXPLAIN ANALYZE.
#[derive(Clone, Debug, Default)]
pub struct Measurements {
    /// The statistics of each plan node.
    pub nodes: Vec<NodeStats>,
    /// Milliseconds of execution.
    pub execution_ms: f64,
}

/// The information that EXPLAIN prints in addition to the plan.
#[derive(Clone, Copy, Debug)]
pub struct ExplainReport<'a> {
    /// The execution statistics, with ANALYZE.
    pub measurements: Option<&'a Measurements>,
    /// For each node, whether pruning removed it before execution. Empty if that is not known.
    pub pruned_nodes: &'a [bool],
    /// How long planning took.
    pub planning_ms: Option<f64>,
    /// The buffer usage of planning.
    pub planning_usage: NodeUsage,
    /// The memory used by planning, with the MEMORY option.
    pub memory: Option<PlanningMemory>,
    /// The cost of serializing the result, with the SERIALIZE option.
    pub serialization: Option<SerializationStats>,
    /// Settings to show, by name.
    pub settings: &'a [(&'static str, String)],
    /// The statement's query ID in `pg_stat_statements`.
    pub query_id: Option<i64>,
    /// The statement text, when the plan is written to the log. It is printed first, and the output is not wrapped in a
    /// list of queries.
    pub query_text: Option<&'a str>,
}

/// Returns the output lines of EXPLAIN. The structured formats return a single row that contains line breaks.
///
/// # Errors
/// Fails if a name cannot be read from the catalogs or a constant cannot be printed.
pub fn explain(
    plan: &Plan,
    options: &ExplainOptions,
    report: &ExplainReport<'_>,
    context: &ExplainContext<'_>,
) -> PgResult<Vec<String>> {
    let Some(rewritten) = &plan.rule_generated_plans else {
        return explain_single_plan(plan, options, report, context);
    };
    let mut plans: Vec<_> = rewritten
        .additional_queries
        .iter()
        .map(|other| (&**other, ExplainReport { measurements: None, pruned_nodes: &[], ..*report }))
        .collect();
    if let Some(place) = rewritten.main_query_index {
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
    let each = plans.into_iter().map(|(plan, report)| explain_single_plan(plan, options, &report, context));
    Ok(each.collect::<PgResult<Vec<_>>>()?.join(&String::new()))
}

/// The number of decimal places in the row count per loop.
fn row_count_decimals() -> usize {
    redoubt_version::Behavior::RevisedExplain.select_if_enabled(2, 0)
}

fn explain_single_plan(
    plan: &Plan,
    options: &ExplainOptions,
    report: &ExplainReport<'_>,
    context: &ExplainContext<'_>,
) -> PgResult<Vec<String>> {
    let layout = &layout::ExplainLayout::new(plan, report.pruned_nodes)?;
    let names = &names::RelationNames::new(layout);
    let explainer = properties::Explainer {
        plan,
        options,
        measurements: report.measurements,
        context,
        layout,
        names,
        line_index: 0,
    };
    let root = explainer.explain_node(None)?;
    let measured = report.measurements;
    let mut planning_properties =
        if options.buffers { report.planning_usage.buffer_properties() } else { Vec::new() };
    planning_properties.extend(report.memory.iter().flat_map(PlanningMemory::properties));
    let summary = properties::ExplainSummary {
        planning_ms: report.planning_ms.filter(|_| options.summary),
        execution_ms: measured.map(|measured| measured.execution_ms).filter(|_| options.summary),
        planning_properties,
        serialization_properties: report
            .serialization
            .iter()
            .flat_map(|output| output.properties(options))
            .collect(),
        is_analyzed: measured.is_some(),
        settings: report.settings,
        query_id: report.query_id,
        query_text: report.query_text,
    };
    Ok(match options.format {
        ExplainFormat::Text => text::format_text(&root, &summary),
        ExplainFormat::Json => vec![structured::format_json(&root, &summary)],
        ExplainFormat::Xml => vec![structured::format_xml(&root, &summary)],
        ExplainFormat::Yaml => vec![structured::format_yaml(&root, &summary)],
    })
}
