//! Properties of expressions, such as volatility. Any rewrite that moves, repeats or skips an expression must check
//! them here, and never rely on a function's name.
//!
//! | to do this with an expression | it needs |
//! |---|---|
//! | compute it more often, or less often | not [`is_volatile`] |
//! | keep its value beyond the statement | [`is_immutable`] |
//! | rely on the value that it had when a row was stored | [`is_reproducible`] |
//! | compute it for rows that the query filters out | not [`node_can_fail`] |
//! | compute it for rows that a policy hides | [`is_leakproof`] |
//! | test it before equal rows are grouped or deduplicated | [`is_same_for_equal_keys`] |
//! | compute it before the statement's earlier rows are stored | not [`may_see_statement_changes`] |
//! | call it for an estimate, and ignore its error | [`Call::is_safe_to_evaluate_early`] |

mod text_casts;

use crate::query::{Aggregate, Call, ColumnType, Expr, Query};
use crate::visit;
pub use redoubt_catalog::function_properties::{FailureMode, FunctionEffect, FunctionProperties, Volatility};
use redoubt_functions::{Datum, Env, Oid, collation, types};
use redoubt_version::is_built_in;
use text_casts::IoCastStep;
pub use text_casts::{
    has_mutable_text_cast, is_immutable_cast, is_reproducible, is_valid_in_new_definition,
    is_valid_stored_expr, may_cast_in_new_definition, types_cast_to_text,
};

/// The maximum number of `numeric` operands, each with a declared precision, that arithmetic can combine without risk
/// of overflow.
const MAX_OVERFLOW_SAFE_NUMERIC_OPERANDS: usize = 32;

impl Call {
    /// Whether the call can be evaluated ahead of execution, for example for an estimate, with any error ignored. The
    /// call must not be volatile or have side effects. It must not run user code either, because an error in user code
    /// cannot be ignored without a rollback. Some built-in functions run user code through views and domains.
    pub fn is_safe_to_evaluate_early(&self) -> bool {
        !self.properties.is_volatile()
            && matches!(self.properties.effect, FunctionEffect::ReadsSettings | FunctionEffect::Independent)
            && self.arg_types.iter().copied().all(is_built_in)
    }
}

/// Whether evaluating the expression twice may give different results. Aggregates and window functions are judged by
/// their arguments.
pub fn is_volatile(expr: &Expr) -> bool {
    visit::any_node(expr, &mut |node, _| calls_volatile(node))
}

/// Whether any expression in the query is volatile.
pub fn is_volatile_query(query: &Query) -> bool {
    visit::any_node_in_query(query, &mut |node, _| calls_volatile(node))
}

/// Whether this node itself calls a volatile function, ignoring its arguments.
pub fn calls_volatile(node: &Expr) -> bool {
    visit::calls_made_by_node(node).any(|call| call.properties.is_volatile())
}

/// Whether the expression may see changes made so far by its own statement, as queries in a volatile function do.
pub fn may_see_statement_changes(expr: &Expr) -> bool {
    visit::any_node(expr, &mut |node, _| {
        visit::calls_made_by_node(node).filter(|call| call.properties.is_volatile()).any(|call| {
            match call.properties.effect {
                FunctionEffect::RunsQueries => true,
                // Some of the extensions' functions read tables.
                FunctionEffect::Unknown => !is_built_in(call.proc_oid),
                FunctionEffect::ReadsSettings
                | FunctionEffect::Independent
                | FunctionEffect::GeneratesNextValue => false,
            }
        })
    })
}

/// Whether an expression is immutable, as far as can be determined without the catalogs.
pub fn is_immutable(expr: &Expr) -> bool {
    is_immutable_with_io_check(expr, &text_casts::has_immutable_io)
}

