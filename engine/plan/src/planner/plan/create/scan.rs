//! Scan nodes.

use super::append::{ColumnsByRange, child_scan_columns, parent_row_mapping};
use crate::builder::Builder;
use crate::foreign::ForeignSource;
use crate::node::{NodeId, NodeKind, SrfCall};
use crate::planner::level::Level;
use crate::planner::path::{Path, PathKind};
use crate::program::CallSite;
use crate::projection::{ProjectionKind, junk_targets};
use crate::range::RangeKind;
use crate::scan::*;
use crate::slot::Slot;
use redoubt_analyze::properties::is_volatile;
use redoubt_analyze::query::*;
use redoubt_catalog::RelKind;
use redoubt_error::{PgError, PgResult};
use redoubt_functions::{Attribute, Datum, TupleDesc, types};
use redoubt_version::is_built_in;
use std::collections::HashMap;
use std::rc::Rc;
use std::sync::Arc;

impl Builder<'_> {
    pub(super) fn create_scan(&mut self, level: &Level, path: &Path) -> PgResult<NodeId> {
        match &path.kind {
            PathKind::SeqScan { rt_index, clauses } => {
                let filter = self.compile_clause_filter(clauses)?;
                let kind = match self.ranges[*rt_index].kind {
                    RangeKind::Relation { relkind: RelKind::ForeignTable, .. } => {
                        NodeKind::ForeignScan(self.new_foreign_scan(ForeignSource::Table(*rt_index))?)
                    }
                    _ => NodeKind::SeqScan(SeqScan {
                        sample: self.compile_table_sample(*rt_index)?,
                        scan: self.new_scan_columns(*rt_index)?,
                    }),
                };
                let id = self.add_node(kind);
                self.node_mut(id).filter = filter;
                Ok(id)
            }
            PathKind::IndexScan { .. } => self.create_index_scan(path),
            PathKind::BitmapHeap { rt_index: range, bitmap, filter, .. } => {
                self.create_bitmap_scan(*range, bitmap, filter)
            }
            PathKind::TidScan { range, tids, conditions, filter } => {
                let filter = self.compile_clause_filter(filter)?;
                let mut places = Vec::with_capacity(tids.len());
                for (tid, test) in tids {
                    places.push((self.compile(tid)?, *test));
                }
                let scan = self.new_scan_columns(*range)?;
                let mut exprs: Vec<Expr> = conditions.iter().map(|clause| clause.expr.clone()).collect();
                // An equality from an equivalence class has no fixed operand order.
                if let Expr::Call(equality) = &mut exprs[0]
                    && !redoubt_version::Behavior::RevisedExplain.is_enabled()
                    && conditions[0].is_pushed_down
                    && conditions[0].relids.len() > 1
                    && conditions[0].right_relids.contains(*range)
                {
                    equality.args.reverse();
                }
                let id = self.add_node(NodeKind::TidScan(TidScan { scan, tids: places, exprs }));
                self.node_mut(id).filter = filter;
                Ok(id)
            }
            PathKind::Values { rt_index: range, clauses } => {
                let id = self.create_values_scan(level, *range)?;
                self.project_whole_row(id, *range)?;
                let filter = self.compile_clause_filter(clauses)?;
                self.set_filter_after_projection(id, *range, filter)
            }
            PathKind::Function { rt_index: range, clauses } => {
                let id = self.create_function_scan(level, *range)?;
                self.project_whole_row(id, *range)?;
                let filter = self.compile_clause_filter(clauses)?;
                self.set_filter_after_projection(id, *range, filter)
            }
            PathKind::Cte { rt_index: range, clauses } => {
                let id = self.create_cte_scan(*range)?;
                self.project_whole_row(id, *range)?;
                let filter = self.compile_clause_filter(clauses)?;
                self.set_filter_after_projection(id, *range, filter)
            }
            PathKind::Subquery { rt_index: range, level: inner, input, clauses } => {
                let child = self.create_plan(inner, input)?;
                self.assign_subquery_slots(child, inner, *range, is_scans_and_joins_only(input))?;
                self.project_whole_row(child, *range)?;
                if clauses.is_empty() && !self.may_recheck_rows() {
                    return Ok(child);
                }
                let filter = self.compile_clause_filter(clauses)?;
                let id = self.add_node(NodeKind::SubqueryScan { child, range_table_index: *range });
                self.node_mut(id).filter = filter;
                Ok(id)
            }
            other => Err(PgError::internal(format!("not a scan: {other:?}"))),
        }
    }

    /// Returns the description of a table scan. Its columns are filled in later, when all are known.
    pub(super) fn new_scan_columns(&self, rt_index: usize) -> PgResult<ScanColumns> {
        match self.ranges[rt_index].kind {
            RangeKind::Relation { relid, .. } => Ok(ScanColumns { rt_index, relid, ..Default::default() }),
            RangeKind::Past(_) => Ok(ScanColumns { rt_index, ..Default::default() }),
            _ => Err(PgError::internal("a table scan needs a table")),
        }
    }

    fn compile_table_sample(&mut self, range: usize) -> PgResult<Option<Sample>> {
        let Some(sample) = self.ranges[range].sample.clone() else { return Ok(None) };
        let TableSample { method, args: exprs } = *sample;
        let size = self.compile(&exprs[0])?;
        let seed = exprs.get(1).map(|seed| self.compile(seed)).transpose()?;
        Ok(Some(Sample { method, size, seed, exprs }))
    }

    /// Adds a filter on the output columns of a scan node. A node runs its filter before its projection, and the
    /// projection computes any whole-row column. A filter that reads such a column therefore goes on a new node above
    /// the scan.
    fn set_filter_after_projection(
        &mut self,
        id: NodeId,
        range: usize,
        filter: Option<crate::node::Filter>,
    ) -> PgResult<NodeId> {
        let reads_row = filter.iter().flat_map(|filter| &filter.exprs).any(|expr| {
            redoubt_analyze::visit::any_node(
                expr,
                &mut |node, _| matches!(node, Expr::Var(var) if var.rt == range && var.attno == 0),
            )
        });
        if !reads_row {
            self.node_mut(id).filter = filter;
            return Ok(id);
        }
        let above = self.add_node(NodeKind::SubqueryScan { child: id, range_table_index: range });
        self.node_mut(above).filter = filter;
        Ok(above)
    }

    /// Adds a projection that builds the whole row of a FROM item other than a table, if it is referenced.
    fn project_whole_row(&mut self, node: NodeId, range: usize) -> PgResult<()> {
        if !self.referenced_columns.get(&range).is_some_and(|used| used.contains(&0)) {
            return Ok(());
        }
        let fields: Vec<Expr> = self.ranges[range]
            .column_types
            .iter()
            .enumerate()
            .map(|(index, ty)| crate::builder::column_var(range, index as i16 + 1, *ty))
            .collect();
        let type_oid = self.row_types.get(&range).copied().unwrap_or(types::RECORD);
        let ty = ColumnType { type_oid, typmod: -1, collation: 0 };
        let slot = self.column_slot(range, 0);
        let names = self.ranges[range].column_names.to_vec();
        let program = self.compile_into(&Expr::Row { fields, ty, names }, slot)?;
        self.node_mut(node).projection_program.append(program);
        Ok(())
    }

    /// Assigns value slots to a subquery's output columns. A plain column reference reuses the slot of the column that
    /// it refers to, and anything else is computed by the subquery's top node. A volatile column is computed for its
    /// side effects even if it is not read.
    fn assign_subquery_slots(
        &mut self,
        child: NodeId,
        level: &Rc<Level>,
        range: usize,
        only_joins: bool,
    ) -> PgResult<()> {
        let is_plain = only_joins
            && !self.security_barrier_rels.contains(range)
            && !level.targets.iter().any(|entry| entry.junk || is_volatile(&entry.expr));
        let (mut outputs, mut hidden) = (Vec::new(), Vec::new());
        let visible: Vec<&TargetEntry> = level.targets.iter().filter(|entry| !entry.junk).collect();
        let used = self.used_columns(range);
        let all = used.contains(&0);
        for (index, entry) in visible.iter().enumerate() {
            let attno = index as i16 + 1;
            if !all && !used.contains(&attno) && !is_volatile(&entry.expr) {
                hidden.push((index, entry.expr.clone()));
                continue;
            }
            match &entry.expr {
                Expr::Var(var) if level.local_rt_indexes.contains(var.rt) => {
                    match (
                        self.column_slots.get(&(range, attno)),
                        self.column_slots.get(&(var.rt, var.attno)),
                    ) {
                        (None, _) => {
                            let slot = self.column_slot(var.rt, var.attno);
                            self.column_slots.insert((range, attno), slot);
                            outputs.extend(
                                (self.column_slots.get(&(var.rt, var.attno)) == Some(&slot))
                                    .then(|| (entry.expr.clone(), slot)),
                            );
                        }
                        (Some(&outer), _) => outputs.push((entry.expr.clone(), outer)),
                    }
                }
                _ => {
                    let slot = self.column_slot(range, attno);
                    outputs.push((entry.expr.clone(), slot));
                }
            }
        }
        self.add_output_projection(child, outputs)?;
        hidden.extend(junk_targets(&level.targets));
        self.set_last_projection_metadata(child, ProjectionKind::Subquery { range, is_plain }, hidden);
        Ok(())
    }

    fn create_values_scan(&mut self, level: &Level, rt_index: usize) -> PgResult<NodeId> {
        let RteKind::Values(rows) = &level.rtable[self.local_range_indexes[rt_index]].kind else {
            return Err(PgError::internal("a values scan needs VALUES"));
        };
        let mut columns = self.referenced_column_slots(rt_index);
        for index in 0..self.ranges[rt_index].column_types.len() {
            if columns.iter().all(|(wanted, _)| *wanted != index)
                && rows.iter().any(|row| is_volatile(&row[index]))
            {
                columns.push((index, self.column_slot(rt_index, index as i16 + 1)));
            }
        }
        columns.sort_by_key(|(index, _)| *index);
        let mut scan_rows = Vec::with_capacity(rows.len());
        for row in rows {
            let wanted: Vec<&Expr> = columns.iter().map(|&(index, _)| &row[index]).collect();
            let constants: Option<Vec<Datum>> = wanted
                .iter()
                .map(|expr| match expr {
                    Expr::Const { value, .. } => Some(value.clone()),
                    _ => None,
                })
                .collect();
            scan_rows.push(match constants {
                Some(values) => ValuesRow::Constant(values.into()),
                None => {
                    let pairs = wanted.into_iter().zip(columns.iter().map(|&(_, slot)| slot));
                    ValuesRow::Computed(self.compile_all_into(pairs)?)
                }
            });
        }
        Ok(self.add_node(NodeKind::ValuesScan(ValuesScan {
            rt_index,
            rows: scan_rows,
            columns: columns.into(),
        })))
    }

    /// Returns the referenced columns of a range-table entry, as (index from 0, slot).
    fn referenced_column_slots(&mut self, range: usize) -> Vec<(usize, Slot)> {
        let used = self.used_columns(range);
        let all = used.contains(&0);
        (0..self.ranges[range].column_types.len())
            .filter(|&index| all || used.contains(&(index as i16 + 1)))
            .map(|index| (index, self.column_slot(range, index as i16 + 1)))
            .collect()
    }

    fn create_cte_scan(&mut self, range: usize) -> PgResult<NodeId> {
        let (cte_index, work_table) = match self.ranges[range].kind {
            RangeKind::Cte(number) => (number, false),
            RangeKind::WorkTable(number) => (number, true),
            _ => return Err(PgError::internal("a CTE scan needs a CTE")),
        };
        let columns = self.referenced_column_slots(range).into();
        let name = self.ranges[range].alias.clone();
        let work_table_slot = work_table.then(|| self.work_table_slot(cte_index));
        let scan = CteScan { range_table_index: range, cte_index, columns, name, work_table_slot };
        Ok(self.add_node(if work_table { NodeKind::WorkTableScan(scan) } else { NodeKind::CteScan(scan) }))
    }

    fn create_function_scan(&mut self, level: &Level, rt_index: usize) -> PgResult<NodeId> {
        let RteKind::Function { functions, with_ordinality } =
            &level.rtable[self.local_range_indexes[rt_index]].kind
        else {
            return Err(PgError::internal("a function scan needs functions"));
        };
        if let Some(rows) = functions[0].call.transition_table_param() {
            let (rows_param, columns) = (self.compile(rows)?, self.referenced_column_slots(rt_index).into());
            return Ok(self.add_node(NodeKind::TuplestoreScan(TuplestoreScan {
                rt_index,
                transition_table_param: rows_param,
                columns,
            })));
        }
        let wanted: HashMap<usize, Slot> = self.referenced_column_slots(rt_index).into_iter().collect();
        let mut next_column = 0;
        let mut scan_functions = Vec::with_capacity(functions.len());
        for function in functions {
            let columns: Box<[Option<Slot>]> = (0..function.columns.len())
                .map(|index| wanted.get(&(next_column + index)).copied())
                .collect();
            let names = &level.rtable[self.local_range_indexes[rt_index]].column_names[next_column..];
            next_column += function.columns.len();
            let returned = function.call.ty().type_oid;
            let mut info = self.ctx.env.type_info(returned)?;
            while let Some(domain) = info.take_if(|info| info.typtype == 'd') {
                info = self.ctx.env.type_info(domain.basetype)?;
            }
            let first_site = self.call_sites.len();
            let is_composite = returned == types::RECORD || info.is_some_and(|info| info.typtype == 'c');
            let call = match &function.call {
                Expr::Call(call) if call.returns_set => {
                    let out = self.new_slot();
                    ScanCall::SetReturning(self.compile_srf_call(&function.call, out)?)
                }
                other => ScanCall::Scalar(self.compile(other)?),
            };
            if returned == types::RECORD && self.call_sites.len() > first_site {
                // The last call site is that of the call itself, since its arguments were compiled first.
                let desc = expected_row_desc(names, &function.columns);
                self.call_sites.last_mut().expect("a call was compiled").result_desc = Some(desc);
            }
            // User-defined functions may return rows of any type. So may a built-in function that is given records.
            let unnests_records = matches!(&function.call, Expr::Call(call) if call.returns_set
                && is_built_in(call.proc_oid)
                && call.args.iter().any(|arg| arg.ty().type_oid == types::RECORD_ARRAY));
            let unknown = unnests_records
                || matches!(call, ScanCall::Scalar(_))
                || matches!(&function.call, Expr::Call(call) if !is_built_in(call.proc_oid));
            let expected_types = match unknown && returned == types::RECORD {
                true => function.columns.iter().map(|column| column.type_oid).collect(),
                false => Box::default(),
            };
            scan_functions.push(ScanFunction {
                call,
                columns,
                is_composite,
                expected_types,
                converts_fields: function.converts_fields,
                expr: function.call.clone(),
                is_volatile: is_volatile(&function.call),
                is_correlated: redoubt_analyze::visit::any_node(&function.call, &mut |node, _| {
                    matches!(node, Expr::Var(_) | Expr::SubLink(_))
                }),
            });
        }
        let ordinality_slot = with_ordinality.then(|| wanted.get(&next_column).copied()).flatten();

        Ok(self.add_node(NodeKind::FunctionScan(FunctionScan {
            rt_index,
            functions: scan_functions,
            ordinality_slot,
        })))
    }

    /// Compiles a call of a set-returning function.
    pub(super) fn compile_srf_call(&mut self, expr: &Expr, out: Slot) -> PgResult<SrfCall> {
        let Expr::Call(call) = expr else {
            return Err(PgError::internal("a set-returning call is a call"));
        };
        let first_arg = self.new_slots(call.args.len());
        let pairs: Vec<(&Expr, Slot)> =
            call.args.iter().enumerate().map(|(index, arg)| (arg, first_arg.plus(index))).collect();
        let program = self.compile_all_into(pairs)?;
        let proc = self.ctx.catalog.proc(call.proc_oid)?;
        let function =
            proc.as_ref().map(|proc| proc.symbol()).or(expr.is_table_func().then_some(&*call.name));
        let function = function.and_then(|symbol| self.ctx.catalog.internal_srf(symbol));
        let site = self.add_call_site(CallSite {
            arg_types: call.arg_types.clone().into(),
            result_type: call.ty.type_oid,
            result_desc: None,
            collation: call.input_collation,
            variadic: call.variadic,
            proc_oid: call.proc_oid,
            name: call.name.clone(),
        });
        Ok(SrfCall {
            function,
            program,
            first_arg,
            arg_count: call.args.len() as u16,
            strict: call.strict,
            site,
            out,
            expr: expr.clone(),
        })
    }

    /// Fills in the output columns of the table scans, after all expressions have been compiled.
    pub(crate) fn fill_scan_columns(&mut self) {
        let mut by_range = ColumnsByRange::new();
        for (&(range, attno), &slot) in &self.column_slots {
            match AttributeKind::from_attno(attno) {
                AttributeKind::RowPresence => {}
                AttributeKind::Column(_) | AttributeKind::WholeRow | AttributeKind::System => {
                    by_range.entry(range).or_default().push((attno, slot));
                }
            }
        }
        for columns in by_range.values_mut() {
            columns.sort_unstable();
        }
        for node in &mut self.nodes {
            let scan = match &mut node.kind {
                NodeKind::SeqScan(node) => &mut node.scan,
                NodeKind::IndexScan(node) => &mut node.scan,
                NodeKind::BitmapHeapScan(node) => &mut node.scan,
                NodeKind::TidScan(node) => &mut node.scan,
                NodeKind::ForeignScan(node) => match &mut node.table_columns {
                    Some(table) => table,
                    None => continue,
                },
                _ => continue,
            };
            let own;
            let columns = match self.child_columns.get(&scan.rt_index) {
                Some(inherited) => {
                    own = child_scan_columns(inherited, scan.rt_index, &by_range);
                    scan.parent_row_map = parent_row_mapping(inherited, &by_range);
                    &own
                }
                None => match by_range.get(&scan.rt_index) {
                    Some(columns) => columns,
                    None => continue,
                },
            };
            scan.columns = columns.iter().filter(|(attno, _)| *attno > 0).copied().collect();
            scan.system_columns = columns
                .iter()
                .filter(|(attno, _)| AttributeKind::from_attno(*attno) == AttributeKind::System)
                .copied()
                .collect();
            scan.whole_row_slot = columns.iter().find(|(attno, _)| *attno == 0).map(|(_, slot)| *slot);
            let item = self.ranges[scan.rt_index].parent.unwrap_or(scan.rt_index);
            scan.row_type = self.row_types.get(&item).copied().unwrap_or(types::RECORD);
        }
        self.fill_select_lists(&by_range);
    }
}

