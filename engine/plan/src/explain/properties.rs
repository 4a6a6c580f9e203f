//! A plan as a tree of named properties.

mod details;
mod foreign;
mod grouping_sets;
mod window;

use super::disabled::{displayed_estimate, is_disabled};
use super::expr::{ColumnPrefix, Printer};
use super::layout::{AttachedPlan, ExplainLayout, PlanLineKind, is_append};
use super::names::{ObjectName, RelationNames, table_name};
use super::{ExplainContext, ExplainOptions, Measurements, NodeStats};
use crate::aggregate::AggStrategy;
use crate::join::JoinType;
use crate::modify::ModifyTable;
use crate::node::{Estimate, NodeKind, Plan, PlanNode};
use crate::range::RangeKind;
use redoubt_analyze::query::{CommandType, Expr, SetOp};
use redoubt_error::PgResult;
use redoubt_functions::quote_identifier;
use redoubt_version::Behavior;

/// One plan node as EXPLAIN shows it, with its title, properties and children.
#[derive(Debug)]
pub(super) struct ExplainNode {
    /// Its relationship to its parent: `Outer`, `Inner`, `Member`, `Subquery`, `InitPlan` or `SubPlan`.
    pub parent_relationship: Option<&'static str>,
    /// The heading of a subplan or WITH query.
    pub subplan_heading: Option<String>,
    /// The `Node Type` property of the structured formats.
    pub node_type: &'static str,
    /// The node's title in the text format, which precedes the costs and row counts.
    pub title: String,
    /// The parts of the title as separate properties, for the structured formats.
    pub title_properties: Vec<(&'static str, Property)>,
    pub estimate: Option<Estimate>,
    pub stats: Option<NodeStats>,
    pub shows_timing: bool,
    pub properties: Vec<(&'static str, Property)>,
    pub children: Vec<ExplainNode>,
}

/// A property's value.
#[derive(Clone, Debug)]
pub(super) enum Property {
    Text(String),
    List(Vec<String>),
    Count(u64),
    /// A whole line that appears only in the text format.
    TextFormatLine(String),
    /// A number that is a property of its own in the JSON, XML and YAML formats. The text format includes it in a
    /// `TextFormatLine`.
    NonTextFormatCount(u64),
    /// A word that is a property of its own in the JSON, XML and YAML formats. The text format includes it in a
    /// `TextFormatLine`.
    NonTextFormatWord(&'static str),
    /// A time that is a property of its own in the JSON, XML and YAML formats. The text format includes it in a
    /// `TextFormatLine`.
    Milliseconds(f64),
    /// A boolean that the text format shows only if it is true.
    Flag(bool),
    /// A boolean that only the structured formats show.
    NonTextFormatFlag(bool),
    /// A list of items, with the XML tag for each. The text format shows a `TextFormatLine` for each instead.
    ItemList(&'static str, Vec<Property>),
    /// An object with its own properties, as one element of `ItemList`.
    Object(Vec<(&'static str, Property)>),
}

/// The summary that is printed after the plan.
pub(super) struct ExplainSummary<'a> {
    pub planning_ms: Option<f64>,
    pub execution_ms: Option<f64>,
    pub is_analyzed: bool,
    pub planning_properties: Vec<(&'static str, Property)>,
    pub serialization_properties: Vec<(&'static str, Property)>,
    pub settings: &'a [(&'static str, String)],
    pub query_id: Option<i64>,
    pub query_text: Option<&'a str>,
}

/// Builds the `ExplainNode` for one node line of EXPLAIN's output.
#[derive(Clone, Copy)]
pub(super) struct Explainer<'a> {
    pub plan: &'a Plan,
    pub options: &'a ExplainOptions,
    pub measurements: Option<&'a Measurements>,
    pub context: &'a ExplainContext<'a>,
    pub layout: &'a ExplainLayout<'a>,
    pub names: &'a RelationNames,
    /// The index, in the EXPLAIN layout, of the node line that is being described.
    pub line_index: usize,
}

impl Explainer<'_> {
    pub(super) fn explain_node(&self, relationship: Option<&'static str>) -> PgResult<ExplainNode> {
        redoubt_functions::interrupts::check()?;
        let line = &self.layout.lines[self.line_index];
        let node = &self.plan.nodes[line.node.index()];
        let (node_type, title, title_properties) = match line.role {
            PlanLineKind::Node => self.title(node)?,
            PlanLineKind::Result => ("Result", "Result".to_owned(), Vec::new()),
            PlanLineKind::SubqueryScan(range) => self.scan_title("Subquery Scan", range)?,
        };
        let stats = self.measurements.and_then(|measured| measured.nodes.get(line.node.index()).copied());
        Ok(ExplainNode {
            parent_relationship: relationship,
            subplan_heading: None,
            node_type,
            title,
            title_properties,
            estimate: self.options.costs.then(|| displayed_estimate(self.plan, node.estimate)),
            stats,
            shows_timing: self.options.timing,
            properties: self.properties(node, stats)?,
            children: self.children(&node.kind)?,
        })
    }

    pub(super) fn printer(&self) -> Printer<'_> {
        let Explainer { plan, context, layout, names, line_index, .. } = *self;
        Printer { plan, context, layout, names, line_index, verbose: self.options.verbose }
    }

    fn properties(
        &self,
        node: &PlanNode,
        stats: Option<NodeStats>,
    ) -> PgResult<Vec<(&'static str, Property)>> {
        let line = &self.layout.lines[self.line_index];
        let is_node = line.role == PlanLineKind::Node;
        let mut list = Vec::from_iter(
            is_disabled(self.plan, node).map(|flag| ("Disabled", Property::Flag(flag && is_node))),
        );
        let has_output = !(line.output_row.is_empty() || is_node && is_append(&node.kind));
        if self.options.verbose && has_output {
            let printer = Printer { verbose: false, ..self.printer() };
            let row = line.output_row.iter().map(|entry| printer.print_output_entry(entry));
            list.push(("Output", Property::List(row.collect::<PgResult<_>>()?)));
        }
        if is_node {
            list.extend(self.inner_unique_property(&node.kind));
            list.extend(self.detail_properties(node, stats)?);
            if matches!(node.kind, NodeKind::Append { .. } | NodeKind::MergeAppend(_)) {
                let count = (crate::node::children(&node.kind).len() - line.input_line_indexes.len()) as u64;
                list.push((
                    "Subplans Removed",
                    if count > 0 { Property::Count(count) } else { Property::NonTextFormatCount(0) },
                ));
            }
            if matches!(node.kind, NodeKind::IndexScan(_) | NodeKind::BitmapIndexScan(_))
                && Behavior::RevisedExplain.is_enabled()
            {
                list.extend(stats.map(|stats| ("Index Searches", Property::Count(stats.index_searches))));
            }
        }
        if self.options.buffers {
            list.extend(stats.unwrap_or_default().usage.buffer_properties());
        }
        list.extend(stats.iter().filter(|_| self.options.wal).flat_map(|stats| stats.usage.wal_properties()));
        Ok(list)
    }

    /// Returns the children of a node in EXPLAIN's output: its WITH queries and init plans, then its inputs, then its
    /// subplans.
    fn children(&self, kind: &NodeKind) -> PgResult<Vec<ExplainNode>> {
        use NodeKind as K;
        let line = &self.layout.lines[self.line_index];
        let (mut views, mut subplans) = (Vec::new(), Vec::new());
        for &(attached, line_index) in &line.attached_subplans {
            let (list, relationship) = match attached {
                AttachedPlan::SubPlan(_) => (&mut subplans, "SubPlan"),
                AttachedPlan::Cte(_) | AttachedPlan::InitPlan(_) => (&mut views, "InitPlan"),
            };
            let subplan_heading = match attached {
                AttachedPlan::Cte(cte) => self.plan.ctes[cte].as_ref().map(|cte| format!("CTE {}", cte.name)),
                AttachedPlan::InitPlan(id) | AttachedPlan::SubPlan(id) => {
                    let number = self.layout.subplan_labels[id.index()].number;
                    Some(format!("{relationship} {number}{}", self.printer().returned_params_suffix(id)))
                }
            };
            list.push(ExplainNode {
                subplan_heading,
                ..Explainer { line_index, ..*self }.explain_node(Some(relationship))?
            });
        }
        for (place, &at) in line.input_line_indexes.iter().enumerate() {
            let relationship = match (line.role, kind) {
                (PlanLineKind::SubqueryScan(_), _) | (PlanLineKind::Node, K::SubqueryScan { .. }) => {
                    "Subquery"
                }
                (
                    PlanLineKind::Node,
                    K::Append { .. } | K::MergeAppend(_) | K::BitmapAnd(_) | K::BitmapOr(_),
                ) => "Member",
                _ if place == 0 => "Outer",
                _ => "Inner",
            };
            views.push(Explainer { line_index: at, ..*self }.explain_node(Some(relationship))?);
        }
        views.append(&mut subplans);
        Ok(views)
    }

    fn inner_unique_property(&self, kind: &NodeKind) -> Option<(&'static str, Property)> {
        let is_unique = match kind {
            NodeKind::NestedLoop(join) => join.stops_at_first_match,
            NodeKind::HashJoin(join) => join.stops_at_first_match,
            NodeKind::MergeJoin(join) => join.stops_at_first_match,
            _ => return None,
        };
        Some((
            "Inner Unique",
            if self.options.verbose {
                Property::Flag(is_unique)
            } else {
                Property::NonTextFormatFlag(is_unique)
            },
        ))
    }

    /// Returns a node's type, its title, and the parts of the title as properties.
    #[allow(clippy::type_complexity)]
    fn title(&self, node: &PlanNode) -> PgResult<(&'static str, String, Vec<(&'static str, Property)>)> {
        let plain = |name: &'static str| (name, name.to_owned(), Vec::new());
        Ok(match &node.kind {
            NodeKind::Result { .. } => plain("Result"),
            NodeKind::ProjectSet(_) => plain("ProjectSet"),
            NodeKind::SeqScan(scan) if scan.sample.is_some() => {
                self.scan_title("Sample Scan", scan.scan.rt_index)?
            }
            NodeKind::SeqScan(scan) => self.scan_title("Seq Scan", scan.scan.rt_index)?,
            NodeKind::ForeignScan(scan) => self.foreign_title(scan)?,
            NodeKind::IndexScan(scan) => {
                let name = if scan.index_only { "Index Only Scan" } else { "Index Scan" };
                let (_, on, mut words) = self.scan_title("", scan.scan.rt_index)?;
                let backward = if scan.backward { " Backward" } else { "" };
                let index = quote_identifier(&scan.index.name);
                words.insert(0, ("Index Name", Property::Text(scan.index.name.to_string())));
                let direction = if scan.backward { "Backward" } else { "Forward" };
                words.insert(0, ("Scan Direction", Property::Text(direction.to_owned())));
                (name, format!("{name}{backward} using {index}{on}"), words)
            }
            NodeKind::BitmapHeapScan(scan) => self.scan_title("Bitmap Heap Scan", scan.scan.rt_index)?,
            NodeKind::BitmapIndexScan(scan) => {
                let index = quote_identifier(&scan.index.name);
                let words = vec![("Index Name", Property::Text(scan.index.name.to_string()))];
                ("Bitmap Index Scan", format!("Bitmap Index Scan on {index}"), words)
            }
            NodeKind::BitmapAnd(_) => plain("BitmapAnd"),
            NodeKind::BitmapOr(_) => plain("BitmapOr"),
            NodeKind::TidScan(scan) if scan.tids[0].1.is_range_bound() => {
                self.scan_title("Tid Range Scan", scan.scan.rt_index)?
            }
            NodeKind::TidScan(scan) => self.scan_title("Tid Scan", scan.scan.rt_index)?,
            NodeKind::SubqueryScan { range_table_index: range, .. } => {
                self.scan_title("Subquery Scan", *range)?
            }
            NodeKind::FunctionScan(scan) if scan.functions[0].expr.is_table_func() => {
                self.scan_title("Table Function Scan", scan.rt_index)?
            }
            NodeKind::FunctionScan(scan) => self.scan_title("Function Scan", scan.rt_index)?,
            NodeKind::TuplestoreScan(_) => plain("Named Tuplestore Scan"),
            NodeKind::ValuesScan(scan) => self.scan_title("Values Scan", scan.rt_index)?,
            NodeKind::CteScan(scan) => self.scan_title("CTE Scan", scan.range_table_index)?,
            NodeKind::WorkTableScan(scan) => self.scan_title("WorkTable Scan", scan.range_table_index)?,
            NodeKind::NestedLoop(join) => join_title("Nested Loop", "Nested Loop", join.join_type),
            NodeKind::MergeJoin(join) => join_title("Merge Join", "Merge", join.join_type),
            NodeKind::HashJoin(join) => join_title("Hash Join", "Hash", join.join_type),
            NodeKind::Hash(_) => plain("Hash"),
            NodeKind::Material(_) => plain("Materialize"),
            NodeKind::Memoize { .. } => plain("Memoize"),
            NodeKind::Sort { keys, .. } if keys.iter().any(|key| key.presorted) => plain("Incremental Sort"),
            NodeKind::Sort { .. } => plain("Sort"),
            NodeKind::Limit(_) => plain("Limit"),
            NodeKind::Unique { .. } => plain("Unique"),
            NodeKind::Group { .. } => plain("Group"),
            NodeKind::Aggregate(aggregation) => aggregate_title(aggregation),
            NodeKind::Window(_) => plain("WindowAgg"),
            NodeKind::Append { .. } => plain("Append"),
            NodeKind::MergeAppend(node) => {
                plain(if node.are_inputs_in_sequence { "Append" } else { "Merge Append" })
            }
            NodeKind::SetOp(operation) => set_operation_title(operation),
            NodeKind::RecursiveUnion(_) => plain("Recursive Union"),
            NodeKind::Offload { executor, .. } => {
                let words = vec![("Custom Plan Provider", Property::Text((*executor).to_owned()))];
                ("Custom Scan", format!("Custom Scan ({executor})"), words)
            }
            NodeKind::LockRows(_) => plain("LockRows"),
            NodeKind::ModifyTable(modify) => {
                let (operation, on, mut words) = self.modify_table_title(modify)?;
                words.insert(0, ("Operation", Property::Text(operation.to_owned())));
                ("ModifyTable", format!("{operation}{on}"), words)
            }
        })
    }

    /// Returns the title of a ModifyTable node in parts, such as `Update` and ` on t alias`.
    #[allow(clippy::type_complexity)]
    pub(super) fn modify_table_title(
        &self,
        modify: &ModifyTable,
    ) -> PgResult<(&'static str, String, Vec<(&'static str, Property)>)> {
        let operation = match modify.operation {
            CommandType::Update => "Update",
            CommandType::Delete => "Delete",
            CommandType::Merge => "Merge",
            _ => "Insert",
        };
        let (_, on, words) = self.scan_title("", modify.rt_index)?;
        Ok((operation, on, words))
    }

