//! A plan as a tree of named properties.

mod details;
mod grouping_sets;
mod output;
mod window;

use super::disabled::{is_disabled, shown_estimate};
use super::expr::{Prefix, Printer};
use super::names::{Names, ObjectName, table_name};
use super::{ExplainContext, ExplainOptions, Measurements, NodeStats};
use crate::aggregate::AggStrategy;
use crate::join::JoinType;
use crate::modify::ModifyTable;
use crate::node::{Estimate, NodeId, NodeKind, Plan, PlanNode};
use crate::planner::children;
use crate::range::RangeKind;
use crate::subplan::SubPlanId;
use redoubt_analyze::query::{CommandType, Expr, SetOp};
use redoubt_error::PgResult;
use redoubt_functions::quote_identifier;
use redoubt_version::Behavior;

/// One node as it is shown.
#[derive(Debug)]
pub(super) struct View {
    /// What its parent calls it: `Outer`, `Inner`, `Member`, `Subquery`, `InitPlan`, `SubPlan`.
    pub relationship: Option<&'static str>,
    /// The heading of a subplan or WITH query.
    pub subplan: Option<String>,
    /// The node's type without further words, for JSON.
    pub node_type: &'static str,
    /// The line's text before the numbers.
    pub title: String,
    /// Words of the title as properties of their own, for JSON.
    pub words: Vec<(&'static str, Property)>,
    pub estimate: Option<Estimate>,
    pub stats: Option<NodeStats>,
    pub timing: bool,
    pub properties: Vec<(&'static str, Property)>,
    pub children: Vec<View>,
}

/// A property's value.
#[derive(Clone, Debug)]
pub(super) enum Property {
    Text(String),
    List(Vec<String>),
    Count(u64),
    /// A whole line, of the text format only.
    Line(String),
    /// A number that the text format has in a line with others.
    Part(u64),
    /// A word of that kind.
    Word(&'static str),
    /// A time of that kind.
    Milliseconds(f64),
    /// The text format has it only if it is true.
    Flag(bool),
    /// One that the text format lacks.
    Switch(bool),
    /// Items, and what XML calls each. The text format has lines in their place.
    Items(&'static str, Vec<Property>),
    /// Such an item with properties of its own.
    Object(Vec<(&'static str, Property)>),
}

/// What comes after the plan.
pub(super) struct Summary<'a> {
    pub planning_ms: Option<f64>,
    pub execution_ms: Option<f64>,
    pub analyzed: bool,
    pub planning: Vec<(&'static str, Property)>,
    pub serialization: Vec<(&'static str, Property)>,
    pub settings: &'a [(&'static str, String)],
    pub query_id: Option<i64>,
    pub query_text: Option<&'a str>,
}

/// Makes the views.
pub(super) struct Explainer<'a> {
    pub plan: &'a Plan,
    pub options: &'a ExplainOptions,
    pub measured: Option<&'a Measurements>,
    pub context: &'a ExplainContext<'a>,
    pub names: Names,
    /// A subquery that several nodes call is shown at the first.
    pub shown: std::cell::RefCell<std::collections::HashSet<SubPlanId>>,
}

impl<'a> Explainer<'a> {
    pub(super) fn root(&self) -> PgResult<View> {
        let mut view = self.level(self.plan.root, None)?;
        // WITH queries belong to the level that defines them; those nobody reads have none.
        let mut ctes = Vec::new();
        for cte in self.plan.ctes.iter().flatten() {
            let mut child = self.level(cte.root, Some("InitPlan"))?;
            child.subplan = Some(format!("CTE {}", cte.name));
            ctes.push(child);
        }
        view.children.splice(0..0, ctes);
        Ok(view)
    }

    pub(super) fn printer(&self) -> Printer<'_> {
        Printer { plan: self.plan, context: self.context, names: &self.names, verbose: self.options.verbose }
    }

    fn node_of(&self, id: NodeId) -> &'a PlanNode {
        &self.plan.nodes[id.index()]
    }

    /// The top node of a query level, with the init plans of the level.
    fn level(&self, id: NodeId, relationship: Option<&'static str>) -> PgResult<View> {
        let mut view = self.node(id, relationship)?;
        let mut inits = Vec::new();
        self.init_plans(id, &mut inits);
        let mut children = Vec::new();
        inits.retain(|subplan| self.shown.borrow_mut().insert(*subplan));
        for subplan in inits {
            let plan = &self.plan.subplans[subplan.index()];
            let mut child = self.level(plan.root, Some("InitPlan"))?;
            let returns =
                Behavior::RevisedExplain.choose(String::new(), format!(" (returns ${})", plan.param));
            child.subplan = Some(format!("InitPlan {}{returns}", plan.number));
            children.push(child);
        }
        view.children.splice(0..0, children);
        Ok(view)
    }

    /// Init plans used in a level's nodes.
    fn init_plans(&self, id: NodeId, found: &mut Vec<SubPlanId>) {
        for &subplan in &self.node_of(id).subplans {
            if self.plan.subplans[subplan.index()].init && !found.contains(&subplan) {
                found.push(subplan);
            }
        }
        if !matches!(self.node_of(id).kind, NodeKind::SubqueryScan { .. }) {
            for child in children(&self.node_of(id).kind) {
                self.init_plans(child, found);
            }
        }
        found.sort_unstable_by_key(|id| self.plan.subplans[id.index()].number);
    }

    fn node(&self, id: NodeId, relationship: Option<&'static str>) -> PgResult<View> {
        let node = self.node_of(id);
        let (node_type, title, words) = self.title(node)?;
        let stats = self.measured.and_then(|measured| measured.nodes.get(id.index()).copied());
        let disabled = is_disabled(self.plan, node).map(|flag| ("Disabled", Property::Flag(flag)));
        let mut view = View {
            relationship,
            subplan: None,
            node_type,
            title,
            words,
            estimate: self.options.costs.then(|| shown_estimate(self.plan, node.estimate)),
            stats,
            timing: self.options.timing,
            properties: disabled
                .into_iter()
                .chain(self.output(node)?)
                .chain(self.inner_unique(&node.kind))
                .chain(self.details(node, stats)?)
                .collect(),
            children: Vec::new(),
        };
        if matches!(node.kind, NodeKind::IndexScan(_) | NodeKind::BitmapIndexScan(_))
            && Behavior::RevisedExplain.is_on()
        {
            view.properties.extend(stats.map(|stats| ("Index Searches", Property::Count(stats.searches))));
        }
        view.properties
            .extend(stats.iter().filter(|_| self.options.buffers).flat_map(|stats| stats.usage.buffers()));
        view.properties.extend(stats.iter().filter(|_| self.options.wal).flat_map(|stats| stats.usage.wal()));
        let kinds = children(&node.kind);
        let append = matches!(
            node.kind,
            NodeKind::Append { .. }
                | NodeKind::MergeAppend(_)
                | NodeKind::BitmapAnd(_)
                | NodeKind::BitmapOr(_)
        );
        for (index, child) in kinds.into_iter().enumerate() {
            let relationship = match (&node.kind, append, index) {
                (NodeKind::SubqueryScan { .. }, _, _) => "Subquery",
                (_, true, _) => "Member",
                (_, _, 0) => "Outer",
                _ => "Inner",
            };
            // A subquery scan starts a level of its own.
            let child = if matches!(node.kind, NodeKind::SubqueryScan { .. }) {
                self.level(child, Some(relationship))?
            } else if append {
                self.names.within(self.plan, child, || self.node(child, Some(relationship)))?
            } else {
                self.node(child, Some(relationship))?
            };
            view.children.push(child);
        }
        for &subplan in &node.subplans {
            let plan = &self.plan.subplans[subplan.index()];
            if plan.init || !self.shown.borrow_mut().insert(subplan) {
                continue;
            }
            let mut child = self.level(plan.root, Some("SubPlan"))?;
            child.subplan = Some(format!("SubPlan {}", plan.number));
            view.children.push(child);
        }
        Ok(view)
    }

    fn inner_unique(&self, kind: &NodeKind) -> Option<(&'static str, Property)> {
        let is_unique = match kind {
            NodeKind::NestedLoop(join) => join.single_match,
            NodeKind::HashJoin(join) => join.single_match,
            NodeKind::MergeJoin(join) => join.single_match,
            _ => return None,
        };
        Some((
            "Inner Unique",
            if self.options.verbose { Property::Flag(is_unique) } else { Property::Switch(is_unique) },
        ))
    }

    /// A node's type, its line, and the line's words as properties.
    #[allow(clippy::type_complexity)]
    fn title(&self, node: &PlanNode) -> PgResult<(&'static str, String, Vec<(&'static str, Property)>)> {
        let plain = |name: &'static str| (name, name.to_owned(), Vec::new());
        Ok(match &node.kind {
            NodeKind::Result { .. } => plain("Result"),
            NodeKind::ProjectSet(_) => plain("ProjectSet"),
            NodeKind::SeqScan(scan) => {
                let name = match self.plan.ranges[scan.scan.range].kind {
                    crate::range::RangeKind::Relation { relkind: 'f', .. } => "Foreign Scan",
                    _ if scan.sample.is_some() => "Sample Scan",
                    _ => "Seq Scan",
                };
                self.scan_title(name, scan.scan.range)?
            }
            NodeKind::IndexScan(scan) => {
                let name = if scan.index_only { "Index Only Scan" } else { "Index Scan" };
                let (_, on, mut words) = self.scan_title("", scan.scan.range)?;
                let backward = if scan.backward { " Backward" } else { "" };
                let index = quote_identifier(&scan.index.name);
                words.insert(0, ("Index Name", Property::Text(scan.index.name.to_string())));
                let direction = if scan.backward { "Backward" } else { "Forward" };
                words.insert(0, ("Scan Direction", Property::Text(direction.to_owned())));
                (name, format!("{name}{backward} using {index}{on}"), words)
            }
            NodeKind::BitmapHeapScan(scan) => self.scan_title("Bitmap Heap Scan", scan.scan.range)?,
            NodeKind::BitmapIndexScan(scan) => {
                let index = quote_identifier(&scan.index.name);
                let words = vec![("Index Name", Property::Text(scan.index.name.to_string()))];
                ("Bitmap Index Scan", format!("Bitmap Index Scan on {index}"), words)
            }
            NodeKind::BitmapAnd(_) => plain("BitmapAnd"),
            NodeKind::BitmapOr(_) => plain("BitmapOr"),
            NodeKind::TidScan(scan) if scan.tids[0].1.is_bound() => {
                self.scan_title("Tid Range Scan", scan.scan.range)?
            }
            NodeKind::TidScan(scan) => self.scan_title("Tid Scan", scan.scan.range)?,
            NodeKind::SubqueryScan { range, .. } => self.scan_title("Subquery Scan", *range)?,
            NodeKind::FunctionScan(scan) if scan.functions[0].expr.is_table_form() => {
                self.scan_title("Table Function Scan", scan.range)?
            }
            NodeKind::FunctionScan(scan) => self.scan_title("Function Scan", scan.range)?,
            NodeKind::ValuesScan(scan) => self.scan_title("Values Scan", scan.range)?,
            NodeKind::CteScan(scan) => self.scan_title("CTE Scan", scan.range)?,
            NodeKind::WorkTableScan(scan) => self.scan_title("WorkTable Scan", scan.range)?,
            NodeKind::NestedLoop(join) => join_title("Nested Loop", "Nested Loop", join.join),
            NodeKind::MergeJoin(join) => join_title("Merge Join", "Merge", join.join),
            NodeKind::HashJoin(join) => join_title("Hash Join", "Hash", join.join),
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
            NodeKind::MergeAppend(node) => plain(if node.is_disjoint { "Append" } else { "Merge Append" }),
            NodeKind::SetOp(operation) => set_operation_title(operation),
            NodeKind::RecursiveUnion(_) => plain("Recursive Union"),
            NodeKind::Offload { executor, .. } => {
                let words = vec![("Custom Plan Provider", Property::Text((*executor).to_owned()))];
                ("Custom Scan", format!("Custom Scan ({executor})"), words)
            }
            NodeKind::LockRows(_) => plain("LockRows"),
            NodeKind::ModifyTable(modify) => {
                let (operation, on, mut words) = self.target_title(modify)?;
                words.insert(0, ("Operation", Property::Text(operation.to_owned())));
                ("ModifyTable", format!("{operation}{on}"), words)
            }
        })
    }

    /// `Update`, ` on t alias`.
    #[allow(clippy::type_complexity)]
    pub(super) fn target_title(
        &self,
        modify: &ModifyTable,
    ) -> PgResult<(&'static str, String, Vec<(&'static str, Property)>)> {
        let operation = match modify.operation {
            CommandType::Update => "Update",
            CommandType::Delete => "Delete",
            CommandType::Merge => "Merge",
            _ => "Insert",
        };
        let (_, on, words) = self.scan_title("", modify.range)?;
        Ok((operation, on, words))
    }

