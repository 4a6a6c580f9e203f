//! The details that are shown below a node's title: conditions, keys and measurements.

use super::{Explainer, Property};
use crate::aggregate::Aggregation;
use crate::explain::expr::{ColumnPrefix, Printer};
use crate::explain::{CacheCounts, NodeDetail, NodeStats};
use crate::modify::ModifyTable;
use crate::node::{Filter, GroupKey, MergeAppend, NodeKind, PlanNode, SortKey};
use crate::planner::collation::collated_call;
use crate::planner::path::index_paths::BOOL_EQ_OPERATOR;
use crate::scan::{CteScan, TuplestoreScan, ValuesScan};
use redoubt_analyze::TruthTable;
use redoubt_analyze::query::{BOOL_TYPE, CallForm, Expr};
use redoubt_analyze::visit;
use redoubt_error::{PgError, PgResult};
use redoubt_functions::Datum;

type Properties = Vec<(&'static str, Property)>;

impl Explainer<'_> {
    pub(super) fn detail_properties(
        &self,
        node: &PlanNode,
        stats: Option<NodeStats>,
    ) -> PgResult<Properties> {
        let mut list = Properties::new();
        match &node.kind {
            NodeKind::IndexScan(scan) => {
                let prefix = self.scan_column_prefix(scan.scan.rt_index);
                self.add_index_condition(&mut list, "Index Cond", &scan.recheck.exprs, scan.scan.rt_index)?;
                self.add_index_condition(&mut list, "Order By", &scan.order_by, scan.scan.rt_index)?;
                self.add_filter(&mut list, node, prefix, stats)?;
            }
            NodeKind::BitmapHeapScan(scan) => {
                let prefix = self.scan_column_prefix(scan.scan.rt_index);
                self.add_condition(&mut list, "Recheck Cond", &scan.recheck.exprs, prefix)?;
                add_rows_removed_property(&mut list, "Rows Removed by Index Recheck", stats, |stats| {
                    stats.removed_by_recheck
                });
                self.add_filter(&mut list, node, prefix, stats)?;
            }
            NodeKind::BitmapIndexScan(scan) => {
                self.add_index_condition(&mut list, "Index Cond", &scan.exprs, scan.rt_index)?;
            }
            NodeKind::TidScan(scan) => {
                let prefix = self.scan_column_prefix(scan.scan.rt_index);
                self.add_condition(&mut list, "TID Cond", &scan.exprs, prefix)?;
                self.add_filter(&mut list, node, prefix, stats)?;
            }
            NodeKind::SeqScan(scan) => {
                if let Some(sample) = &scan.sample {
                    let mut text = sample.method.name().to_owned();
                    for (word, expr) in [" (", " REPEATABLE ("].into_iter().zip(&sample.exprs) {
                        text += word;
                        text += &self
                            .printer()
                            .print_condition(std::slice::from_ref(expr), ColumnPrefix::IfMultipleRelations)?;
                        text.push(')');
                    }
                    list.push(("Sampling", Property::Text(text)));
                }
                self.add_filter(&mut list, node, self.scan_column_prefix(scan.scan.rt_index), stats)?;
            }
            NodeKind::ForeignScan(scan) => {
                let prefix = scan.table_columns.as_ref().map_or(ColumnPrefix::IfMultipleRelations, |table| {
                    self.scan_column_prefix(table.rt_index)
                });
                self.add_filter(&mut list, node, prefix, stats)?;
                list.extend(self.foreign_details(scan)?);
            }
            NodeKind::FunctionScan(scan) => {
                list.extend(self.function_call_property(scan)?);
                self.add_filter(&mut list, node, self.scan_column_prefix(scan.rt_index), stats)?
            }
            NodeKind::ValuesScan(ValuesScan { rt_index, .. })
            | NodeKind::TuplestoreScan(TuplestoreScan { rt_index, .. })
            | NodeKind::CteScan(CteScan { range_table_index: rt_index, .. })
            | NodeKind::WorkTableScan(CteScan { range_table_index: rt_index, .. }) => {
                self.add_filter(&mut list, node, self.scan_column_prefix(*rt_index), stats)?
            }
            // PostgreSQL names the subquery here.
            NodeKind::SubqueryScan { .. } => self.add_filter(&mut list, node, ColumnPrefix::Always, stats)?,
            NodeKind::Result { one_time_filter, .. } => {
                let once = one_time_filter.iter().flat_map(|once| &once.exprs).cloned().collect::<Vec<_>>();
                self.add_condition(&mut list, "One-Time Filter", &once, ColumnPrefix::IfMultipleRelations)?;
                self.add_filter(&mut list, node, ColumnPrefix::IfMultipleRelations, stats)?;
            }
            NodeKind::NestedLoop(join) => {
                self.add_join_filter(&mut list, &join.condition, stats)?;
                self.add_filter(&mut list, node, ColumnPrefix::IfMultipleRelations, stats)?;
            }
            NodeKind::MergeJoin(join) => {
                self.add_condition(
                    &mut list,
                    "Merge Cond",
                    &join.key_exprs,
                    ColumnPrefix::IfMultipleRelations,
                )?;
                self.add_join_filter(&mut list, &join.condition, stats)?;
                self.add_filter(&mut list, node, ColumnPrefix::IfMultipleRelations, stats)?;
            }
            NodeKind::HashJoin(join) => {
                self.add_condition(
                    &mut list,
                    "Hash Cond",
                    &join.key_exprs,
                    ColumnPrefix::IfMultipleRelations,
                )?;
                self.add_join_filter(&mut list, &join.condition, stats)?;
                self.add_filter(&mut list, node, ColumnPrefix::IfMultipleRelations, stats)?;
            }
            NodeKind::Aggregate(aggregation) => {
                self.add_group_properties(&mut list, aggregation)?;
                self.add_filter(&mut list, node, ColumnPrefix::IfMultipleRelations, stats)?;
            }
            NodeKind::Memoize { keys, .. } => {
                let keys = keys
                    .iter()
                    .map(|key| self.printer().print_expr(&key.expr, ColumnPrefix::IfMultipleRelations));
                list.push(("Cache Key", Property::List(keys.collect::<PgResult<_>>()?)));
                list.push(("Cache Mode", Property::Text("binary".to_owned())));
            }
            NodeKind::Group { keys, .. } => {
                list.push(("Group Key", self.group_key_list(keys)?));
                self.add_filter(&mut list, node, ColumnPrefix::IfMultipleRelations, stats)?;
            }
            NodeKind::Sort { keys, .. }
            | NodeKind::MergeAppend(MergeAppend { keys, are_inputs_in_sequence: false, .. }) => {
                self.add_sort_properties(&mut list, keys)?
            }
            NodeKind::Window(window) => self.add_window_properties(&mut list, node, window, stats)?,
            NodeKind::ModifyTable(modify) => self.add_modify_properties(&mut list, modify)?,
            _ => self.add_filter(&mut list, node, ColumnPrefix::IfMultipleRelations, stats)?,
        }
        if let Some(detail) = stats.and_then(|stats| stats.detail) {
            add_node_detail(&mut list, detail);
        }
        Ok(list)
    }

    fn function_call_property(
        &self,
        scan: &crate::scan::FunctionScan,
    ) -> PgResult<Option<(&'static str, Property)>> {
        if !self.options.verbose {
            return Ok(None);
        }
        let name =
            if scan.functions[0].expr.is_table_func() { "Table Function Call" } else { "Function Call" };
        let calls = scan
            .functions
            .iter()
            .map(|function| self.printer().print_expr(&function.expr, ColumnPrefix::Always));
        Ok(Some((name, Property::Text(calls.collect::<PgResult<Vec<_>>>()?.join(", ")))))
    }

    /// Adds an index condition, commuted if necessary so that the indexed column is on the left.
    fn add_index_condition(
        &self,
        list: &mut Properties,
        name: &'static str,
        exprs: &[Expr],
        range: usize,
    ) -> PgResult<()> {
        let mut exprs = Vec::from_iter(exprs.iter().map(as_boolean_equality));
        for call in exprs.iter_mut().flat_map(|expr| match expr {
            Expr::Call(call) => std::slice::from_mut(&mut **call),
            Expr::RowCompare { calls, .. } => calls,
            _ => &mut [],
        }) {
            let is_own =
                |arg| visit::any_node(arg, &mut |node, _| matches!(node, Expr::Var(var) if var.rt == range));
            if let (CallForm::Operator { oid, .. }, [left, right]) = (&mut call.form, &call.args[..])
                && !is_own(left)
                && is_own(right)
                && let Some(operator) =
                    self.context.catalog.operator_by_oid(*oid)?.filter(|operator| operator.oprcom != 0)
            {
                *oid = operator.oprcom;
                call.args.reverse();
            }
        }
        self.add_condition(list, name, &exprs, self.scan_column_prefix(range))
    }

    fn add_condition(
        &self,
        list: &mut Properties,
        name: &'static str,
        exprs: &[Expr],
        prefix: ColumnPrefix,
    ) -> PgResult<()> {
        if !exprs.is_empty() {
            list.push((name, Property::Text(self.printer().print_condition(exprs, prefix)?)));
        }
        Ok(())
    }

    fn add_filter(
        &self,
        list: &mut Properties,
        node: &PlanNode,
        prefix: ColumnPrefix,
        stats: Option<NodeStats>,
    ) -> PgResult<()> {
        let Some(filter) = &node.filter else { return Ok(()) };
        self.add_condition(list, "Filter", &filter.exprs, prefix)?;
        add_rows_removed_property(list, "Rows Removed by Filter", stats, |stats| stats.removed_by_filter);
        Ok(())
    }

    fn add_join_filter(
        &self,
        list: &mut Properties,
        condition: &Option<Filter>,
        stats: Option<NodeStats>,
    ) -> PgResult<()> {
        let Some(filter) = condition else { return Ok(()) };
        self.add_condition(list, "Join Filter", &filter.exprs, ColumnPrefix::IfMultipleRelations)?;
        add_rows_removed_property(list, "Rows Removed by Join Filter", stats, |stats| {
            stats.removed_by_join_filter
        });
        Ok(())
    }

    fn add_group_properties(&self, list: &mut Properties, node: &Aggregation) -> PgResult<()> {
        let Some(sets) = &node.grouping_sets else {
            if !node.keys.is_empty() {
                list.push(("Group Key", self.group_key_list(&node.keys)?));
            }
            return Ok(());
        };
        if let Property::List(keys) = self.group_key_list(&node.keys)? {
            list.extend(super::grouping_sets::grouping_set_properties(sets, &keys));
        }
        Ok(())
    }

    /// Prints grouping keys as they appear in the input's output row.
    pub(super) fn group_key_list(&self, keys: &[GroupKey]) -> PgResult<Property> {
        let printer = Printer {
            line_index: self.layout.lines[self.line_index].input_line_indexes[0],
            ..self.printer()
        };
        Ok(Property::List(keys.iter().map(|key| printer.print_key(&key.expr)).collect::<PgResult<_>>()?))
    }

    /// Prints a sort key for EXPLAIN. The text is taken from the first entry of the node's output row that has the same
    /// value as the key, ignoring collations.
    fn print_sort_key(&self, key: &SortKey) -> PgResult<String> {
        self.printer().print_key(
            self.layout
                .find_in_row(&self.layout.lines[self.line_index].output_row, &key.expr)
                .unwrap_or(&key.expr),
        )
    }

    fn sort_key_list(&self, keys: &[SortKey]) -> PgResult<Property> {
        let mut texts = Vec::with_capacity(keys.len());
        for key in keys {
            let mut text = self.print_sort_key(key)?;
            text.push_str(&self.printer().collate_clause(key.expr.ty())?);
            if key.descending {
                text.push_str(" DESC");
            }
            // The NULLS order is shown only if it differs from the default for the direction.
            match (key.nulls_first, key.descending) {
                (true, false) => text.push_str(" NULLS FIRST"),
                (false, true) => text.push_str(" NULLS LAST"),
                _ => {}
            }
            texts.push(text);
        }
        Ok(Property::List(texts))
    }

    fn add_modify_properties(&self, list: &mut Properties, node: &ModifyTable) -> PgResult<()> {
        for table in node.target_tree.iter().flat_map(|tree| &tree.tables) {
            let (operation, on, _) = self.modify_table_title(&table.modify_node)?;
            list.push(("", Property::TextFormatLine(format!("{operation}{on}"))));
        }
        let Some(conflict) = &node.on_conflict else { return Ok(()) };
        let resolution = if conflict.update.is_some() { "UPDATE" } else { "NOTHING" };
        list.push(("Conflict Resolution", Property::Text(resolution.to_owned())));
        if !conflict.arbiters.is_empty() {
            let names = conflict.arbiters.iter().map(|at| node.indexes[*at].index.name.to_string()).collect();
            list.push(("Conflict Arbiter Indexes", Property::List(names)));
        }
        if let Some(condition) = conflict.update.as_ref().and_then(|update| update.condition.as_ref()) {
            self.add_condition(list, "Conflict Filter", &condition.exprs, ColumnPrefix::Always)?;
        }
        Ok(())
    }
}

