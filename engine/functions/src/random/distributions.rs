//! `random(min, max)` and `random_normal`. After `setseed` they give the values that PostgreSQL gives.

use super::Prng;
use crate::CallContext;
use crate::args::builtins;
use crate::numeric::{BASE, DEC_DIGITS, Digits, Numeric};
use redoubt_error::{PgError, PgResult, code};

/// The number of base-10000 digits of a `numeric` generated from one random number.
const DIGITS_PER_RANDOM_NUMBER: usize = 4;

/// `random_normal`, by the Box-Muller transform.
fn random_normal(ctx: &CallContext<'_>, mean: f64, deviation: f64) -> f64 {
    let mut standard = 0.0;
    ctx.env.with_rng(&mut |prng| {
        let radius = (-2.0 * (1.0 - prng.next_f64()).ln()).sqrt();
        standard = radius * (std::f64::consts::TAU * (1.0 - prng.next_f64())).sin();
    });
    deviation * standard + mean
}

fn check_bounds<T: Ord>(min: T, max: T) -> PgResult<()> {
    if min <= max {
        return Ok(());
    }
    Err(PgError::new(code::INVALID_PARAMETER_VALUE, "lower bound must be less than or equal to upper bound"))
}

fn random_int8(ctx: &CallContext<'_>, min: i64, max: i64) -> PgResult<i64> {
    check_bounds(min, max)?;
    let mut offset = 0;
    ctx.env.with_rng(&mut |prng| offset = prng.next_at_most(max.abs_diff(min)));
    Ok(min.wrapping_add_unsigned(offset))
}

fn random_int4(ctx: &CallContext<'_>, min: i32, max: i32) -> PgResult<i32> {
    random_int8(ctx, min.into(), max.into()).map(|value| value as i32)
}

fn random_numeric(ctx: &CallContext<'_>, min: &Numeric, max: &Numeric) -> PgResult<Numeric> {
    for (bound, name) in [(min, "lower"), (max, "upper")] {
        if !bound.is_finite() {
            let what = if bound.is_nan() { "NaN" } else { "infinity" };
            return Err(PgError::new(
                code::INVALID_PARAMETER_VALUE,
                format!("{name} bound cannot be {what}"),
            ));
        }
    }
    check_bounds(min, max)?;
    let width = max.sub_finite(min);
    let mut offset = width.clone();
    while !width.is_zero() {
        ctx.env.with_rng(&mut |prng| offset = draw_rejection_sample(prng, &width));
        if offset <= width {
            break;
        }
    }
    min.add(&offset)
}

/// Draws a random number for rejection sampling below `width`. It has the same scale as `width`, and its leading digits
/// are at most those of `width`, but it may still exceed `width`.
fn draw_rejection_sample(prng: &mut Prng, width: &Numeric) -> Numeric {
    let base = BASE as u64;
    let unused_decimals = (-width.dscale).rem_euclid(DEC_DIGITS);
    let count = (width.weight + 1 + (width.dscale + unused_decimals) / DEC_DIGITS) as usize;
    let mut digits = Digits::new();
    while digits.len() < count {
        let (is_first, left) = (digits.is_empty(), count - digits.len());
        let has_full_draw = left >= DIGITS_PER_RANDOM_NUMBER + usize::from(unused_decimals > 0);
        let taken = if is_first || has_full_draw { left.min(DIGITS_PER_RANDOM_NUMBER) } else { 1 };
        let limit = |at| {
            if is_first { width.digits.get(at).map_or(0, |digit: &i16| *digit as u64) } else { base - 1 }
        };
        let most = (0..taken).fold(0, |most, at| most * base + limit(at));
        let step = if taken == left { 10_u64.pow(unused_decimals as u32) } else { 1 };
        let drawn = prng.next_at_most(most / step) * step;
        digits.extend((0..taken).map(|at| (drawn / base.pow(at as u32) % base) as i16));
        if is_first {
            digits.reverse();
        }
    }
    Numeric::from_parts(false, width.weight, width.dscale, digits)
}

builtins! {
    "drandom_normal" = random_normal: (ctx, 2);
    "int4random" = random_int4: (ctx, 2);
    "int8random" = random_int8: (ctx, 2);
    "numeric_random" = random_numeric: (ctx, 2);
}
