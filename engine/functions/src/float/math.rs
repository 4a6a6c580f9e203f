//! Mathematical functions of `float8`, with PostgreSQL's domain and range errors.

use crate::float::ops::{div, mul, overflow_error, underflow_error};
use redoubt_error::{PgError, PgResult, code};
use redoubt_version::Behavior;
use std::f64::consts::PI;

const RADIANS_PER_DEGREE: f64 = 0.017_453_292_519_943_295;

#[cold]
fn input_out_of_range_error() -> PgError {
    PgError::new(code::NUMERIC_VALUE_OUT_OF_RANGE, "input is out of range")
}

#[cold]
fn invalid_power_error(message: &str) -> PgError {
    PgError::new(code::INVALID_ARGUMENT_FOR_POWER_FUNCTION, message)
}

/// Fails when a finite argument gave an infinite result.
fn check_overflow(result: f64) -> PgResult<f64> {
    if result.is_infinite() { Err(overflow_error()) } else { Ok(result) }
}

pub(crate) fn pi() -> f64 {
    PI
}

pub(crate) fn ceil(x: f64) -> f64 {
    x.ceil()
}

pub(crate) fn floor(x: f64) -> f64 {
    x.floor()
}

pub(crate) fn round(x: f64) -> f64 {
    x.round_ties_even()
}

pub(crate) fn trunc(x: f64) -> f64 {
    x.trunc()
}

pub(crate) fn sign(x: f64) -> f64 {
    if x > 0.0 {
        1.0
    } else if x < 0.0 {
        -1.0
    } else {
        0.0
    }
}

pub(crate) fn sqrt(x: f64) -> PgResult<f64> {
    if x < 0.0 {
        return Err(invalid_power_error("cannot take square root of a negative number"));
    }
    Ok(x.sqrt())
}

pub(crate) fn cbrt(x: f64) -> f64 {
    x.cbrt()
}

pub(crate) fn exp(x: f64) -> PgResult<f64> {
    if x.is_nan() || x.is_infinite() {
        return Ok(x.exp());
    }
    let result = x.exp();
    if result == 0.0 {
        return Err(underflow_error());
    }
    check_overflow(result)
}

fn check_log_argument(x: f64) -> PgResult<()> {
    let message = if x == 0.0 {
        "cannot take logarithm of zero"
    } else if x < 0.0 {
        "cannot take logarithm of a negative number"
    } else {
        return Ok(());
    };
    Err(PgError::new(code::INVALID_ARGUMENT_FOR_LOG, message))
}

pub(crate) fn ln(x: f64) -> PgResult<f64> {
    check_log_argument(x)?;
    Ok(x.ln())
}

pub(crate) fn log10(x: f64) -> PgResult<f64> {
    check_log_argument(x)?;
    Ok(x.log10())
}

/// POSIX `pow`, with PostgreSQL's errors where the result is undefined or complex.
pub(crate) fn pow(x: f64, y: f64) -> PgResult<f64> {
    if x.is_nan() {
        return Ok(if y == 0.0 { 1.0 } else { f64::NAN });
    }
    if y.is_nan() {
        return Ok(if x == 1.0 { 1.0 } else { f64::NAN });
    }
    if x == 0.0 && y < 0.0 {
        return Err(invalid_power_error("zero raised to a negative power is undefined"));
    }
    if x < 0.0 && y.floor() != y {
        return Err(invalid_power_error(
            "a negative number raised to a non-integer power yields a complex result",
        ));
    }
    let result = x.powf(y);
    if x.is_infinite() || y.is_infinite() {
        return Ok(result);
    }
    if result == 0.0 && x != 0.0 {
        return Err(underflow_error());
    }
    check_overflow(result)
}

pub(crate) fn acos(x: f64) -> PgResult<f64> {
    if x.abs() > 1.0 { Err(input_out_of_range_error()) } else { Ok(x.acos()) }
}

pub(crate) fn asin(x: f64) -> PgResult<f64> {
    if x.abs() > 1.0 { Err(input_out_of_range_error()) } else { Ok(x.asin()) }
}

pub(crate) fn atan(x: f64) -> f64 {
    x.atan()
}

pub(crate) fn atan2(y: f64, x: f64) -> f64 {
    y.atan2(x)
}

pub(crate) fn cos(x: f64) -> PgResult<f64> {
    if x.is_infinite() { Err(input_out_of_range_error()) } else { Ok(x.cos()) }
}

pub(crate) fn sin(x: f64) -> PgResult<f64> {
    if x.is_infinite() { Err(input_out_of_range_error()) } else { Ok(x.sin()) }
}

pub(crate) fn tan(x: f64) -> PgResult<f64> {
    if x.is_infinite() { Err(input_out_of_range_error()) } else { Ok(x.tan()) }
}

pub(crate) fn cot(x: f64) -> PgResult<f64> {
    if x.is_infinite() { Err(input_out_of_range_error()) } else { Ok(1.0 / x.tan()) }
}

