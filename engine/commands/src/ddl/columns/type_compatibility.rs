//! Determines which column type changes leave the stored values and the index keys unchanged (PostgreSQL's
//! `ATColumnChangeRequiresRewrite` and `CheckIndexCompatible`).

use redoubt_analyze::query::{Call, Expr};
use redoubt_error::PgResult;
use redoubt_functions::{Env, Oid, types};
use redoubt_statement::scope::StatementScope;

/// The OIDs of the functions that apply the type modifiers of `varchar` and `varbit`.
const LENGTH_COERCIONS: [Oid; 2] = [669, 1687];
/// The OIDs of the functions that apply the precision of `timestamp`, `timestamptz`, `time` and `timetz`.
const PRECISION_COERCIONS: [Oid; 4] = [1961, 1967, 1968, 1969];
const MAX_PRECISION: i32 = 6;
const NUMERIC_TYPMOD_COERCION: Oid = 1703;
const INTERVAL_TYPMOD_COERCION: Oid = 1200;
/// The casts between `timestamp` and `timestamptz`.
const TIME_ZONE_CASTS: [Oid; 2] = [2027, 2028];
const CASTS_TO_CITEXT: [&str; 2] = ["citext:citext(text)", "citext:citext(varchar)"];
const CAST_FROM_CITEXT_PREFIX: &str = "citext:citext_to_";

/// The effect of a type change on a column's stored values, ordered from least to most work.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum RequiredConversion {
    /// The stored values can be read as the new type without change.
    None,
    /// The values stay the same, but Redoubt stores them differently under the new type. PostgreSQL needs no rewrite in
    /// this case.
    ChangeRepresentation,
    /// The values must be computed or checked.
    ComputeOrCheckValues,
}

/// Returns the kind of conversion needed to give a column the values that `transform` computes.
pub(crate) fn required_conversion(
    scope: &StatementScope<'_>,
    transform: &Expr,
    attnum: i16,
) -> PgResult<RequiredConversion> {
    let stored_as = |expr: &Expr| -> PgResult<Oid> {
        let base = scope.catalog().require_type_info(base_type(scope, expr.ty().type_oid)?)?;
        Ok(if base.representation_type == 0 { base.oid } else { base.representation_type })
    };
    let is_from_citext = |call: &Call| -> PgResult<bool> {
        Ok(scope
            .catalog()
            .proc_by_oid(call.proc_oid)?
            .is_some_and(|row| row.prosrc.starts_with(CAST_FROM_CITEXT_PREFIX)))
    };
    let (own, argument) = match transform {
        Expr::Var(var) if var.attno == attnum => return Ok(RequiredConversion::None),
        // An `integer` and an `oid` are stored with different tags, as may be the types of a user's cast.
        Expr::Relabel { arg, ty, .. } if !is_constrained_domain(scope, ty.type_oid)? => {
            match redoubt_plan::relabel_keeps_datum(stored_as(arg)?, stored_as(transform)?) {
                true => (RequiredConversion::None, &**arg),
                false => (RequiredConversion::ChangeRepresentation, &**arg),
            }
        }
        Expr::Call(call) if is_noop_coercion(scope, call)? => (RequiredConversion::None, &call.args[0]),
        Expr::Call(call) if is_from_citext(call)? => {
            (RequiredConversion::ChangeRepresentation, &call.args[0])
        }
        _ => return Ok(RequiredConversion::ComputeOrCheckValues),
    };
    Ok(own.max(required_conversion(scope, argument, attnum)?))
}

/// Whether two types have the same index key encoding, operator classes and equality semantics.
pub(crate) fn have_same_index_keys(scope: &StatementScope<'_>, old: Oid, new: Oid) -> PgResult<bool> {
    let key_type = |type_oid| {
        base_type(scope, type_oid).map(|base| match base {
            types::VARCHAR => types::TEXT,
            types::CIDR => types::INET,
            other => other,
        })
    };
    Ok(key_type(old)? == key_type(new)?)
}

fn base_type(scope: &StatementScope<'_>, type_oid: Oid) -> PgResult<Oid> {
    Ok(scope.catalog().base_type(type_oid, -1)?.0)
}

fn is_noop_coercion(scope: &StatementScope<'_>, call: &Call) -> PgResult<bool> {
    let Some(value) = call.args.first() else { return Ok(false) };
    let (old, new) = (value.ty().typmod, call.ty.typmod);
    let has_more_room = (0..=new).contains(&old);
    Ok(match call.proc_oid {
        // The scale is in the low 16 bits of the type modifier.
        NUMERIC_TYPMOD_COERCION => has_more_room && old as u16 == new as u16,
        INTERVAL_TYPMOD_COERCION => new >= 0 && interval_resolution(new) >= interval_resolution(old),
        oid if PRECISION_COERCIONS.contains(&oid) => has_more_room || new == MAX_PRECISION,
        oid if LENGTH_COERCIONS.contains(&oid) => has_more_room,
        // After these last two kinds of cast, stored values keep their old tags; see `ReadConversion`.
        oid if TIME_ZONE_CASTS.contains(&oid) => {
            scope.env().settings().timezone.constant_offset_s() == Some(0)
        }
        oid => scope.catalog().proc_by_oid(oid)?.is_some_and(|row| CASTS_TO_CITEXT.contains(&&*row.prosrc)),
    })
}

/// Returns the smallest field and the number of fractional second digits that an interval's type modifier allows. A
/// greater result means a finer resolution.
fn interval_resolution(typmod: i32) -> (Option<usize>, i32) {
    /// The bit numbers of YEAR, MONTH, DAY, HOUR, MINUTE and SECOND in the high 16 bits of an interval's type modifier.
    const INTERVAL_FIELD_BITS: [u32; 6] = [2, 1, 3, 10, 11, 12];
    (
        INTERVAL_FIELD_BITS.iter().rposition(|bit| typmod & (1 << (16 + bit)) != 0),
        (typmod & 0xffff).min(MAX_PRECISION),
    )
}

/// Whether a type is a domain with constraints, either its own or those of an underlying domain.
fn is_constrained_domain(scope: &StatementScope<'_>, type_oid: Oid) -> PgResult<bool> {
    let row = &scope.catalog().require_type(type_oid)?.row;
    Ok(row.typtype == 'd'
        && (row.typnotnull
            || !scope.catalog().domain_constraints(type_oid)?.is_empty()
            || is_constrained_domain(scope, row.typbasetype)?))
}