/// Whether an expression is immutable. The callback `is_fixed` decides whether a given type's text input or output
/// function counts as immutable.
fn is_immutable_with_io_check(expr: &Expr, is_fixed: &dyn Fn(Oid, IoCastStep) -> bool) -> bool {
    /// The function OIDs of `text || anynonarray` and `anynonarray || text`. They are declared stable only because some
    /// types have stable output functions.
    const ANY_TEXT_CONCAT_OIDS: [Oid; 2] = [2003, 2004];
    let prints_alike = |arg: &Expr| is_fixed(arg.ty().type_oid, IoCastStep::Output);
    let is_fixed_call = |call: &Call| {
        call.properties.is_immutable()
            || ANY_TEXT_CONCAT_OIDS.contains(&call.proc_oid)
                && call.args.iter().all(|arg| is_built_in(arg.ty().type_oid) && prints_alike(arg))
    };
    !visit::any_node(expr, &mut |node, _| match node {
        Expr::CoerceViaIo { arg, ty, .. } => !(prints_alike(arg) && is_fixed(ty.type_oid, IoCastStep::Input)),
        Expr::SqlValue { .. } => true,
        _ => !visit::calls_made_by_node(node).all(is_fixed_call),
    })
}

/// Whether the expression reveals nothing about a row except through its result: not by an error, a notice or a side
/// effect. The callback `is_unconstrained` must return false for a domain with constraints, and true for other types.
pub fn is_leakproof(expr: &Expr, is_unconstrained: &dyn Fn(Oid) -> bool) -> bool {
    !visit::any_node(expr, &mut |node, _| {
        let is_harmless = match node {
            Expr::Var(_)
            | Expr::And(_)
            | Expr::Or(_)
            | Expr::Not(_)
            | Expr::IsNull { .. }
            | Expr::BooleanTest { .. }
            | Expr::Collate { .. } => true,
            Expr::Call(call) | Expr::ScalarArrayOp { call, .. } | Expr::Distinct { equality: call, .. } => {
                call.properties.is_leakproof
            }
            Expr::Relabel { ty, .. } => is_unconstrained(ty.type_oid),
            _ => false,
        };
        !is_harmless && visit::any_node(node, &mut |inner, _| matches!(inner, Expr::Var(_)))
    })
}

/// Whether this node itself, ignoring its arguments, may raise an error for some row.
pub fn node_can_fail(node: &Expr) -> bool {
    match node {
        Expr::Var(_)
        | Expr::Const { .. }
        | Expr::Param { .. }
        | Expr::SqlValue { .. }
        | Expr::And(_)
        | Expr::Or(_)
        | Expr::Not(_)
        | Expr::IsNull { .. }
        | Expr::BooleanTest { .. }
        | Expr::Coalesce { .. }
        | Expr::Case { .. }
        | Expr::CaseTest(_)
        | Expr::Placeholder { .. }
        | Expr::Collate { .. } => false,
        // A domain has constraints.
        Expr::Relabel { ty, .. } => {
            redoubt_functions::builtin_type(ty.type_oid).is_none_or(|info| info.typtype == 'd')
        }
        Expr::CoerceViaIo { arg, ty, .. } => ty.type_oid != types::TEXT || !is_built_in(arg.ty().type_oid),
        Expr::Call(_)
        | Expr::ScalarArrayOp { .. }
        | Expr::Distinct { .. }
        | Expr::NullIf { .. }
        | Expr::RowCompare { .. } => visit::calls_made_by_node(node).any(call_can_fail),
        Expr::Aggregate(call) => aggregate_can_fail(call),
        Expr::ArrayCoerce { .. }
        | Expr::MinMax { .. }
        | Expr::Array { .. }
        | Expr::Row { .. }
        | Expr::FieldSelect { .. }
        | Expr::Subscript { .. }
        | Expr::Store(_)
        | Expr::Grouping { .. }
        | Expr::WindowFunc(_)
        | Expr::SubLink(_)
        | Expr::SetToDefault(_) => true,
    }
}

fn call_can_fail(call: &Call) -> bool {
    match call.properties.failure_mode {
        FailureMode::Never => call.input_collation == collation::INDETERMINATE_COLLATION_OID,
        FailureMode::NumericOverflow => count_bounded_numeric_operands(&call.args)
            .is_none_or(|count| count > MAX_OVERFLOW_SAFE_NUMERIC_OPERANDS),
        // Some collations do not allow LIKE at all.
        FailureMode::TrailingEscape => {
            !collation::is_known_without_catalog(call.input_collation)
                || !matches!(&call.args[..], [_, Expr::Const { value: Datum::Text(pattern), .. }] if !pattern.ends_with('\\'))
        }
        FailureMode::DivisionByZero | FailureMode::MayFail => true,
    }
}