/// Returns the hyperbolic sine. As in PostgreSQL, overflow returns an infinity rather than an error.
pub(crate) fn sinh(x: f64) -> f64 {
    x.sinh()
}

/// Returns the hyperbolic cosine. As in PostgreSQL, overflow returns an infinity rather than an error.
pub(crate) fn cosh(x: f64) -> f64 {
    x.cosh()
}

pub(crate) fn tanh(x: f64) -> f64 {
    x.tanh()
}

// The standard library computes inverse hyperbolic functions with formulas of its own, which
// differ from the C library's in the last digit; these follow the C library's (fdlibm's) method.

pub(crate) fn asinh(x: f64) -> f64 {
    libm::asinh(x)
}

pub(crate) fn acosh(x: f64) -> PgResult<f64> {
    if x < 1.0 { Err(input_out_of_range_error()) } else { Ok(libm::acosh(x)) }
}

pub(crate) fn atanh(x: f64) -> PgResult<f64> {
    if x.abs() > 1.0 {
        return Err(input_out_of_range_error());
    }
    if x.abs() == 1.0 {
        return Ok(f64::INFINITY.copysign(x));
    }
    Ok(libm::atanh(x))
}

pub(crate) fn gamma(x: f64) -> PgResult<f64> {
    match libm::tgamma(x) {
        _ if x.is_nan() || x == f64::INFINITY => Ok(x),
        0.0 => Err(underflow_error()),
        result if result.is_finite() => Ok(result),
        _ => Err(overflow_error()),
    }
}

pub(crate) fn lgamma(x: f64) -> PgResult<f64> {
    if x.is_finite() { check_overflow(libm::lgamma(x)) } else { Ok(x.abs()) }
}

pub(crate) fn degrees(x: f64) -> PgResult<f64> {
    div::<f64, f64, f64>(x, RADIANS_PER_DEGREE)
}

pub(crate) fn radians(x: f64) -> PgResult<f64> {
    mul::<f64, f64, f64>(x, RADIANS_PER_DEGREE)
}

/// Hides a constant from the optimiser. The trigonometric functions in degrees get exact results by dividing by a
/// reference value such as `asin(0.5)`, which works only if that value is computed at run time by the same library
/// call.
fn prevent_constant_folding(x: f64) -> f64 {
    std::hint::black_box(x)
}

/// Computes `asin` in degrees for an argument from 0 to 1. The result is exact at 0, 0.5 and 1.
fn asind_first_quadrant(x: f64) -> f64 {
    if x <= 0.5 {
        (x.asin() / prevent_constant_folding(0.5).asin()) * 30.0
    } else {
        90.0 - (x.acos() / prevent_constant_folding(0.5).acos()) * 60.0
    }
}

/// Computes `acos` in degrees for an argument from 0 to 1. The result is exact at 0, 0.5 and 1.
fn acosd_first_quadrant(x: f64) -> f64 {
    if x <= 0.5 {
        90.0 - (x.asin() / prevent_constant_folding(0.5).asin()) * 30.0
    } else {
        (x.acos() / prevent_constant_folding(0.5).acos()) * 60.0
    }
}

pub(crate) fn acosd(x: f64) -> PgResult<f64> {
    if x.is_nan() {
        return Ok(x);
    }
    if x.abs() > 1.0 {
        return Err(input_out_of_range_error());
    }
    Ok(if x >= 0.0 { acosd_first_quadrant(x) } else { 90.0 + asind_first_quadrant(-x) })
}

pub(crate) fn asind(x: f64) -> PgResult<f64> {
    if x.is_nan() {
        return Ok(x);
    }
    if x.abs() > 1.0 {
        return Err(input_out_of_range_error());
    }
    Ok(if x >= 0.0 { asind_first_quadrant(x) } else { -asind_first_quadrant(-x) })
}

pub(crate) fn atand(x: f64) -> f64 {
    (x.atan() / prevent_constant_folding(1.0).atan()) * 45.0
}

pub(crate) fn atan2d(y: f64, x: f64) -> f64 {
    (y.atan2(x) / prevent_constant_folding(1.0).atan()) * 45.0
}

/// `sin` of 0 to 30 degrees, exact at both ends.
fn sind_0_to_30(x: f64) -> f64 {
    (x * RADIANS_PER_DEGREE).sin() / prevent_constant_folding(30.0 * RADIANS_PER_DEGREE).sin() / 2.0
}

/// `cos` of 0 to 60 degrees, exact at both ends.
fn cosd_0_to_60(x: f64) -> f64 {
    let one_minus_cos = 1.0 - (x * RADIANS_PER_DEGREE).cos();
    1.0 - one_minus_cos / (1.0 - prevent_constant_folding(60.0 * RADIANS_PER_DEGREE).cos()) / 2.0
}

fn sind_first_quadrant(x: f64) -> f64 {
    if x <= 30.0 { sind_0_to_30(x) } else { cosd_0_to_60(90.0 - x) }
}

fn cosd_first_quadrant(x: f64) -> f64 {
    if x <= 60.0 { cosd_0_to_60(x) } else { sind_0_to_30(90.0 - x) }
}

