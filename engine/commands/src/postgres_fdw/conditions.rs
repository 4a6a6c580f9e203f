//! The conditions that the other server checks: comparisons of columns and values of built-in types. They mean the same
//! under any settings and collation, and no row can make them fail, so they may go before a security barrier's.

use super::{Table, literal};
use redoubt_analyze::properties::Volatility;
use redoubt_analyze::query::{Call, CallForm, Expr};
use redoubt_error::{PgError, PgResult};
use redoubt_exec::ForeignRead;
use redoubt_functions::types::{
    BOOL, BPCHAR, BYTEA, DATE, FLOAT4, FLOAT8, INT2, INT4, INT8, INTERVAL, NUMERIC, TEXT, TIME, TIMESTAMP,
    TIMESTAMPTZ, UUID, VARCHAR,
};
use redoubt_functions::{Oid, builtin_type};
use redoubt_version::FIRST_NORMAL_OID;
use std::cell::OnceCell;

const TYPES: &[Oid] = &[
    BOOL,
    BPCHAR,
    BYTEA,
    DATE,
    FLOAT4,
    FLOAT8,
    INT2,
    INT4,
    INT8,
    INTERVAL,
    NUMERIC,
    TEXT,
    TIME,
    TIMESTAMP,
    TIMESTAMPTZ,
    UUID,
    VARCHAR,
];
const DEFAULT_COLLATION: Oid = 100;

/// A condition in the other server's SQL, if it may be sent.
pub(super) fn text(table: &Table<'_>, read: &ForeignRead<'_>, condition: &Expr) -> PgResult<Option<String>> {
    let failure = OnceCell::new();
    let sql = predicate(table, read, &failure, condition);
    failure.into_inner().filter(PgError::is_transient).map_or(Ok(sql), Err)
}

/// `failure` takes the error of a value that cannot be printed.
fn predicate(
    table: &Table<'_>,
    read: &ForeignRead<'_>,
    failure: &OnceCell<PgError>,
    condition: &Expr,
) -> Option<String> {
    let all = |args: &[Expr], word| {
        Some(
            args.iter()
                .map(|arg| predicate(table, read, failure, arg))
                .collect::<Option<Vec<_>>>()?
                .join(word),
        )
    };
    let sql = match condition {
        Expr::And(args) => all(args, " AND ")?,
        Expr::Or(args) => all(args, " OR ")?,
        Expr::Not(arg) => format!("NOT {}", predicate(table, read, failure, arg)?),
        Expr::IsNull { arg, negated, row: false } => {
            format!("{} IS {}NULL", operand(table, read, failure, arg)?, if *negated { "NOT " } else { "" })
        }
        Expr::Call(call) => comparison(table, read, failure, call, "")?,
        Expr::ScalarArrayOp { call, any } => {
            comparison(table, read, failure, call, if *any { "ANY " } else { "ALL " })?
        }
        other => operand(table, read, failure, other)?,
    };
    Some(format!("({sql})"))
}

fn comparison(
    table: &Table<'_>,
    read: &ForeignRead<'_>,
    failure: &OnceCell<PgError>,
    call: &Call,
    quantifier: &str,
) -> Option<String> {
    let (CallForm::Operator { symbol, oid: ..FIRST_NORMAL_OID }, [left, right], Volatility::Immutable) =
        (&call.form, &call.args[..], call.properties.volatility)
    else {
        return None;
    };
    let (left, right) = (operand(table, read, failure, left)?, operand(table, read, failure, right)?);
    let is_safe = match &**symbol {
        "=" | "<>" => matches!(call.input_collation, 0 | DEFAULT_COLLATION),
        "<" | "<=" | ">" | ">=" => call.input_collation == 0,
        // A pattern that ends in a backslash fails for some rows only. Literals with backslashes begin with E.
        "~~" | "!~~" => call.input_collation == DEFAULT_COLLATION && right.starts_with('\''),
        _ => false,
    };
    is_safe.then(|| format!("{left} {symbol} {quantifier}({right})"))
}

fn operand(
    table: &Table<'_>,
    read: &ForeignRead<'_>,
    failure: &OnceCell<PgError>,
    expr: &Expr,
) -> Option<String> {
    let info = builtin_type(expr.ty().type_oid)
        .filter(|info| TYPES.contains(if info.is_array() { &info.elem } else { &info.oid }))?;
    let cast = |sql: String| format!("{sql}::{}", info.name);
    let value = |value| {
        literal(table.scope, value, info.oid).map_err(|error| failure.get_or_init(|| error)).ok().map(cast)
    };
    match expr {
        Expr::Var(var) if var.rt == read.range && var.attno > 0 => {
            let name = table.column_name(var.attno as usize - 1);
            // The other server's column may be of an enumeration.
            Some(if matches!(info.oid, TEXT | VARCHAR) { cast(name) } else { name })
        }
        Expr::Const { value: constant, .. } => value(constant),
        Expr::Param { number, .. } => value(read.params.get(number.checked_sub(1)?)?.as_ref()?),
        Expr::Relabel { arg, .. } => operand(table, read, failure, arg).map(cast),
        Expr::Array { elements, multidim: false, .. } => {
            let elements = elements
                .iter()
                .map(|element| operand(table, read, failure, element))
                .collect::<Option<Vec<_>>>()?;
            Some(cast(format!("ARRAY[{}]", elements.join(", "))))
        }
        Expr::Call(call)
            if matches!(
                (&call.form, &call.args[..], call.properties.volatility, call.proc_oid),
                (CallForm::ImplicitCast, [Expr::Param { .. }], Volatility::Immutable, ..FIRST_NORMAL_OID)
            ) =>
        {
            operand(table, read, failure, &call.args[0]).map(cast)
        }
        _ => None,
    }
}