/// Counts the operands of `numeric` arithmetic, including those of nested operations. Returns `None` unless each
/// operand is known to have at most 2,000 digits.
fn count_bounded_numeric_operands(operands: &[Expr]) -> Option<usize> {
    let of_one = |operand: &Expr| match operand {
        Expr::Var(var) => (var.type_oid == types::NUMERIC && var.typmod >= 0).then_some(1),
        Expr::Const { value: Datum::Numeric(number), .. } => (number.to_string().len() <= 2000).then_some(1),
        Expr::Call(call) => match (call.properties.failure_mode, &call.arg_types[..]) {
            (FailureMode::Never, [types::INT2 | types::INT4 | types::INT8]) => Some(1),
            (FailureMode::NumericOverflow, _) => count_bounded_numeric_operands(&call.args),
            _ => None,
        },
        _ => None,
    };
    operands.iter().map(of_one).sum()
}

/// Whether an aggregate may raise an error. Built-in aggregates are recognized by name, because unlike functions they
/// have no symbol that identifies their implementation.
fn aggregate_can_fail(call: &Aggregate) -> bool {
    let is_total = match &*call.name {
        "sum" | "avg" => matches!(call.ty.type_oid, types::INT8 | types::NUMERIC),
        name => matches!(name, "count" | "min" | "max" | "bool_and" | "bool_or"),
    };
    !(is_total && is_built_in(call.proc_oid) && call.levels_up == 0)
}

/// Whether equal values of a type are indistinguishable to any function. Counterexamples are `1.0` and `1.00`, or `'1
/// day'` and `'24 hours'`.
pub fn equal_values_are_identical(ty: ColumnType, env: &dyn Env) -> bool {
    use types::*;
    match ty.type_oid {
        BOOL | CHAR | INT2 | INT4 | INT8 | OID | DATE | TIME | TIMESTAMP | TIMESTAMPTZ | UUID | BYTEA => true,
        TEXT | VARCHAR | NAME => matches!(collation::equality_collator(env, ty.collation), Ok(None)),
        other => match env.type_info(other) {
            Ok(Some(info)) if info.typtype == 'd' => {
                equal_values_are_identical(ColumnType { type_oid: info.basetype, ..ty }, env)
            }
            Ok(Some(info)) => info.typtype == 'e',
            _ => false,
        },
    }
}

/// Whether an expression gives the same result for values of `key` that are equal but not identical, such as `1.0` and
/// `1.00`. This holds if the expression uses the key only in NULL tests and in calls that `compares_alike` accepts.
/// That callback tests whether a call uses the key's notion of equality.
pub fn is_same_for_equal_keys(expr: &Expr, key: &Expr, compares_alike: &dyn Fn(&Call) -> bool) -> bool {
    fn strip_relabel(expr: &Expr) -> &Expr {
        if let Expr::Relabel { arg, .. } | Expr::Collate { arg, .. } = expr {
            strip_relabel(arg)
        } else {
            expr
        }
    }
    let is_key = |node: &Expr| strip_relabel(node) == strip_relabel(key);
    let mut respects = true;
    visit::visit(expr, 0, &mut |node, _| {
        respects &= match node {
            _ if is_key(node) => false,
            Expr::IsNull { arg, .. } if is_key(arg) => true,
            Expr::Call(call) | Expr::ScalarArrayOp { call, .. } | Expr::Distinct { equality: call, .. }
                if call.args.iter().any(is_key) =>
            {
                compares_alike(call)
                    && call
                        .args
                        .iter()
                        .all(|arg| is_key(arg) || is_same_for_equal_keys(arg, key, compares_alike))
            }
            _ => return respects,
        };
        false
    });
    respects
}