pub(crate) fn cosd(x: f64) -> PgResult<f64> {
    if x.is_nan() {
        return Ok(x);
    }
    if x.is_infinite() {
        return Err(input_out_of_range_error());
    }
    let (mut x, mut sign) = ((x % 360.0).abs(), 1.0);
    if x > 180.0 {
        x = 360.0 - x;
    }
    if x > 90.0 {
        x = 180.0 - x;
        sign = -sign;
    }
    Ok(sign * cosd_first_quadrant(x))
}

pub(crate) fn sind(x: f64) -> PgResult<f64> {
    if x.is_nan() {
        return Ok(x);
    }
    if x.is_infinite() {
        return Err(input_out_of_range_error());
    }
    let (mut x, mut sign) = (x % 360.0, 1.0);
    if x < 0.0 {
        x = -x;
        sign = -sign;
    }
    if x > 180.0 {
        x = 360.0 - x;
        sign = -sign;
    }
    if x > 90.0 {
        x = 180.0 - x;
    }
    Ok(sign * sind_first_quadrant(x))
}

/// Reduces an angle to the range 0 to 90 degrees, for tangent and cotangent. Also returns the sign to apply to their
/// result.
fn reduce_tangent_angle(x: f64) -> (f64, f64) {
    let (mut x, mut sign) = (x % 360.0, 1.0);
    if x < 0.0 {
        x = -x;
        sign = -sign;
    }
    if x > 180.0 {
        x = 360.0 - x;
        sign = -sign;
    }
    if x > 90.0 {
        x = 180.0 - x;
        sign = -sign;
    }
    (x, sign)
}

pub(crate) fn tand(x: f64) -> PgResult<f64> {
    if x.is_nan() {
        return Ok(x);
    }
    if x.is_infinite() {
        return Err(input_out_of_range_error());
    }
    let (x, sign) = reduce_tangent_angle(x);
    let tan_45 = sind_first_quadrant(prevent_constant_folding(45.0))
        / cosd_first_quadrant(prevent_constant_folding(45.0));
    let result = sign * ((sind_first_quadrant(x) / cosd_first_quadrant(x)) / tan_45);
    // Never a minus zero.
    Ok(if result == 0.0 { 0.0 } else { result })
}

pub(crate) fn cotd(x: f64) -> PgResult<f64> {
    if x.is_nan() {
        return Ok(x);
    }
    if x.is_infinite() {
        return Err(input_out_of_range_error());
    }
    let (x, sign) = reduce_tangent_angle(x);
    let cot_45 = cosd_first_quadrant(prevent_constant_folding(45.0))
        / sind_first_quadrant(prevent_constant_folding(45.0));
    let result = sign * ((cosd_first_quadrant(x) / sind_first_quadrant(x)) / cot_45);
    Ok(if result == 0.0 { 0.0 } else { result })
}

/// Returns which of `count` equal-width buckets between the bounds contains the operand: 0 if it is below them,
/// `count + 1` if above.
pub(crate) fn width_bucket(operand: f64, low: f64, high: f64, count: i32) -> PgResult<i32> {
    let bad = |message: &str| PgError::new(code::INVALID_ARGUMENT_FOR_WIDTH_BUCKET_FUNCTION, message);
    check_bucket_count(count)?;
    if operand.is_nan() || low.is_nan() || high.is_nan() {
        return Err(bad("operand, lower bound, and upper bound cannot be NaN"));
    }
    if low.is_infinite() || high.is_infinite() {
        return Err(bad("lower and upper bounds must be finite"));
    }
    if low == high {
        return Err(bad("lower bound cannot equal upper bound"));
    }
    // Descending bounds mirror the axis.
    let (below, above) =
        if low < high { (operand < low, operand >= high) } else { (operand > low, operand <= high) };
    if below {
        return Ok(0);
    }
    if above {
        return count.checked_add(1).ok_or_else(|| crate::integer::ops::out_of_range_error("integer"));
    }
    if Behavior::RevisedArithmetic.is_enabled() {
        let unit = if (high - low).is_finite() { 1.0 } else { 2.0 };
        let fraction = (operand / unit - low / unit) / (high / unit - low / unit);
        return Ok(((f64::from(count) * fraction) as i32).min(count - 1) + 1);
    }
    let scaled = f64::from(count) * (operand - low) / (high - low);
    if scaled.is_finite() {
        return Ok((scaled + 1.0) as i32);
    }
    // The bounds are so far apart that the computation overflowed, so repeat it with halved values.
    let fraction = (operand / 2.0 - low / 2.0) / (high / 2.0 - low / 2.0);
    Ok((f64::from(count) * fraction + 1.0) as i32)
}

/// Fails with `2201G` unless there is at least one bucket.
pub(crate) fn check_bucket_count(count: i32) -> PgResult<()> {
    if count <= 0 {
        return Err(PgError::new(
            code::INVALID_ARGUMENT_FOR_WIDTH_BUCKET_FUNCTION,
            "count must be greater than zero",
        ));
    }
    Ok(())
}
