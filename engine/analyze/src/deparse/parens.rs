//! Decides where pretty printing may omit parentheses (ruleutils.c's `isSimpleNode`).

use super::Printer;
use crate::query::{CallForm, Expr};

/// The kind of parent node, which determines whether an operand needs parentheses.
#[derive(PartialEq, Eq)]
enum ParentKind {
    /// The parent is an operator expression.
    Operator,
    /// The parent is AND, OR or NOT.
    Boolean,
    /// The parent separates its operands with commas, brackets or keywords.
    Delimited,
    /// The parent is a cast, or a call in special SQL syntax such as EXTRACT.
    Cast,
    /// The parent is a field selection.
    FieldSelection,
    /// The parent is any other kind of node.
    Other,
}

fn parent_kind(expr: &Expr) -> ParentKind {
    match expr {
        Expr::Call(call) => match call.form {
            CallForm::Operator { .. } => ParentKind::Operator,
            CallForm::Function | CallForm::Named(_) => ParentKind::Delimited,
            CallForm::ExplicitCast | CallForm::ImplicitCast | CallForm::SqlSyntax => ParentKind::Cast,
        },
        Expr::And(_) | Expr::Or(_) | Expr::Not(_) => ParentKind::Boolean,
        Expr::Subscript { .. }
        | Expr::Array { .. }
        | Expr::Row { .. }
        | Expr::Coalesce { .. }
        | Expr::MinMax { .. }
        | Expr::NullIf { .. }
        | Expr::Aggregate(_)
        | Expr::Grouping { .. }
        | Expr::WindowFunc(_)
        | Expr::Case { .. } => ParentKind::Delimited,
        Expr::FieldSelect { .. } => ParentKind::FieldSelection,
        _ => ParentKind::Other,
    }
}

/// Returns the operator's symbol if `expr` is a binary operator with a one-character name.
fn single_char_operator(expr: &Expr) -> Option<char> {
    let Expr::Call(call) = expr else { return None };
    let CallForm::Operator { symbol, .. } = &call.form else { return None };
    let mut chars = symbol.chars();
    match (call.args.len(), chars.next(), chars.next()) {
        (2, Some(symbol), None) => Some(symbol),
        _ => None,
    }
}

impl Printer<'_> {
    /// Whether `expr` needs no parentheses as an operand of `parent`.
    pub(super) fn can_omit_parens(&self, expr: &Expr, parent: &Expr) -> bool {
        match expr {
            Expr::Const { .. }
            | Expr::Var(_)
            | Expr::Param { .. }
            | Expr::CaseTest(_)
            | Expr::SetToDefault(_) => true,
            Expr::Subscript { .. }
            | Expr::Array { .. }
            | Expr::Row { .. }
            | Expr::Coalesce { .. }
            | Expr::MinMax { .. }
            | Expr::SqlValue { .. }
            | Expr::NullIf { .. }
            | Expr::Aggregate(_)
            | Expr::Grouping { .. }
            | Expr::WindowFunc(_)
            | Expr::Placeholder { .. }
            | Expr::Case { .. } => true,
            Expr::Call(call) => match call.form {
                CallForm::Operator { .. } => can_omit_operator_parens(expr, parent),
                _ if call.is_sql_construct_named(redoubt_functions::sql_json::IS_JSON_FN_NAME) => {
                    can_omit_predicate_parens(parent)
                }
                _ => true,
            },
            Expr::FieldSelect { .. } => parent_kind(parent) != ParentKind::FieldSelection,
            Expr::Relabel { arg, .. } | Expr::CoerceViaIo { arg, .. } | Expr::ArrayCoerce { arg, .. } => {
                self.can_omit_parens(arg, expr)
            }
            Expr::SubLink(_) | Expr::IsNull { .. } | Expr::BooleanTest { .. } | Expr::Distinct { .. } => {
                can_omit_predicate_parens(parent)
            }
            Expr::And(_) | Expr::Not(_) => match parent_kind(parent) {
                ParentKind::Boolean => matches!(parent, Expr::And(_) | Expr::Or(_)),
                kind => kind == ParentKind::Delimited,
            },
            Expr::Or(_) => match parent_kind(parent) {
                ParentKind::Boolean => matches!(parent, Expr::Or(_)),
                kind => kind == ParentKind::Delimited,
            },
            Expr::ScalarArrayOp { .. } | Expr::RowCompare { .. } | Expr::Collate { .. } | Expr::Store(_) => {
                false
            }
        }
    }
}

fn can_omit_predicate_parens(parent: &Expr) -> bool {
    matches!(parent_kind(parent), ParentKind::Boolean | ParentKind::Delimited)
}

/// Whether an operator expression needs no parentheses as an operand of `parent`. Precedence is taken into account only
/// between the arithmetic operators `+`, `-`, `*`, `/` and `%`.
fn can_omit_operator_parens(expr: &Expr, parent: &Expr) -> bool {
    if parent_kind(parent) != ParentKind::Operator {
        return can_omit_predicate_parens(parent);
    }
    let (low, high) = (['+', '-'], ['*', '/', '%']);
    let (Some(own), Some(outer)) = (single_char_operator(expr), single_char_operator(parent)) else {
        return false;
    };
    let known = |op: char| low.contains(&op) || high.contains(&op);
    if !known(own) || !known(outer) {
        return false;
    }
    match (high.contains(&own), high.contains(&outer)) {
        (true, false) => true,
        (false, true) => false,
        // At equal precedence, only the left operand needs no parentheses.
        _ => matches!(parent, Expr::Call(call) if std::ptr::eq(&call.args[0], expr)),
    }
}
