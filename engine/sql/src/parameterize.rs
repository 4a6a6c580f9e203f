//! Replaces literals in a parse tree with parameters, where they serve only as values: comparisons in WHERE,
//! assignments in SET, rows of INSERT ... VALUES, and LIMIT counts.
//!
//! All other literals are left in place, which is always correct. GROUP BY and ORDER BY are skipped, because a number
//! there may be a column position, and their expressions must stay equal to copies elsewhere. Patterns and function
//! arguments remain constants so that the planner can use them.

use crate::normalise::{LiteralKind, LiteralToken};
use crate::tree::*;

/// The literal that supplies a parameter's value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LiteralParam {
    /// An index into the statement's literals.
    pub literal_index: usize,
    /// Whether the preceding minus sign is part of the value.
    pub is_negative: bool,
}

/// Replaces literals with parameters and returns the replaced literals, `$1` first. `literals` must come from the text
/// of `statement`.
pub fn parameterize_literals(statement: &mut DmlStatement, literals: &[LiteralToken]) -> Vec<LiteralParam> {
    let mut parameterizer = Parameterizer { literals, params: Vec::new() };
    parameterizer.visit_statement(statement);
    parameterizer.params
}

/// The kinds of literal that may become parameters in a given context. A subquery does not inherit this choice from its
/// context.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum ParameterizableLiterals {
    Nothing,
    Numbers,
    /// Both numbers and strings may be replaced with parameters. Used where the context determines exactly one type for
    /// a string.
    NumbersAndStrings,
}

struct Parameterizer<'a> {
    literals: &'a [LiteralToken],
    params: Vec<LiteralParam>,
}