    /// `Seq Scan on t alias`.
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
                    self.qualified(table, &mut words)
                }
                None => (quote_identifier(alias).to_string(), alias.clone()),
            },
            RangeKind::Cte(number) | RangeKind::WorkTable(number) => {
                let cte = self.plan.ctes.get(*number).and_then(Option::as_ref);
                let cte = cte.map_or_else(|| alias.clone(), |cte| cte.name.to_string());
                words.push(("CTE Name", Property::Text(cte.clone())));
                (quote_identifier(&cte).to_string(), cte)
            }
            RangeKind::Function
                if let Some(form @ Expr::Call(call)) = self.only_function(range)
                    && form.is_table_form() =>
            {
                words.push(("Table Function Name", Property::Text(call.name.to_string())));
                (quote_identifier(&call.name).to_string(), call.name.to_string())
            }
            RangeKind::Function => match self.function_name(range)? {
                Some(function) => {
                    words.push(("Function Name", Property::Text(function.name.to_string())));
                    self.qualified(function, &mut words)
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

    fn only_function(&self, range: usize) -> Option<&Expr> {
        self.plan.nodes.iter().find_map(|node| match &node.kind {
            NodeKind::FunctionScan(scan) if scan.range == range && scan.functions.len() == 1 => {
                Some(&scan.functions[0].expr)
            }
            _ => None,
        })
    }

    /// The function of a FROM item that is one plain call.
    fn function_name(&self, range: usize) -> PgResult<Option<ObjectName>> {
        let Some(Expr::Call(call)) = self.only_function(range) else { return Ok(None) };
        let found = self.context.catalog.proc_by_oid(call.proc_oid)?;
        found.map(|row| ObjectName::new(row.pronamespace, &row.proname, self.context)).transpose()
    }

    /// A name as it is shown, and bare.
    fn qualified(&self, object: ObjectName, words: &mut Vec<(&'static str, Property)>) -> (String, String) {
        let mut shown = quote_identifier(&object.name).to_string();
        if self.options.verbose {
            words.push(("Schema", Property::Text(object.schema.to_string())));
            shown = format!("{}.{shown}", quote_identifier(&object.schema));
        }
        (shown, object.name.to_string())
    }

    pub(super) fn own_prefix(&self, range: usize) -> Prefix {
        if self.options.verbose { Prefix::Always } else { Prefix::Except(range) }
    }
}

fn aggregate_words(strategy: &str) -> Vec<(&'static str, Property)> {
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
    if operation.all {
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
        AggStrategy::Sorted if aggregation.calls.is_empty() && aggregation.sets.is_none() => {
            ("Group", "Sorted")
        }
        AggStrategy::Sorted => ("GroupAggregate", "Sorted"),
        AggStrategy::Mixed => ("MixedAggregate", "Mixed"),
        AggStrategy::Hashed => ("HashAggregate", "Hashed"),
    };
    let node_type = if name == "Group" { "Group" } else { "Aggregate" };
    (node_type, name.to_owned(), aggregate_words(strategy))
}
