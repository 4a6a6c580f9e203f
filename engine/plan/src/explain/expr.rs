//! Prints the expressions of a plan as SQL.
//!
//! The analyzer can only print expressions over one table. A plan's columns come from many tables, and some represent a
//! lower node's result or a subquery. Each column is therefore first printed as a column of one synthetic table. The
//! synthetic names in the output are then replaced by the real text.

use super::ExplainContext;
use super::layout::{ColumnSource, ExplainLayout, is_column, make_row_expr, referenced_subplan};
use super::names::RelationNames;
use crate::node::{NodeKind, Plan};
use crate::range::RangeKind;
use crate::subplan::{SubPlanId, SubPlanKind};
use redoubt_analyze::query::{AttributeKind, CallForm, ColumnType, Expr, Var};
use redoubt_analyze::visit;
use redoubt_analyze::{DeparseContext, ExpressionTableInfo, child_row_of_parent_cast, deparse_expr};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{Attribute, Oid, TupleDesc, interrupts, memory, quote_identifier, types};
use redoubt_version::Behavior;
use std::collections::hash_map::{Entry, HashMap};
use std::rc::Rc;

/// Whether columns are printed with their relation's name.
#[derive(Clone, Copy)]
pub(super) enum ColumnPrefix {
    /// Columns are qualified only if the plan has more than one relation.
    IfMultipleRelations,
    /// Columns are qualified, except those of this range-table entry, which the node scans.
    ExceptRange(usize),
    /// Columns are always qualified with their relation's name.
    Always,
}

/// Prints the expressions of one node in EXPLAIN's output.
#[derive(Clone, Copy)]
pub(super) struct Printer<'a> {
    pub plan: &'a Plan,
    pub context: &'a ExplainContext<'a>,
    pub names: &'a RelationNames,
    pub layout: &'a ExplainLayout<'a>,
    /// The index, in the layout, of the EXPLAIN line whose expressions are printed.
    pub line_index: usize,
    pub verbose: bool,
}

/// The prefix of synthetic column names, chosen so that it does not occur in users' queries.
const SYNTHETIC_NAME_PREFIX: &str = "zqxcolumn";
/// The pseudo range-table index that stands for a subquery's output column while a comparison with that column is
/// printed.
const SUBQUERY_OUTPUT_RT_INDEX: usize = usize::MAX;

/// The columns of the synthetic table through which a plan's expressions are printed, because the analyzer can only
/// print expressions over one table.
#[derive(Default)]
struct SyntheticTableColumns {
    attributes: Vec<Attribute>,
    texts: Vec<Rc<String>>,
    /// The number of each column, by its text, type, type modifier and collation.
    attnos: HashMap<(Rc<String>, Oid, i32, Oid), i16>,
}

impl SyntheticTableColumns {
    /// Returns a reference to the synthetic column that prints as `text`, adding the column if necessary.
    fn add(&mut self, text: String, ty: ColumnType) -> PgResult<Expr> {
        let text = Rc::new(text);
        let number = match self.attnos.entry((text.clone(), ty.type_oid, ty.typmod, ty.collation)) {
            Entry::Occupied(known) => *known.get(),
            Entry::Vacant(new) => {
                let number = i16::try_from(self.texts.len() + 1).map_err(|_| {
                    PgError::new(
                        code::STATEMENT_TOO_COMPLEX,
                        "expression has too many columns to be explained",
                    )
                })?;
                let name = format!("{SYNTHETIC_NAME_PREFIX}{}z", self.texts.len());
                let mut attribute = Attribute::new(name, ty.type_oid).with_typmod(ty.typmod);
                attribute.collation = ty.collation;
                self.attributes.push(attribute);
                self.texts.push(text);
                *new.insert(number)
            }
        };
        Ok(crate::builder::column_var(0, number, ty))
    }

    /// Replaces each synthetic (placeholder) column name in `printed` with the text that it stands for.
    fn replace_names(&self, printed: &str) -> PgResult<String> {
        let mut pieces = printed.split(SYNTHETIC_NAME_PREFIX);
        let mut filled = pieces.next().unwrap_or_default().to_owned();
        for piece in pieces {
            let (text, rest) = piece
                .split_once('z')
                .and_then(|(number, rest)| {
                    Some((self.texts.get(number.parse::<usize>().ok()?)?.as_str(), rest))
                })
                .unwrap_or((SYNTHETIC_NAME_PREFIX, piece));
            memory::check_allocation(text.len())?;
            filled.extend([text, rest]);
            interrupts::check_periodically()?;
        }
        Ok(filled)
    }
}