impl Parameterizer<'_> {
    fn visit_statement(&mut self, statement: &mut DmlStatement) {
        match statement {
            DmlStatement::Select(query) => self.visit_query(query),
            DmlStatement::Insert(insert) => {
                match &mut insert.source {
                    Some(Query { body: QueryBody::Values { rows, .. }, .. }) => self.visit_expr_list(
                        rows.iter_mut().flatten(),
                        ParameterizableLiterals::NumbersAndStrings,
                    ),
                    Some(query) => self.visit_query(query),
                    None => {}
                }
                if let Some(OnConflict { update: Some(update), .. }) = &mut insert.on_conflict {
                    self.visit_assignments(&mut update.set);
                    self.visit_sources_and_where(&mut [], &mut update.where_clause);
                }
            }
            DmlStatement::Update(update) => {
                self.visit_assignments(&mut update.set);
                self.visit_sources_and_where(&mut update.from, &mut update.where_clause);
            }
            DmlStatement::Delete(delete) => {
                self.visit_sources_and_where(&mut delete.using, &mut delete.where_clause)
            }
            DmlStatement::Merge(_) | DmlStatement::Stored(_) => {}
        }
    }

    fn visit_assignments(&mut self, set: &mut [Assignment]) {
        for Assignment::Single { value, .. } | Assignment::Multiple { source: value, .. } in set {
            self.visit_expr(value, ParameterizableLiterals::NumbersAndStrings);
        }
    }

    fn visit_query(&mut self, query: &mut Query) {
        query
            .with
            .iter_mut()
            .flat_map(|with| &mut with.ctes)
            .for_each(|cte| self.visit_statement(&mut cte.query));
        match &mut query.body {
            QueryBody::Select(select) => {
                let may_be_repeated = !select.group_by.is_empty()
                    || matches!(select.distinct, Some(Distinct::On(_)))
                    || query
                        .order_by
                        .iter()
                        .any(|key| !matches!(key.expr, Expr::Column(_) | Expr::Literal { .. }));
                if !may_be_repeated {
                    self.visit_expr_list(
                        select.targets.iter_mut().map(|target| &mut target.expr),
                        ParameterizableLiterals::Nothing,
                    );
                }
                self.visit_sources_and_where(&mut select.from, &mut select.where_clause);
            }
            QueryBody::SetOp(operation) => {
                self.visit_query(&mut operation.left);
                self.visit_query(&mut operation.right);
            }
            QueryBody::Values { .. } => {}
        }
        self.visit_expr_list(
            query.limit.count.iter_mut().chain(&mut query.limit.offset),
            ParameterizableLiterals::Numbers,
        );
    }

    fn visit_sources_and_where(&mut self, from: &mut [TableRef], where_clause: &mut Option<Expr>) {
        from.iter_mut().for_each(|table| self.visit_table(table));
        self.visit_conditions(where_clause, ParameterizableLiterals::Numbers);
    }

    fn visit_table(&mut self, table: &mut TableRef) {
        match table {
            TableRef::Subquery { query, .. } => self.visit_query(query),
            TableRef::Join(join) => {
                self.visit_table(&mut join.left);
                self.visit_table(&mut join.right);
                self.visit_expr_list(&mut join.on, ParameterizableLiterals::Nothing);
            }
            TableRef::Relation { .. } | TableRef::Past(_) | TableRef::Function(_) => {}
        }
    }

    /// Replaces the literals in conditions with parameters. Constant conditions are skipped, so that the planner can
    /// still fold them. Folding drops the expressions that such a condition guards, which might fail if they were
    /// evaluated.
    fn visit_conditions<'e>(
        &mut self,
        exprs: impl IntoIterator<Item = &'e mut Expr>,
        mode: ParameterizableLiterals,
    ) {
        self.visit_expr_list(exprs.into_iter().filter(|expr| !is_constant(expr)), mode);
    }

    fn visit_expr_list<'e>(
        &mut self,
        exprs: impl IntoIterator<Item = &'e mut Expr>,
        mode: ParameterizableLiterals,
    ) {
        for expr in exprs {
            self.visit_expr(expr, mode);
        }
    }

    fn visit_expr(&mut self, expr: &mut Expr, mode: ParameterizableLiterals) {
        let numbers = mode.min(ParameterizableLiterals::Numbers);
        let compared = if mode == ParameterizableLiterals::Nothing {
            mode
        } else {
            ParameterizableLiterals::NumbersAndStrings
        };
        match expr {
            Expr::Literal { value, pos } => {
                let least = if matches!(value, Literal::String(_)) {
                    ParameterizableLiterals::NumbersAndStrings
                } else {
                    ParameterizableLiterals::Numbers
                };
                if mode >= least
                    && let Some(param) = self.find_literal_token(value, *pos)
                {
                    self.params.push(param);
                    *expr = Expr::Param { number: self.params.len() as u32, pos: *pos };
                }
            }
            Expr::Op(op) => {
                let compares = matches!(&*op.name.symbol, "=" | "<>" | "<" | "<=" | ">" | ">=");
                self.visit_expr_list(
                    op.left.iter_mut().chain([&mut op.right]),
                    if compares { compared } else { numbers },
                );
            }
            Expr::And { args, .. } | Expr::Or { args, .. } => self.visit_conditions(args, numbers),
            Expr::Not { arg, .. } | Expr::IsNull { arg, .. } | Expr::BooleanTest { arg, .. } => {
                self.visit_conditions([&mut **arg], numbers)
            }
            // The first operand of IN and BETWEEN is compared several times, so a string there might be coerced to
            // several types.
            Expr::In { arg, list, .. } => {
                self.visit_expr(arg, numbers);
                self.visit_expr_list(list, compared);
            }
            Expr::Between(between) => {
                self.visit_expr(&mut between.arg, numbers);
                self.visit_expr_list([&mut between.low, &mut between.high], compared);
            }
            Expr::ScalarArrayOp(op) => {
                self.visit_expr(&mut op.left, numbers);
                self.visit_expr(&mut op.right, ParameterizableLiterals::Nothing);
            }
            Expr::Cast { arg, type_name, .. } if type_name.interval_typmod.is_none() => {
                self.visit_expr(arg, mode)
            }
            Expr::Row { fields, .. } => self.visit_expr_list(fields, mode),
            Expr::Case(case) => {
                let is_over_column = case.arg.as_ref().is_some_and(|arg| !is_constant(arg));
                for when in &mut case.whens {
                    if is_over_column || !is_constant(&when.condition) {
                        self.visit_expr(&mut when.condition, numbers);
                    }
                    self.visit_expr(&mut when.result, numbers);
                }
                self.visit_expr_list(&mut case.otherwise, numbers);
            }
            Expr::SubLink(link) => self.visit_query(&mut link.query),
            Expr::Coalesce { args, .. } | Expr::MinMax { args, .. } => {
                self.visit_expr_list(args, ParameterizableLiterals::Nothing)
            }
            Expr::Call(call) => self.visit_expr_list(
                call.args.iter_mut().map(|arg| &mut arg.value),
                ParameterizableLiterals::Nothing,
            ),
            _ => {}
        }
    }

    /// Finds the source token of a literal. Returns `None` if the parser synthesized the literal or folded it from more
    /// tokens, as in `-(5)`.
    fn find_literal_token(&self, value: &Literal, pos: usize) -> Option<LiteralParam> {
        let literal_index = self.literals.partition_point(|token| token.pos < pos);
        let token = self.literals.get(literal_index)?;
        let is_negative = token.minus_pos == Some(pos);
        let is_same_kind = matches!(
            (value, token.kind),
            (Literal::Integer(_), LiteralKind::Int4(_))
                | (Literal::Number(_), LiteralKind::Int8(_) | LiteralKind::Numeric)
                | (Literal::String(_), LiteralKind::String)
        );
        (is_same_kind && (is_negative || token.pos == pos))
            .then_some(LiteralParam { literal_index, is_negative })
    }
}

/// Whether the planner may be able to fold the expression to a constant.
fn is_constant(expr: &Expr) -> bool {
    match expr {
        Expr::Literal { .. } => true,
        Expr::Op(op) => is_constant(&op.right) && op.left.as_ref().is_none_or(is_constant),
        Expr::ScalarArrayOp(op) => is_constant(&op.left) && is_constant(&op.right),
        Expr::Cast { arg, .. } | Expr::Collate { arg, .. } => is_constant(arg),
        Expr::In { arg, list, .. } => is_constant(arg) && list.iter().any(is_constant),
        Expr::Between(between) => {
            is_constant(&between.arg) && (is_constant(&between.low) || is_constant(&between.high))
        }
        Expr::Row { fields: args, .. }
        | Expr::Array { elements: args, .. }
        | Expr::Coalesce { args, .. }
        | Expr::MinMax { args, .. } => args.iter().all(is_constant),
        Expr::Call(call) => !call.args.is_empty() && call.args.iter().all(|arg| is_constant(&arg.value)),
        _ => false,
    }
}
