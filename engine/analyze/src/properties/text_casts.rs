//! Volatility of casts through text I/O. They call no function with a declared volatility, so it is derived from the
//! types.

use super::is_immutable_given;
use crate::query::{Call, Expr};
use crate::visit;
use redoubt_error::PgResult;
use redoubt_functions::types::*;
use redoubt_functions::{Env, Oid};
use redoubt_version::{Leniency, is_built_in};

/// The output or input step of a cast through text.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Half {
    Output,
    Input,
}

/// Whether a cast is immutable, as far as that is known without the catalogs.
pub fn is_immutable_cast(from: Oid, to: Oid) -> bool {
    has_immutable_text(from, Half::Output) && has_immutable_text(to, Half::Input)
}

/// Whether the expression is allowed in an index, a partition key or a generated column. Unlike PostgreSQL, every
/// release accepts some expressions for which [`has_varying_cast`] is true.
pub fn may_be_stored(expr: &Expr) -> bool {
    is_immutable_given(expr, &|type_oid, half| !is_refused(type_oid, half))
}

/// Whether the expression is allowed in a newly defined index, partition key or generated column.
///
/// # Errors
/// Fails if a catalog lookup fails.
pub fn may_be_defined(expr: &Expr, env: &dyn Env) -> PgResult<bool> {
    if env.refuses(Leniency::MutableTextCasts) {
        // The signature of a user-defined function does not prove that its body casts those types.
        for (type_oid, half) in halves(expr, |call| is_built_in(call.proc_oid)) {
            if !is_declared_immutable(type_oid, half, env)? {
                return Ok(false);
            }
        }
    }
    Ok(may_be_stored(expr) || env.is_immutable_when_inlined(expr)?)
}

/// Whether an expression still yields the value that it had when a row was stored.
///
/// # Errors
/// Fails if a catalog lookup fails.
pub fn keeps_its_value(expr: &Expr, env: &dyn Env) -> PgResult<bool> {
    Ok(may_be_stored(expr) && !has_varying_cast(expr, env)?)
}

/// Whether a stored expression depends on a text form that a setting or DDL can change.
///
/// # Errors
/// Fails if a catalog lookup fails.
pub fn has_varying_cast(expr: &Expr, env: &dyn Env) -> PgResult<bool> {
    halves(expr, |_| true)
        .into_iter()
        .try_fold(false, |found, (type_oid, half)| Ok(found || can_vary(type_oid, half, env)?))
}

/// The types whose values a stored expression may turn into text.
pub fn printed_types(expr: &Expr) -> impl Iterator<Item = Oid> {
    halves(expr, |_| true).into_iter().filter(|(_, half)| *half == Half::Output).map(|(type_oid, _)| type_oid)
}

fn halves(expr: &Expr, may_cast: fn(&Call) -> bool) -> Vec<(Oid, Half)> {
    let mut halves = Vec::new();
    visit::visit(expr, 0, &mut |node, _| {
        if let Expr::CoerceViaIo { arg, ty, .. } = node {
            halves.extend([(arg.ty().type_oid, Half::Output), (ty.type_oid, Half::Input)]);
        }
        let inlined = visit::own_calls(node).filter(|call| !call.properties.is_immutable() && may_cast(call));
        halves.extend(inlined.flat_map(casts_within));
        true
    });
    halves
}

/// The text I/O steps that a call may perform, if it was accepted as immutable because of its body rather than its
/// declaration.
fn casts_within(call: &Call) -> impl Iterator<Item = (Oid, Half)> {
    let args = call.args.iter().map(|arg| (arg.ty().type_oid, Half::Output));
    args.chain([(call.ty.type_oid, Half::Input)]).filter(|&(type_oid, half)| !is_refused(type_oid, half))
}

/// Whether the type is a built-in scalar type whose I/O function in this direction is declared immutable.
pub(super) fn has_immutable_text(type_oid: Oid, half: Half) -> bool {
    match type_oid {
        _ if is_refused(type_oid, half) => false,
        ACLITEM | REGPROCEDURE | REGOPER | REGOPERATOR | REGCOLLATION | REGROLE | REGNAMESPACE
        | REGCONFIG | REGDICTIONARY => false,
        XML => half == Half::Output,
        UNKNOWN | CSTRING => true,
        _ => redoubt_functions::builtin_type(type_oid)
            .is_some_and(|info| info.typtype == 'b' && info.category != 'A'),
    }
}

/// Like [`has_immutable_io`], but also handles domains and extension types.
fn is_declared_immutable(type_oid: Oid, half: Half, env: &dyn Env) -> PgResult<bool> {
    match env.type_info(type_oid)? {
        Some(info) if info.typtype == 'd' => is_declared_immutable(info.basetype, half, env),
        Some(info) if !is_built_in(type_oid) => Ok(info.typtype == 'b' && info.category != 'A'),
        _ => Ok(has_immutable_text(type_oid, half)),
    }
}

/// Whether this I/O step is mutable and forbidden in stored expressions. The list cannot grow, because existing dumps
/// must still load.
fn is_refused(type_oid: Oid, half: Half) -> bool {
    match type_oid {
        DATE | TIMESTAMP | TIMESTAMPTZ | INTERVAL | MONEY | RECORD | REGCLASS | REGPROC | REGTYPE => true,
        // Time input accepts `now`, but time output does not depend on any setting.
        TIME | TIMETZ => half == Half::Input,
        _ => false,
    }
}

fn can_vary(type_oid: Oid, half: Half, env: &dyn Env) -> PgResult<bool> {
    // `xmloption` only decides whether input is rejected.
    if has_immutable_text(type_oid, half) || type_oid == XML {
        return Ok(false);
    }
    let Some(info) = env.type_info(type_oid)? else { return Ok(true) };
    let part = match info.typtype {
        'd' => info.basetype,
        'r' | 'm' => env.range_type(type_oid)?.map_or(0, |range| range.subtype),
        'b' if info.category == 'A' && info.elem != 0 => {
            // `array_nulls` decides whether NULL is read as a string.
            if half == Half::Input && env.type_info(info.elem)?.is_some_and(|element| element.category == 'S')
            {
                return Ok(true);
            }
            info.elem
        }
        'b' if info.alike != 0 => info.alike,
        // Extension types do not depend on any setting.
        'b' => return Ok(redoubt_functions::builtin_type(type_oid).is_some()),
        // Enum labels can be renamed, and composite fields added or dropped.
        _ => return Ok(true),
    };
    can_vary(part, half, env)
}
