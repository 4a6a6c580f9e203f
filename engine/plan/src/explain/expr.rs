//! Expressions of a plan as SQL.
//!
//! The analyzer prints expressions over one table. Columns of a plan come from many, and some stand
//! for what an inner node has computed or for a subquery; each is printed as a column of a made-up
//! table with a name that is then replaced by its text.

use super::ExplainContext;
use super::names::Names;
use crate::node::{NodeKind, Plan};
use crate::range::RangeKind;
use crate::subplan::{SubPlanId, SubPlanKind};
use redoubt_analyze::query::{AttributeKind, CallForm, Expr, Var};
use redoubt_analyze::visit;
use redoubt_analyze::{DeparseContext, TableShape, deparse_expr};
use redoubt_error::PgResult;
use redoubt_functions::{Attribute, TupleDesc, quote_identifier};
use redoubt_version::Behavior;

/// Whether columns are printed with their relation's name.
#[derive(Clone, Copy)]
pub(super) enum Prefix {
    /// As the plan has one relation or several.
    ByPlan,
    /// As `ByPlan`, in the conditions of an aggregate node: its own calls stand bare.
    Aggregate,
    /// Not for this scan's own columns.
    Except(usize),
    /// Always.
    Always,
}

/// Prints plan expressions.
pub(super) struct Printer<'a> {
    pub plan: &'a Plan,
    pub context: &'a ExplainContext<'a>,
    pub names: &'a Names,
    pub verbose: bool,
}

/// What a made-up column's name begins with. It is no text that users write.
const MARK: &str = "zqxcolumn";
/// The range of the subquery's column in a comparison with it.
const TESTED: usize = usize::MAX;