    /// Returns the title of a scan, such as `Seq Scan on t alias`.
    #[allow(clippy::type_complexity)]
    fn scan_title(
        &self,
        name: &'static str,
        range: usize,
    ) -> PgResult<(&'static str, String, Vec<(&'static str, Property)>)> {
        let alias = &self.names.aliases[range];
        let mut words = Vec::new();
        let object = match &self.plan.ranges[range].kind {
            RangeKind::Relation { .. } => match table_name(self.plan, range, self.context)? {
                Some(table) => {
                    words.push(("Relation Name", Property::Text(table.name.to_string())));
                    self.display_and_plain_name(table, &mut words)
                }
                None => (quote_identifier(alias).to_string(), alias.clone()),
            },
            RangeKind::Past(table) => {
                words.push(("Relation Name", Property::Text(table.name.to_string())));
                let name = ObjectName { schema: table.schema.clone(), name: table.name.clone() };
                self.display_and_plain_name(name, &mut words)
            }
            RangeKind::Cte(number) | RangeKind::WorkTable(number) => {
                let cte = self.plan.ctes.get(*number).and_then(Option::as_ref);
                let cte = cte.map_or_else(|| alias.clone(), |cte| cte.name.to_string());
                words.push(("CTE Name", Property::Text(cte.clone())));
                (quote_identifier(&cte).to_string(), cte)
            }
            RangeKind::Function
                if let Some(form @ Expr::Call(call)) = self.single_function_call(range)
                    && form.is_table_func() =>
            {
                words.push(("Table Function Name", Property::Text(call.name.to_string())));
                (quote_identifier(&call.name).to_string(), call.name.to_string())
            }
            RangeKind::Function => match self.function_name(range)? {
                Some(function) => {
                    words.push(("Function Name", Property::Text(function.name.to_string())));
                    self.display_and_plain_name(function, &mut words)
                }
                None => (quote_identifier(alias).to_string(), alias.clone()),
            },
            _ => (quote_identifier(alias).to_string(), alias.clone()),
        };
        words.push(("Alias", Property::Text(alias.clone())));
        let mut title = format!("{name} on {}", object.0);
        if object.1 != *alias {
            title.push(' ');
            title.push_str(&quote_identifier(alias));
        }
        Ok((name, title, words))
    }

    fn single_function_call(&self, range: usize) -> Option<&Expr> {
        self.plan.nodes.iter().find_map(|node| match &node.kind {
            NodeKind::FunctionScan(scan) if scan.rt_index == range && scan.functions.len() == 1 => {
                Some(&scan.functions[0].expr)
            }
            _ => None,
        })
    }

    /// Returns the name of the function, if a FROM item consists of one plain call.
    fn function_name(&self, range: usize) -> PgResult<Option<ObjectName>> {
        let Some(Expr::Call(call)) = self.single_function_call(range) else { return Ok(None) };
        let found = self.context.catalog.proc_by_oid(call.proc_oid)?;
        found.map(|row| ObjectName::new(row.pronamespace, &row.proname, self.context)).transpose()
    }

    /// Returns an object's name as it is shown (quoted, and qualified with VERBOSE), and its plain name.
    fn display_and_plain_name(
        &self,
        object: ObjectName,
        words: &mut Vec<(&'static str, Property)>,
    ) -> (String, String) {
        let mut shown = quote_identifier(&object.name).to_string();
        if self.options.verbose {
            words.push(("Schema", Property::Text(object.schema.to_string())));
            shown = format!("{}.{shown}", quote_identifier(&object.schema));
        }
        (shown, object.name.to_string())
    }

    pub(super) fn scan_column_prefix(&self, range: usize) -> ColumnPrefix {
        if self.options.verbose { ColumnPrefix::Always } else { ColumnPrefix::ExceptRange(range) }
    }
}