/// Rewrites the condition `flag` as `flag = true`, which is how an index searches for it.
fn as_boolean_equality(condition: &Expr) -> Expr {
    let table = TruthTable::from_condition(condition);
    let column = table.operand;
    let is_boolean_key = matches!(column, Expr::Var(_)) || !std::ptr::eq(column, condition);
    let Some(value) = table.equivalent_key_value(column).filter(|_| is_boolean_key) else {
        return condition.clone();
    };
    let args = vec![column.clone(), Expr::Const { value: Datum::Bool(value), ty: BOOL_TYPE }];
    let mut shown =
        collated_call(|_, _| Err(PgError::internal("this call is only shown")), "booleq", args, BOOL_TYPE);
    if let Expr::Call(call) = &mut shown {
        call.form = CallForm::Operator { oid: BOOL_EQ_OPERATOR, symbol: "=".into() };
    }
    shown
}

/// Adds the measurements that are specific to one kind of node.
fn add_node_detail(list: &mut Properties, detail: NodeDetail) {
    match detail {
        NodeDetail::Sort { method, space_kib, spilled_to_disk } => {
            let place = if spilled_to_disk { "Disk" } else { "Memory" };
            list.push((
                "",
                Property::TextFormatLine(format!("Sort Method: {method}  {place}: {space_kib}kB")),
            ));
            list.push(("Sort Method", Property::NonTextFormatWord(method)));
            list.push(("Sort Space Used", Property::NonTextFormatCount(space_kib)));
            list.push(("Sort Space Type", Property::NonTextFormatWord(place)));
        }
        NodeDetail::Pushdown { filtered_pages, aggregated_pages, transferred_kib } => {
            let folded =
                if aggregated_pages > 0 { format!(" aggregated={aggregated_pages}") } else { String::new() };
            list.push((
                "",
                Property::TextFormatLine(format!(
                    "Storage Pushdown: pages={filtered_pages} sent={transferred_kib}kB{folded}"
                )),
            ));
            list.push(("Pushdown Aggregated Pages", Property::NonTextFormatCount(aggregated_pages)));
            list.extend([
                ("Pushdown Pages", Property::NonTextFormatCount(filtered_pages)),
                ("Pushdown Sent", Property::NonTextFormatCount(transferred_kib)),
            ]);
        }
        NodeDetail::Hash { buckets, batches, memory_kib } => {
            let line = format!("Buckets: {buckets}  Batches: {batches}  Memory Usage: {memory_kib}kB");
            list.push(("", Property::TextFormatLine(line)));
            list.push(("Hash Buckets", Property::NonTextFormatCount(buckets)));
            list.push(("Original Hash Buckets", Property::NonTextFormatCount(buckets)));
            list.push(("Hash Batches", Property::NonTextFormatCount(batches)));
            list.push(("Original Hash Batches", Property::NonTextFormatCount(batches)));
            list.push(("Peak Memory Usage", Property::NonTextFormatCount(memory_kib)));
        }
        NodeDetail::HashAggregate { batches, memory_kib: kib, disk_kib } => {
            let mut line = format!("Batches: {batches}  Memory Usage: {kib}kB");
            if batches > 1 {
                line.push_str(&format!("  Disk Usage: {disk_kib}kB"));
            }
            list.push(("", Property::TextFormatLine(line)));
            list.push(("HashAgg Batches", Property::NonTextFormatCount(batches)));
            list.push(("Peak Memory Usage", Property::NonTextFormatCount(kib)));
            list.push(("Disk Usage", Property::NonTextFormatCount(disk_kib)));
        }
        NodeDetail::Memoize(CacheCounts { hits, misses, evictions, overflows, peak_kib }) => {
            let line =
                format!("Hits: {hits}  Misses: {misses}  Evictions: {evictions}  Overflows: {overflows}");
            list.push(("", Property::TextFormatLine(format!("{line}  Memory Usage: {peak_kib}kB"))));
            list.push(("Cache Hits", Property::NonTextFormatCount(hits)));
            list.push(("Cache Misses", Property::NonTextFormatCount(misses)));
            list.push(("Cache Evictions", Property::NonTextFormatCount(evictions)));
            list.push(("Cache Overflows", Property::NonTextFormatCount(overflows)));
            list.push(("Peak Memory Usage", Property::NonTextFormatCount(peak_kib)));
        }
        NodeDetail::ParallelReaders(count) => list.push(("Readers", Property::Count(count))),
        NodeDetail::HeapFetches(count) => list.push(("Heap Fetches", Property::Count(count))),
        NodeDetail::HeapBlocks { exact_pages, lossy_pages } => {
            let mut line = "Heap Blocks:".to_owned();
            for (name, blocks) in [("exact", exact_pages), ("lossy", lossy_pages)] {
                if blocks > 0 {
                    line.push_str(&format!(" {name}={blocks}"));
                }
            }
            if exact_pages + lossy_pages > 0 {
                list.push(("", Property::TextFormatLine(line)));
            }
            list.push(("Exact Heap Blocks", Property::NonTextFormatCount(exact_pages)));
            list.push(("Lossy Heap Blocks", Property::NonTextFormatCount(lossy_pages)));
        }
        NodeDetail::MergeCounts(counts) => add_merge_counts(list, counts),
        NodeDetail::Conflicts { inserted_rows, conflicting_rows } => {
            list.push(("Tuples Inserted", Property::Count(inserted_rows)));
            list.push(("Conflicting Tuples", Property::Count(conflicting_rows)));
        }
    }
}