impl Printer<'_> {
    /// The scanned column that is passed on by a subquery which has no node.
    fn source_of(&self, var: &Var) -> Option<(usize, i16)> {
        let (slots, used) = (&self.plan.column_slots, &self.names.used);
        let own = slots.get(&(var.rt, var.attno)).filter(|_| !used.contains(&var.rt))?;
        slots
            .iter()
            .filter(|(column, slot)| *slot == own && used.contains(&column.0))
            .map(|(column, _)| *column)
            .min()
    }

    /// `excluded.*`, which is planned as the row of its columns.
    fn whole_new_row(&self, fields: &[Expr]) -> Option<String> {
        let Expr::Var(Var { rt, .. }) = fields.first()? else { return None };
        let range = self.plan.ranges.get(*rt).filter(|range| matches!(range.kind, RangeKind::NewRow))?;
        let in_order = (1..)
            .zip(fields)
            .all(|(attno, field)| matches!(field, Expr::Var(var) if (var.rt, var.attno) == (*rt, attno)));
        (in_order && fields.len() == range.columns.len())
            .then(|| format!("{}.*", quote_identifier(&range.alias)))
    }
    /// The COLLATE of a sort key, unless it is its type's own.
    pub(super) fn collate_clause(&self, ty: redoubt_analyze::query::ColumnType) -> PgResult<String> {
        let catalog = self.context.catalog;
        if ty.collation == catalog.type_info_must(ty.type_oid)?.collation {
            return Ok(String::new());
        }
        let row = catalog.collation_by_oid(ty.collation)?;
        Ok(row.map_or_else(String::new, |row| format!(" COLLATE {}", quote_identifier(&row.collname))))
    }

    /// An expression as SQL.
    pub(super) fn expr(&self, expr: &Expr, prefix: Prefix) -> PgResult<String> {
        self.with_tested(expr, prefix, "")
    }

    /// `tested` is the column of a subquery that the expression compares with.
    fn with_tested(&self, expr: &Expr, prefix: Prefix, tested: &str) -> PgResult<String> {
        let (mut expr, mut windows) = (expr.clone(), Vec::new());
        let mut columns: Vec<(Attribute, String)> = Vec::new();
        let mut failure = None;
        visit::rewrite(&mut expr, 0, &mut |node, _| {
            // A plan shows all arguments in their places, defaults included.
            if let Expr::Call(call) = node
                && matches!(call.form, CallForm::Named(_))
            {
                call.form = CallForm::Function;
            }
            windows.extend(self.window_name(node));
            let replaced = match node {
                Expr::Var(Var { rt: TESTED, .. }) => Ok(Some(tested.to_owned())),
                Expr::Var(var) => self.column(var, prefix).map(Some),
                Expr::Placeholder { value, .. } => {
                    self.expr(value, prefix).map(|text| Some(format!("({text})")))
                }
                Expr::Row { fields, .. } => Ok(self.whole_new_row(fields)),
                _ if node.current_of().is_some() => Ok(node.current_of().map(|row| match &row.args[0] {
                    Expr::Const { value: redoubt_functions::Datum::Text(name), .. } => {
                        format!("CURRENT OF {}", redoubt_functions::quote_identifier(name))
                    }
                    _ => "CURRENT OF a variable".to_owned(),
                })),
                Expr::SubLink(link) => self.sublink(link.identity, prefix).map(Some),
                _ => Ok(None),
            };
            match replaced {
                Ok(None) => true,
                Ok(Some(text)) => {
                    let ty = node.ty();
                    let name = format!("{MARK}{}z", columns.len());
                    let mut attribute = Attribute::new(name, ty.type_oid).with_typmod(ty.typmod);
                    attribute.collation = ty.collation;
                    columns.push((attribute, text));
                    *node = crate::builder::column_var(0, columns.len() as i16, ty);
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
        let shape = TableShape {
            name: "".into(),
            relid: 0,
            desc: TupleDesc::new(columns.iter().map(|(attribute, _)| attribute.clone()).collect::<Vec<_>>()),
            row_type: 0,
        };
        let context = DeparseContext {
            catalog: self.context.catalog,
            env: self.context.env,
            path: self.context.path,
            pretty: false,
        };
        let mut text = on_one_line(&deparse_expr(&expr, Some(&shape), context)?);
        for name in windows {
            text = text.replacen(") OVER (?)", &format!(") OVER {}", quote_identifier(name)), 1);
        }
        for (index, (_, replacement)) in columns.iter().enumerate() {
            text = text.replace(&format!("{MARK}{index}z"), replacement);
        }
        Ok(text)
    }

    /// A list of conjuncts as one condition.
    pub(super) fn condition(&self, exprs: &[Expr], prefix: Prefix) -> PgResult<String> {
        match exprs {
            [single] => self.expr(single, prefix),
            several => self.expr(&Expr::And(several.to_vec()), prefix),
        }
    }

    fn column(&self, var: &Var, prefix: Prefix) -> PgResult<String> {
        let Some(range) = self.plan.ranges.get(var.rt) else { return Ok("?".to_owned()) };
        if let RangeKind::Computed(exprs) = &range.kind {
            let Some(inner) = exprs.get(var.attno as usize - 1) else { return Ok("?".to_owned()) };
            let text = match inner {
                Expr::Grouping { keys, .. } => {
                    let keys =
                        keys.iter().filter_map(|key| exprs.get(*key)).map(|key| self.expr(key, prefix));
                    format!("GROUPING({})", keys.collect::<PgResult<Vec<_>>>()?.join(", "))
                }
                _ => self.expr(inner, prefix)?,
            };
            let own = matches!(prefix, Prefix::Aggregate)
                && matches!(inner, Expr::Aggregate(_) | Expr::Grouping { .. });
            return Ok(if own || matches!(inner, Expr::Var(_)) { text } else { format!("({text})") });
        }
        if matches!(range.kind, RangeKind::Subquery)
            && let Some((rt, attno)) = self.source_of(var)
        {
            return self.column(&Var { rt, attno, ..*var }, prefix);
        }
        if let RangeKind::SubPlan(id) = range.kind {
            return self.subplan(id, prefix);
        }
        let column = match var.attno {
            0 => return Ok(format!("{}.*", quote_identifier(self.names.qualifier(var.rt)))),
            _ if var.kind() == AttributeKind::Presence => return Ok("true".to_owned()),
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
            Prefix::Always => true,
            Prefix::ByPlan | Prefix::Aggregate => self.names.prefix || self.verbose,
            Prefix::Except(own) => self.verbose || var.rt != own,
        };
        let alias = self.names.qualifier(var.rt);
        Ok(if prefixed && !alias.is_empty() {
            format!("{}.{column}", quote_identifier(alias))
        } else {
            column
        })
    }

    fn window_name(&self, function: &Expr) -> Option<&str> {
        if !matches!(function, Expr::WindowFunc(_)) || !Behavior::RevisedExplain.is_on() {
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

    /// A subquery that was not named when it was compiled. If its copies have different plans, it stays without a name.
    fn sublink(&self, identity: redoubt_analyze::query::Identity, prefix: Prefix) -> PgResult<String> {
        let mut plans = (0..).zip(&self.plan.subplans).filter(|(_, plan)| plan.identity == identity);
        match (plans.next(), plans.next()) {
            (Some((at, _)), None) => self.subplan(SubPlanId(at), prefix),
            _ => Ok("(SubPlan)".to_owned()),
        }
    }

    /// A subquery by its number.
    fn subplan(&self, id: SubPlanId, prefix: Prefix) -> PgResult<String> {
        let subplan = &self.plan.subplans[id.index()];
        let name = match subplan.kind {
            _ if subplan.init => "InitPlan",
            SubPlanKind::HashedAny { .. } => "hashed SubPlan",
            _ => "SubPlan",
        };
        let name = format!("({name} {})", subplan.number);
        if !Behavior::RevisedExplain.is_on() {
            return Ok(if subplan.init { format!("${}", subplan.param) } else { name });
        }
        let quantifier = match subplan.kind {
            SubPlanKind::Quantified { any: false, .. } => "ALL ",
            SubPlanKind::Quantified { .. } | SubPlanKind::HashedAny { .. } => "ANY ",
            SubPlanKind::RowCompare { .. } => "",
            _ if subplan.init => return Ok(name + ".col1"),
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
            crate::planner::replace_case_test(&mut test, &mut |ty| crate::builder::column_var(TESTED, 1, ty));
            tests.push(self.with_tested(&test, prefix, &format!("{name}.col{column}"))?);
        }
        Ok(match &tests[..] {
            [test] => format!("({quantifier}{test})"),
            _ => format!("({quantifier}({}))", tests.join(joint)),
        })
    }
}

/// Joins the lines that CASE is laid out in.
fn on_one_line(text: &str) -> String {
    let mut joined = String::new();
    for line in text.split('\n') {
        if joined.matches('\'').count() % 2 == 1 {
            joined.extend(["\n", line]);
        } else {
            let line = line.trim_start();
            let is_tight = joined.is_empty() || joined.ends_with('(') || line.starts_with(')');
            joined.extend([if is_tight { "" } else { " " }, line]);
        }
    }
    joined
}