impl Printer<'_> {
    /// Prints one entry of this EXPLAIN line's output row.
    pub(super) fn print_output_entry(&self, expr: &Expr) -> PgResult<String> {
        if let Expr::Var(row @ Var { attno: 0, .. }) = expr {
            // The conversion of a whole row to its parent's type is not shown here.
            return self
                .print_column(&Var { type_oid: types::RECORD, ..*row }, ColumnPrefix::IfMultipleRelations);
        }
        if self.layout.line_computes_own_output(self.line_index) || matches!(expr, Expr::Const { .. }) {
            return self.print_expr(expr, ColumnPrefix::IfMultipleRelations);
        }
        Printer { line_index: self.layout.output_source_line(self.line_index), ..*self }
            .print_reference(expr, ColumnPrefix::IfMultipleRelations)
    }

    /// Prints a sort or grouping key that is an entry of this EXPLAIN node's output row.
    pub(super) fn print_key(&self, expr: &Expr) -> PgResult<String> {
        if self.layout.line_computes_own_output(self.line_index) {
            self.print_with_relabel_as_cast(expr, ColumnPrefix::IfMultipleRelations)
        } else {
            self.print_output_entry(expr)
        }
    }

    /// Prints a value that this plan node outputs, as another node of the EXPLAIN output refers to it. The value is put
    /// in parentheses, unless it is a scanned column.
    fn print_reference(&self, expr: &Expr, prefix: ColumnPrefix) -> PgResult<String> {
        let (mut value, mut line_index) = (without_redundant_collate(expr), self.line_index);
        while let Expr::Var(var) = value
            && let Some((inner, line)) = self.layout.column_expr(var, line_index)
        {
            if matches!(inner, Expr::Grouping { .. }) {
                return Ok(format!("({})", Printer { line_index: line, ..*self }.print_column(var, prefix)?));
            }
            (value, line_index) = (without_redundant_collate(inner), line);
        }
        let text = Printer { line_index, ..*self }.print_with_relabel_as_cast(value, prefix)?;
        let is_bare = is_column(self.plan, value) || matches!(value, Expr::Placeholder { .. });
        Ok(if is_bare { text } else { format!("({text})") })
    }

    /// Prints an expression. If its top node changes the collation, that is shown as a cast.
    fn print_with_relabel_as_cast(&self, expr: &Expr, prefix: ColumnPrefix) -> PgResult<String> {
        let mut shown = expr.clone();
        self.simplify(&mut shown);
        if let Expr::Relabel { explicit, .. } = &mut shown {
            *explicit = true;
        }
        self.print_expr(&shown, prefix)
    }

    /// Rewrites the top node of an expression into the form that it has in PostgreSQL's plans.
    fn simplify(&self, node: &mut Expr) {
        while let Some(simpler) = self.simplify_once(node) {
            *node = simpler;
        }
        match node {
            // A plan shows all arguments positionally, including defaults.
            Expr::Call(call) if matches!(call.form, CallForm::Named(_)) => call.form = CallForm::Function,
            // The value for a dropped column has no type.
            Expr::Const { ty, .. } if ty.type_oid == 0 => ty.type_oid = types::INT4,
            // The row that replaces a view's whole-row reference had no cast in the query.
            Expr::Row { ty, names, .. } if !names.is_empty() => ty.type_oid = types::RECORD,
            // A record from a subquery that was removed from the plan has no field names.
            Expr::FieldSelect { name, arg, field, .. } if self.is_from_removed_subquery(arg) => {
                *name = format!("f{field}").into()
            }
            _ => {}
        }
    }

    fn simplify_once(&self, node: &Expr) -> Option<Expr> {
        match node {
            Expr::Var(var) => {
                let (value, line) = self.layout.column_expr(var, self.line_index)?;
                let is_own = line == self.line_index && self.layout.line_computes_own_output(line);
                (is_own && !matches!(value, Expr::Grouping { .. })).then(|| value.clone())
            }
            Expr::Collate { arg, .. } => Some(match &**arg {
                Expr::Const { value, .. } => Expr::Const { value: value.clone(), ty: node.ty() },
                Expr::Relabel { arg, .. } | Expr::Collate { arg, .. } => {
                    (**arg).clone().relabel_if_needed(node.ty())
                }
                other => other.clone().relabel_if_needed(node.ty()),
            }),
            _ => child_row_of_parent_cast(node).map(|row| Expr::Relabel {
                arg: Box::new(row.clone()),
                ty: node.ty(),
                explicit: true,
            }),
        }
    }

    fn is_from_removed_subquery(&self, expr: &Expr) -> bool {
        let Expr::Var(var) = expr else { return false };
        self.plan.ranges.get(var.rt).is_some_and(|range| matches!(range.kind, RangeKind::Subquery))
            && self.layout.column_source(var.rt, self.line_index).is_none()
    }

    /// Prints one of the values of `SET (a, b) = (SELECT ...)`.
    fn print_assigned_value(&self, row: &Expr, field: i16) -> Option<String> {
        let id = referenced_subplan(self.plan, row)
            .filter(|id| self.plan.subplans[id.index()].assigned_column_count > 0)?;
        let param = self.layout.subplan_labels[id.index()].params.start + usize::try_from(field - 1).ok()?;
        Some(
            Behavior::RevisedExplain
                .select_if_enabled(format!("({}).col{field}", self.subplan_name(id)), format!("${param}")),
        )
    }

    /// Prints `excluded.*`, which is planned as a row of its columns.
    fn print_excluded_row(&self, fields: &[Expr]) -> Option<String> {
        let Expr::Var(Var { rt, .. }) = fields.first()? else { return None };
        let range = self.plan.ranges.get(*rt).filter(|range| matches!(range.kind, RangeKind::NewRow))?;
        let in_order = (1..)
            .zip(fields)
            .all(|(attno, field)| matches!(field, Expr::Var(var) if (var.rt, var.attno) == (*rt, attno)));
        (in_order && fields.len() == range.column_types.len())
            .then(|| format!("{}.*", quote_identifier(&range.alias)))
    }
    /// Returns the COLLATE clause of a sort key, or an empty string if the key has its type's default collation.
    pub(super) fn collate_clause(&self, ty: redoubt_analyze::query::ColumnType) -> PgResult<String> {
        let catalog = self.context.catalog;
        if ty.collation == catalog.require_type_info(ty.type_oid)?.collation {
            return Ok(String::new());
        }
        let row = catalog.collation_by_oid(ty.collation)?;
        Ok(row.map_or_else(String::new, |row| format!(" COLLATE {}", quote_identifier(&row.collname))))
    }

    /// Prints an expression as SQL.
    pub(super) fn print_expr(&self, expr: &Expr, prefix: ColumnPrefix) -> PgResult<String> {
        self.print_with_subquery_column(expr, prefix, "")
    }

    /// Prints an expression that compares with a subquery's output column. `tested` is the text of that column.
    fn print_with_subquery_column(
        &self,
        expr: &Expr,
        prefix: ColumnPrefix,
        tested: &str,
    ) -> PgResult<String> {
        let (mut expr, mut windows) = (expr.clone(), Vec::new());
        let mut columns = SyntheticTableColumns::default();
        let mut failure = None;
        visit::rewrite(&mut expr, 0, &mut |node, _| {
            if failure.is_some() {
                return false;
            }
            self.simplify(node);
            windows.extend(self.window_name(node));
            let replaced = match node {
                Expr::Var(Var { rt: SUBQUERY_OUTPUT_RT_INDEX, .. }) => Ok(Some(tested.to_owned())),
                Expr::Var(var) => self.print_column(var, prefix).map(Some),
                Expr::Placeholder { value, .. } => {
                    self.print_expr(value, prefix).map(|text| Some(format!("({text})")))
                }
                Expr::Row { fields, .. } => Ok(self.print_excluded_row(fields)),
                _ if node.as_current_of_call().is_some() => {
                    Ok(node.as_current_of_call().map(|row| match &row.args[0] {
                        Expr::Const { value: redoubt_functions::Datum::Text(name), .. } => {
                            format!("CURRENT OF {}", redoubt_functions::quote_identifier(name))
                        }
                        _ => "CURRENT OF a variable".to_owned(),
                    }))
                }
                Expr::FieldSelect { arg, field, .. } => Ok(self.print_assigned_value(arg, *field)),
                Expr::SubLink(_) => match referenced_subplan(self.plan, node) {
                    Some(id) => self.print_subplan(id, prefix).map(Some),
                    None => Ok(Some("(SubPlan)".to_owned())),
                },
                _ => Ok(None),
            };
            match replaced.and_then(|text| interrupts::check_periodically().map(|()| text)) {
                Ok(None) => true,
                Ok(Some(text)) => {
                    match columns.add(text, node.ty()) {
                        Ok(column) => *node = column,
                        Err(error) => failure = Some(error),
                    }
                    false
                }
                Err(error) => {
                    failure.get_or_insert(error);
                    false
                }
            }
        });
        if let Some(error) = failure {
            return Err(error);
        }
        let desc = TupleDesc::new(std::mem::take(&mut columns.attributes));
        let shape = ExpressionTableInfo { name: "".into(), relid: 0, desc, row_type: 0 };
        let context = DeparseContext {
            catalog: self.context.catalog,
            env: self.context.env,
            search_path: self.context.search_path,
            pretty: false,
        };
        let mut text = join_lines(&deparse_expr(&expr, Some(&shape), context)?);
        for name in windows {
            text = text.replacen(") OVER (?)", &format!(") OVER {}", quote_identifier(name)), 1);
        }
        columns.replace_names(&text)
    }

    /// Prints a list of conjuncts as one condition.
    pub(super) fn print_condition(&self, exprs: &[Expr], prefix: ColumnPrefix) -> PgResult<String> {
        match exprs {
            [single] => self.print_expr(single, prefix),
            several => self.print_expr(&Expr::And(several.to_vec()), prefix),
        }
    }

    fn print_column(&self, var: &Var, prefix: ColumnPrefix) -> PgResult<String> {
        let Some(range) = self.plan.ranges.get(var.rt) else { return Ok("?".to_owned()) };
        match (self.layout.column_expr(var, self.line_index), &range.kind) {
            (Some((Expr::Grouping { keys, .. }, line)), _) if line == self.line_index => {
                let keys = keys
                    .iter()
                    .map(|key| self.print_expr(&Expr::Var(Var { attno: *key as i16 + 1, ..*var }), prefix));
                return Ok(format!("GROUPING({})", keys.collect::<PgResult<Vec<_>>>()?.join(", ")));
            }
            (Some(_), _) => return self.print_reference(&Expr::Var(*var), prefix),
            (None, RangeKind::SubPlan(id)) => return self.print_subplan(*id, prefix),
            (None, _) => {}
        }
        let scanned = match self.layout.column_source(var.rt, self.line_index) {
            Some((_, ColumnSource::Scan(scanned))) => *scanned,
            Some((line_index, ColumnSource::Values(values))) if var.attno == 0 => {
                return Printer { line_index, ..*self }.print_reference(&make_row_expr(values), prefix);
            }
            _ => var.rt,
        };
        let alias = &self.names.aliases[scanned];
        let column = match var.attno {
            0 if self.converts_row_to_parent_type(scanned) && var.type_oid != types::RECORD => {
                let item_type = self.context.env.type_name(var.type_oid, -1)?;
                return Ok(format!("({}.*)::{item_type}", quote_identifier(alias)));
            }
            0 => return Ok(format!("{}.*", quote_identifier(alias))),
            _ if var.kind() == AttributeKind::RowPresence => return Ok("true".to_owned()),
            -1 => "ctid".to_owned(),
            -2 => "xmin".to_owned(),
            -3 => "cmin".to_owned(),
            -4 => "xmax".to_owned(),
            -5 => "cmax".to_owned(),
            -6 => "tableoid".to_owned(),
            attno => match range.column_names.get(attno as usize - 1) {
                Some(name) => quote_identifier(name).to_string(),
                None => "?".to_owned(),
            },
        };
        let prefixed = match prefix {
            ColumnPrefix::Always => true,
            _ if self.names.pseudo_relation_rt_indexes.contains(&var.rt) => true,
            ColumnPrefix::IfMultipleRelations => self.names.qualifies_columns || self.verbose,
            ColumnPrefix::ExceptRange(own) => self.verbose || scanned != own,
        };
        Ok(if prefixed && !alias.is_empty() {
            format!("{}.{column}", quote_identifier(alias))
        } else {
            column
        })
    }

    /// Whether a scan converts its whole row to the row type of its inheritance parent.
    fn converts_row_to_parent_type(&self, range: usize) -> bool {
        let table = |range: usize| match self.plan.ranges[range].kind {
            RangeKind::Relation { relid, .. } => Some(relid),
            _ => None,
        };
        self.plan.ranges[range].parent.is_some_and(|item| table(item) != table(range))
    }

    fn window_name(&self, function: &Expr) -> Option<&str> {
        if !matches!(function, Expr::WindowFunc(_)) || !Behavior::RevisedExplain.is_enabled() {
            return None;
        }
        self.plan.nodes.iter().find_map(|node| match (&node.kind, function) {
            (NodeKind::Window(window), Expr::WindowFunc(wanted)) => {
                let is_it = |expr: &Expr| matches!(expr, Expr::WindowFunc(own) if (own.identity, own.window) == (wanted.identity, wanted.window));
                window.calls.iter().any(|call| is_it(&call.expr)).then_some(&*window.name)
            }
            _ => None,
        })
    }

    /// Returns the suffix ` (returns $0)` for the name of a subplan whose results are shown as numbered parameters.
    pub(super) fn returned_params_suffix(&self, id: SubPlanId) -> String {
        let label = &self.layout.subplan_labels[id.index()];
        if Behavior::RevisedExplain.is_enabled()
            || !label.is_init_plan && self.plan.subplans[id.index()].assigned_column_count == 0
        {
            return String::new();
        }
        let params = Vec::from_iter(label.params.clone().map(|param| format!("${param}")));
        format!(" (returns {})", params.join(","))
    }

    fn subplan_name(&self, id: SubPlanId) -> String {
        let label = &self.layout.subplan_labels[id.index()];
        let kind = match self.plan.subplans[id.index()].kind {
            _ if label.is_init_plan => "InitPlan",
            SubPlanKind::HashedAny { .. } => "hashed SubPlan",
            _ => "SubPlan",
        };
        format!("{kind} {}", label.number)
    }

    /// Prints a reference to a subplan.
    fn print_subplan(&self, id: SubPlanId, prefix: ColumnPrefix) -> PgResult<String> {
        let subplan = &self.plan.subplans[id.index()];
        let (name, label) = (self.subplan_name(id), &self.layout.subplan_labels[id.index()]);
        let name = match (
            Behavior::RevisedExplain.is_enabled(),
            label.is_init_plan,
            subplan.assigned_column_count > 0,
        ) {
            (_, true, true) => return Ok("NULL::record".to_owned()),
            (false, true, false) => return Ok(format!("${}", label.params.start)),
            (false, false, _) => return Ok(format!("({name}{})", self.returned_params_suffix(id))),
            (true, false, true) => return Ok(format!("(rescan {name})")),
            (true, _, false) => format!("({name})"),
        };
        let quantifier = match subplan.kind {
            SubPlanKind::Quantified { is_any: false, .. } => "ALL ",
            SubPlanKind::Quantified { .. } | SubPlanKind::HashedAny { .. } => "ANY ",
            SubPlanKind::RowCompare { .. } => "",
            _ if label.is_init_plan => return Ok(name + ".col1"),
            SubPlanKind::Exists => return Ok(format!("EXISTS{name}")),
            SubPlanKind::Array { .. } => return Ok(format!("ARRAY{name}")),
            SubPlanKind::Scalar => return Ok(name),
        };
        let (mut tests, mut joint) = (Vec::new(), " AND ");
        for (mut test, column) in subplan.tests.iter().cloned().zip(1..) {
            if let Expr::Call(call) = &test
                && let CallForm::Operator { symbol, .. } = &call.form
                && &**symbol != "="
            {
                joint = if &**symbol == "<>" { " OR " } else { ", " };
            }
            crate::planner::replace_case_test(&mut test, &mut |ty| {
                crate::builder::column_var(SUBQUERY_OUTPUT_RT_INDEX, 1, ty)
            });
            tests.push(self.print_with_subquery_column(&test, prefix, &format!("{name}.col{column}"))?);
        }
        Ok(match &tests[..] {
            [test] => format!("({quantifier}{test})"),
            _ => format!("({quantifier}({}))", tests.join(joint)),
        })
    }
}

fn without_redundant_collate(expr: &Expr) -> &Expr {
    match expr {
        Expr::Collate { arg, collation, .. } if arg.ty().collation == *collation => arg,
        _ => expr,
    }
}

/// Joins the lines of a pretty-printed CASE into one line.
fn join_lines(text: &str) -> String {
    let (mut joined, mut is_in_literal) = (String::new(), false);
    for line in text.split('\n') {
        if is_in_literal {
            joined.extend(["\n", line]);
        } else {
            let line = line.trim_start();
            let is_tight = joined.is_empty() || joined.ends_with('(') || line.starts_with(')');
            joined.extend([if is_tight { "" } else { " " }, line]);
        }
        is_in_literal ^= line.matches('\'').count() % 2 == 1;
    }
    joined
}