fn add_merge_counts(list: &mut Properties, counts: [u64; 4]) {
    let done =
        ["inserted", "updated", "deleted", "skipped"].into_iter().zip(counts).filter(|(_, count)| *count > 0);
    let words = Vec::from_iter(done.map(|(word, count)| format!("{word}={count}")));
    list.push(("", Property::TextFormatLine(format!("Tuples: {}", words.join(" ")))));
    let names = ["Tuples Inserted", "Tuples Updated", "Tuples Deleted", "Tuples Skipped"];
    list.extend(names.into_iter().zip(counts.map(Property::NonTextFormatCount)));
}

/// Adds the number of rows per loop that a condition removed, unless it is zero.
fn add_rows_removed_property(
    list: &mut Properties,
    name: &'static str,
    stats: Option<NodeStats>,
    count: impl Fn(&NodeStats) -> u64,
) {
    let Some(stats) = stats else { return };
    let dropped = count(&stats);
    if dropped > 0 {
        let per_loop = dropped as f64 / stats.loops.max(1) as f64;
        list.push((name, Property::Count(per_loop.round() as u64)));
    }
}

impl Explainer<'_> {
    fn add_sort_properties(&self, list: &mut Properties, keys: &[SortKey]) -> PgResult<()> {
        list.push(("Sort Key", self.sort_key_list(keys)?));
        let presorted = keys.iter().filter(|key| key.presorted).map(|key| self.print_sort_key(key));
        let presorted: Vec<String> = presorted.collect::<PgResult<_>>()?;
        list.extend((!presorted.is_empty()).then_some(("Presorted Key", Property::List(presorted))));
        Ok(())
    }

    fn add_window_properties(
        &self,
        list: &mut Properties,
        node: &PlanNode,
        window: &crate::window::WindowAgg,
        stats: Option<NodeStats>,
    ) -> PgResult<()> {
        let Some(definition) = self.window_definition(window)? else {
            self.add_filter(list, node, ColumnPrefix::IfMultipleRelations, stats)?;
            return self.add_run_condition(list, window);
        };
        list.push(definition);
        self.add_run_condition(list, window)?;
        self.add_filter(list, node, ColumnPrefix::IfMultipleRelations, stats)
    }

    fn add_run_condition(&self, list: &mut Properties, window: &crate::window::WindowAgg) -> PgResult<()> {
        let Some(condition) = &window.run_condition else { return Ok(()) };
        self.add_condition(list, "Run Condition", &condition.exprs, ColumnPrefix::IfMultipleRelations)
    }
}