fn aggregate_title_properties(strategy: &str) -> Vec<(&'static str, Property)> {
    let text = |text: &str| Property::Text(text.to_owned());
    vec![("Strategy", text(strategy)), ("Partial Mode", text("Simple"))]
}

#[allow(clippy::type_complexity)]
fn join_title(
    node_type: &'static str,
    word: &'static str,
    join: JoinType,
) -> (&'static str, String, Vec<(&'static str, Property)>) {
    let kind = match join {
        JoinType::Inner => "Inner",
        JoinType::Left => "Left",
        JoinType::Right => "Right",
        JoinType::Full => "Full",
        JoinType::Semi => "Semi",
        JoinType::Anti => "Anti",
    };
    let title = match (join, word) {
        (JoinType::Inner, "Nested Loop") => "Nested Loop".to_owned(),
        (JoinType::Inner, word) => format!("{word} Join"),
        (_, word) => format!("{word} {kind} Join"),
    };
    (node_type, title, vec![("Join Type", Property::Text(kind.to_owned()))])
}

fn set_operation_title(
    operation: &crate::node::SetOperationNode,
) -> (&'static str, String, Vec<(&'static str, Property)>) {
    let name = if operation.hashed { "HashSetOp" } else { "SetOp" };
    let mut command = if operation.op == SetOp::Intersect { "Intersect" } else { "Except" }.to_owned();
    if operation.is_all {
        command.push_str(" All");
    }
    let words = vec![("Command", Property::Text(command.clone()))];
    ("SetOp", format!("{name} {command}"), words)
}

fn aggregate_title(
    aggregation: &crate::aggregate::Aggregation,
) -> (&'static str, String, Vec<(&'static str, Property)>) {
    let (name, strategy) = match aggregation.strategy {
        AggStrategy::Plain => ("Aggregate", "Plain"),
        AggStrategy::Sorted if aggregation.calls.is_empty() && aggregation.grouping_sets.is_none() => {
            ("Group", "Sorted")
        }
        AggStrategy::Sorted => ("GroupAggregate", "Sorted"),
        AggStrategy::Mixed => ("MixedAggregate", "Mixed"),
        AggStrategy::Hashed => ("HashAggregate", "Hashed"),
    };
    let node_type = if name == "Group" { "Group" } else { "Aggregate" };
    (node_type, name.to_owned(), aggregate_title_properties(strategy))
}
