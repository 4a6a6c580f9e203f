//! Volatility of casts through text I/O. Such a cast calls no function with a declared volatility, so its volatility is
//! derived from the source and target types.

use super::is_immutable_with_io_check;
use crate::query::{Call, Expr};
use crate::visit;
use redoubt_error::PgResult;
use redoubt_functions::types::*;
use redoubt_functions::{Env, Oid};
use redoubt_version::is_built_in;

/// The output or input step of a cast through text.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum IoCastStep {
    Output,
    Input,
}

/// Whether a cast is immutable, as far as that is known without the catalogs.
pub fn is_immutable_cast(from: Oid, to: Oid) -> bool {
    has_immutable_io(from, IoCastStep::Output) && has_immutable_io(to, IoCastStep::Input)
}

/// Whether the expression is allowed in an existing index, partition key or generated column. Releases up to 0.6.0
/// stored some expressions with mutable casts through text; see [`has_mutable_text_cast`].
pub fn is_valid_stored_expr(expr: &Expr) -> bool {
    is_immutable_with_io_check(expr, &|type_oid, half| !is_forbidden_io_step(type_oid, half))
}

/// Whether the expression is allowed in a newly defined index, partition key or generated column.
///
/// # Errors
/// Fails if a catalog lookup fails.
pub fn is_valid_in_new_definition(expr: &Expr, env: &dyn Env) -> PgResult<bool> {
    Ok(may_cast_in_new_definition(expr, env)?
        && (is_valid_stored_expr(expr) || env.is_immutable_when_inlined(expr)?))
}

/// Whether the expression's casts through text are allowed in a newly defined index, partition key or generated column.
///
/// # Errors
/// Fails if a catalog lookup fails.
pub fn may_cast_in_new_definition(expr: &Expr, env: &dyn Env) -> PgResult<bool> {
    if env.is_recreating_definition() {
        return Ok(true);
    }
    // The signature of a user-defined function does not prove that its body casts those types.
    collect_io_steps(expr, |call| is_built_in(call.proc_oid))
        .into_iter()
        .try_fold(true, |all, (type_oid, half)| Ok(all && is_declared_immutable(type_oid, half, env)?))
}

/// Whether evaluating an expression again is certain to yield the value that it had when a row was stored.
///
/// # Errors
/// Fails if a catalog lookup fails.
pub fn is_reproducible(expr: &Expr, env: &dyn Env) -> PgResult<bool> {
    Ok(is_valid_stored_expr(expr) && !has_mutable_text_cast(expr, env)?)
}

/// Whether a stored expression converts a value to or from text in a way that a setting or DDL can change.
///
/// # Errors
/// Fails if a catalog lookup fails.
pub fn has_mutable_text_cast(expr: &Expr, env: &dyn Env) -> PgResult<bool> {
    collect_io_steps(expr, |_| true)
        .into_iter()
        .try_fold(false, |found, (type_oid, half)| Ok(found || io_result_can_vary(type_oid, half, env)?))
}

/// The types whose values a stored expression may turn into text.
pub fn types_cast_to_text(expr: &Expr) -> impl Iterator<Item = Oid> {
    collect_io_steps(expr, |_| true)
        .into_iter()
        .filter(|(_, half)| *half == IoCastStep::Output)
        .map(|(type_oid, _)| type_oid)
}

fn collect_io_steps(expr: &Expr, may_cast: fn(&Call) -> bool) -> Vec<(Oid, IoCastStep)> {
    let mut halves = Vec::new();
    visit::visit(expr, 0, &mut |node, _| {
        if let Expr::CoerceViaIo { arg, ty, .. } = node {
            halves.extend([(arg.ty().type_oid, IoCastStep::Output), (ty.type_oid, IoCastStep::Input)]);
        }
        let inlined =
            visit::calls_made_by_node(node).filter(|call| !call.properties.is_immutable() && may_cast(call));
        halves.extend(inlined.flat_map(text_conversions_in_call));
        true
    });
    halves
}

/// Returns the text input and output conversions that a call may perform internally. This matters for functions that
/// stored expressions may use although they are not declared immutable. Such a function is accepted because its body is
/// immutable.
fn text_conversions_in_call(call: &Call) -> impl Iterator<Item = (Oid, IoCastStep)> {
    let args = call.args.iter().map(|arg| (arg.ty().type_oid, IoCastStep::Output));
    args.chain([(call.ty.type_oid, IoCastStep::Input)])
        .filter(|&(type_oid, half)| !is_forbidden_io_step(type_oid, half))
}

/// Whether the type is a built-in scalar type whose text input or output function, as selected by `half`, is declared
/// immutable.
pub(super) fn has_immutable_io(type_oid: Oid, half: IoCastStep) -> bool {
    match type_oid {
        _ if is_forbidden_io_step(type_oid, half) => false,
        ACLITEM | REGPROCEDURE | REGOPER | REGOPERATOR | REGCOLLATION | REGROLE | REGNAMESPACE
        | REGCONFIG | REGDICTIONARY => false,
        XML => half == IoCastStep::Output,
        UNKNOWN | CSTRING | OIDVECTOR | INT2VECTOR => true,
        _ => redoubt_functions::builtin_type(type_oid)
            .is_some_and(|info| info.typtype == 'b' && info.category != 'A'),
    }
}

/// Whether a type's text input or output function is immutable. Unlike [`has_immutable_io`], this handles domains and
/// extension types.
fn is_declared_immutable(type_oid: Oid, half: IoCastStep, env: &dyn Env) -> PgResult<bool> {
    match env.type_info(type_oid)? {
        Some(info) if info.typtype == 'd' => is_declared_immutable(info.basetype, half, env),
        Some(info) if !is_built_in(type_oid) => Ok(info.typtype == 'b' && info.category != 'A'),
        _ => Ok(has_immutable_io(type_oid, half)),
    }
}

/// Whether a type's text input or output is mutable and forbidden in stored expressions. The list of forbidden types
/// must not grow, because existing dumps must still load.
fn is_forbidden_io_step(type_oid: Oid, half: IoCastStep) -> bool {
    match type_oid {
        DATE | TIMESTAMP | TIMESTAMPTZ | INTERVAL | MONEY | RECORD | REGCLASS | REGPROC | REGTYPE => true,
        // Time input accepts `now`, but time output does not depend on any setting.
        TIME | TIMETZ => half == IoCastStep::Input,
        _ => false,
    }
}

fn io_result_can_vary(type_oid: Oid, half: IoCastStep, env: &dyn Env) -> PgResult<bool> {
    // `xmloption` only decides whether input is rejected.
    if has_immutable_io(type_oid, half) || type_oid == XML {
        return Ok(false);
    }
    let Some(info) = env.type_info(type_oid)? else { return Ok(true) };
    let part = match info.typtype {
        'd' => info.basetype,
        'r' | 'm' => env.range_type(type_oid)?.map_or(0, |range| range.subtype),
        'b' if info.category == 'A' && info.elem != 0 => {
            // `array_nulls` decides whether NULL is read as a string.
            if half == IoCastStep::Input
                && env.type_info(info.elem)?.is_some_and(|element| element.category == 'S')
            {
                return Ok(true);
            }
            info.elem
        }
        'b' if info.representation_type != 0 => info.representation_type,
        // Extension types do not depend on any setting.
        'b' => return Ok(redoubt_functions::builtin_type(type_oid).is_some()),
        // Enum labels can be renamed, and composite fields added or dropped.
        _ => return Ok(true),
    };
    io_result_can_vary(part, half, env)
}