/// Whether a query level's top path is a scan, a join or a UNION ALL, with no step such as sorting, grouping or
/// projection above it.
fn is_scans_and_joins_only(path: &Path) -> bool {
    if let PathKind::Remote(remote) = &path.kind {
        return remote.targets.is_empty() && remote.limit_clauses.is_empty();
    }
    !matches!(
        path.kind,
        PathKind::Compute { .. }
            | PathKind::ProjectSet { .. }
            | PathKind::Sort { .. }
            | PathKind::Unique { .. }
            | PathKind::Distinct { .. }
            | PathKind::Aggregate { .. }
            | PathKind::Group { .. }
            | PathKind::MinMax { .. }
            | PathKind::Window { .. }
            | PathKind::Limit { .. }
            | PathKind::SetOp { .. }
            | PathKind::LockRows { .. }
    )
}

/// Builds the descriptor of the row that a function in FROM is expected to return.
fn expected_row_desc(names: &[Arc<str>], columns: &[ColumnType]) -> TupleDesc {
    let attr = |(name, column): (&Arc<str>, &ColumnType)| Attribute {
        collation: column.collation,

        ..Attribute::new(name.clone(), column.type_oid).with_typmod(column.typmod)
    };
    TupleDesc::new(names.iter().zip(columns).map(attr).collect::<Vec<_>>())
}
