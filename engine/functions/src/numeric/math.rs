//! Roots, exponentials, logarithms and powers of `numeric`.
//!
//! Each result has the scale that PostgreSQL chooses. It is computed with a few guard digits and then rounded, so it
//! agrees with PostgreSQL's unless the exact value is within about 10^-8 units in the last place of a rounding
//! boundary.

use crate::integer::ops::division_by_zero;
use crate::numeric::scaled::power_of_ten;
use crate::numeric::{
    DEC_DIGITS, Digits, Kind, MAX_PRECISION, MAX_WEIGHT, MIN_SIGNIFICANT_DIGITS, Numeric,
    numeric_format_overflow_error,
};
use redoubt_error::{PgError, PgResult, code};
use redoubt_version::Behavior;
use std::f64::consts::{LN_10, LOG10_2, LOG10_E};
use std::sync::OnceLock;

/// The number of extra digits kept in intermediate results.
const GUARD_DIGITS: i32 = 10;

/// The number of correct digits in a square root that is estimated with `f64` arithmetic.
const SQRT_ESTIMATE_DIGITS: i32 = 11;

/// The number of result digits from which a square root is computed by iterating on its reciprocal. That method needs
/// only multiplications, and at this size is faster than iterating with divisions.
const RECIPROCAL_SQRT_MIN_DIGITS: i32 = 2000;

/// The scale of the logarithms that [`known_ln`] keeps.
const KNOWN_LN_SCALE: i32 = 64;

/// The limit on the magnitude of the argument of `exp`. Beyond it, the result overflows or underflows to zero. It is
/// three times `NUMERIC_MAX_RESULT_SCALE`.
const MAX_EXP_ARGUMENT: f64 = 6000.0;

fn invalid_power_error(message: &str) -> PgError {
    PgError::new(code::INVALID_ARGUMENT_FOR_POWER_FUNCTION, message)
}

fn invalid_log_error(message: &str) -> PgError {
    PgError::new(code::INVALID_ARGUMENT_FOR_LOG, message)
}

/// Returns the scale of a result: the larger of the computed scale and the operand's, limited to the allowed range.
fn result_scale(computed_scale: i32, operand_scale: i32) -> i32 {
    computed_scale.max(operand_scale).clamp(0, MAX_PRECISION)
}

/// Returns `10^-scale`, the smallest positive number with `scale` decimals.
fn unit_in_last_place(scale: i32) -> Numeric {
    let weight = (-scale).div_euclid(DEC_DIGITS);
    let digit = 10i16.pow((-scale).rem_euclid(DEC_DIGITS) as u32);
    Numeric { kind: Kind::Positive, dscale: scale.max(0), weight, digits: Digits::from([digit]) }
}

/// Returns the approximate `log10` of a positive number of any magnitude.
fn approximate_log10(value: &Numeric) -> f64 {
    let mut mantissa = 0.0;
    let mut exponent = value.weight * DEC_DIGITS + DEC_DIGITS;
    for &digit in value.digits.iter().take(5) {
        mantissa = mantissa * 10_000.0 + f64::from(digit);
        exponent -= DEC_DIGITS;
    }
    f64::log10(mantissa) + f64::from(exponent)
}

impl Numeric {
    /// The square root.
    ///
    /// # Errors
    /// `2201F` for negative numbers.
    pub(crate) fn sqrt(&self) -> PgResult<Self> {
        if self.signum() < 0 {
            return Err(invalid_power_error("cannot take square root of a negative number"));
        }
        if !self.is_finite() {
            return Ok(self.clone());
        }
        let weight = (self.weight + 1) * DEC_DIGITS / 2 - 1;
        self.sqrt_rounded(result_scale(MIN_SIGNIFICANT_DIGITS - weight, self.dscale))?.check_limits()
    }

    /// The square root of a finite number that is not negative, rounded to `scale` decimals.
    pub(crate) fn sqrt_rounded(&self, scale: i32) -> PgResult<Self> {
        if self.digits.is_empty() {
            return Ok(Self::zero_with_scale(scale.max(0)));
        }
        if let Some(square) = self.to_units_at_scale(2 * (scale + 1)) {
            return Ok(Self::from_scaled_integer(square.isqrt(), scale + 1).rounded(scale));
        }
        // Newton's iteration from a double, doubling the precision each time.
        let scale_needed = scale + 2;
        let estimate = approximate_log10(self) / 2.0;
        let whole = estimate.floor() as i32;
        let leading = (10f64.powf(estimate - f64::from(whole)) * 1e12).round() as i64;
        let mut root = Numeric::from(leading).mul_finite(&unit_in_last_place(12 - whole)).with_dscale(0);
        let target = scale_needed + whole + 2;
        root = match target {
            ..RECIPROCAL_SQRT_MIN_DIGITS => self.refine_sqrt_by_division(root, whole, target)?,
            _ => self.refine_sqrt_by_reciprocal(&root, whole, target)?,
        };
        // Correct the estimate to the exact root truncated at that scale, which determines the rounding.
        let ulp = unit_in_last_place(scale_needed);
        root = root.truncated(scale_needed);
        while root.mul_finite(&root).cmp_abs(self).is_gt() {
            root = root.sub_finite(&ulp);
        }
        loop {
            let next = root.add_finite(&ulp);
            if next.mul_finite(&next).cmp_abs(self).is_gt() {
                break;
            }
            root = next;
        }
        Ok(root.rounded(scale))
    }

    /// Returns the number as a multiple of `10^-scale`, if it is one and that fits in 128 bits.
    fn to_units_at_scale(&self, scale: i32) -> Option<i128> {
        let (units, own_scale) = self.to_scaled_integer()?;
        units.checked_mul(power_of_ten(u32::try_from(scale).ok()?.checked_sub(own_scale)?)?)
    }

    /// Refines `root`, an estimate of the square root, to `target` correct digits by Newton's iteration. The square
    /// root is about `10^whole`.
    fn refine_sqrt_by_division(&self, mut root: Self, whole: i32, target: i32) -> PgResult<Self> {
        let mut correct = SQRT_ESTIMATE_DIGITS;
        loop {
            correct = (correct * 2 - 2).min(target.max(4));
            let step_scale = correct - whole + 3;
            let quotient = self.div_finite(&root, step_scale, true)?;
            root = root.add_finite(&quotient).mul_finite(&one_half()).rounded(step_scale);
            if correct >= target {
                return Ok(root);
            }
        }
    }

    /// Refines an estimate of the square root like [`Numeric::refine_sqrt_by_division`], but iterates on the root's
    /// reciprocal `y`. Each step computes `y + y * (1 - self * y * y) / 2`, which needs no long division.
    fn refine_sqrt_by_reciprocal(&self, root: &Self, whole: i32, target: i32) -> PgResult<Self> {
        let before = |correct: &i32| Some(correct / 2 + 2).filter(|fewer| *fewer >= SQRT_ESTIMATE_DIGITS);
        let steps = Vec::from_iter(std::iter::successors(Some(target), before));
        let leading = |digits: i32| self.clone().rounded(digits - 2 * whole);
        let mut inverse = Self::one().div_finite(root, whole + SQRT_ESTIMATE_DIGITS + GUARD_DIGITS, true)?;
        for digits in steps.into_iter().rev().map(|correct| correct + GUARD_DIGITS) {
            crate::interrupts::check()?;
            let near_one = leading(digits).mul_finite(&inverse.mul_finite(&inverse));
            let error = Self::one().sub_finite(&near_one).mul_finite(&one_half()).rounded(digits);
            inverse = inverse.add_finite(&inverse.mul_finite(&error)).rounded(digits + whole);
        }
        Ok(leading(target + GUARD_DIGITS).mul_finite(&inverse).rounded(target - whole))
    }

    /// `e` to the power of this number.
    ///
    /// # Errors
    /// `22003` when the result does not fit the storage format.
    pub(crate) fn exp(&self) -> PgResult<Self> {
        match self.kind {
            Kind::NegInf => return Ok(Self::zero()),
            Kind::PosInf | Kind::NaN => return Ok(self.clone()),
            _ => {}
        }
        let limit = f64::from(2 * MAX_PRECISION);
        let digits = (self.to_f64_lossy() * LOG10_E).clamp(-limit, limit);
        self.exp_rounded(result_scale(MIN_SIGNIFICANT_DIGITS - digits as i32, self.dscale))?.check_limits()
    }

    /// The exponential rounded to `scale` decimals.
    fn exp_rounded(&self, scale: i32) -> PgResult<Self> {
        self.exp_in_fixed_point(scale).map_or_else(|| self.exp_by_series(scale), Ok)
    }

    /// The exponential rounded to any number of decimals.
    pub(super) fn exp_by_series(&self, scale: i32) -> PgResult<Self> {
        let approximate = self.to_f64_lossy();
        if approximate.abs() >= MAX_EXP_ARGUMENT {
            return if approximate > 0.0 {
                Err(numeric_format_overflow_error())
            } else {
                Ok(Self::zero_with_scale(scale))
            };
        }
        let weight = (approximate * LOG10_E) as i32;
        // Halve the argument until it is small. The result is then squared the same number of times, which loses
        // digits.
        let mut halvings = 0;
        let mut size = approximate.abs();
        while size > 0.01 {
            size /= 2.0;
            halvings += 1;
        }
        let lost = (f64::from(halvings) * LOG10_2) as i32;
        let significant = (1 + weight + scale + lost).max(0) + GUARD_DIGITS;
        let mut x = self.clone();
        let mut left = halvings;
        while left > 0 {
            let step = left.min(16);
            x = x.div_small(1 << step, x.dscale.max(significant) + 20);
            left -= step;
        }
        let mut result = Self::one().add_finite(&x);
        let mut term = x.clone();
        for n in 2.. {
            term = term.mul_rounded(&x, significant + 2).div_small(n, significant + 2);
            if term.digits.is_empty() {
                break;
            }
            result = result.add_finite(&term);
        }
        for _ in 0..halvings {
            let kept = significant + 2 - result.weight * 2 * DEC_DIGITS;
            result = result.mul_rounded(&result, kept.max(0));
        }
        Ok(result.rounded(scale))
    }

    /// The natural logarithm.
    ///
    /// # Errors
    /// `2201E` for numbers that are not positive.
    pub(crate) fn ln(&self) -> PgResult<Self> {
        if self.is_finite() {
            let scale = result_scale(MIN_SIGNIFICANT_DIGITS - self.estimate_ln_weight(), self.dscale);
            return self.ln_rounded(scale)?.check_limits();
        }
        if self.kind == Kind::NegInf {
            return Err(invalid_log_error("cannot take logarithm of a negative number"));
        }
        Ok(self.clone())
    }

    /// Estimates the decimal exponent of the first digit of this number's natural logarithm. Returns 0 if the number is
    /// not positive and finite.
    fn estimate_ln_weight(&self) -> i32 {
        if self.kind != Kind::Positive || self.digits.is_empty() {
            return 0;
        }
        let (low, high) = near_one_bounds();
        if *self >= low && *self <= high {
            let distance = self.sub_finite(&Self::one());
            return match distance.digits.first() {
                Some(&digit) => distance.weight * DEC_DIGITS + f64::from(digit).log10() as i32,
                None => 0,
            };
        }
        let mut digits = f64::from(self.digits[0]);
        let mut weight = self.weight * DEC_DIGITS;
        if let Some(&second) = self.digits.get(1) {
            digits = digits * 10_000.0 + f64::from(second);
            weight -= DEC_DIGITS;
        }
        (digits.ln() + f64::from(weight) * LN_10).abs().log10() as i32
    }

    /// The natural logarithm rounded to `scale` decimals.
    fn ln_rounded(&self, scale: i32) -> PgResult<Self> {
        if self.is_zero() {
            return Err(invalid_log_error("cannot take logarithm of zero"));
        }
        if self.kind == Kind::Negative {
            return Err(invalid_log_error("cannot take logarithm of a negative number"));
        }
        // The power of ten has up to six digits, which multiply the error of ln 10.
        let kept = scale + GUARD_DIGITS + 6;
        if kept > KNOWN_LN_SCALE {
            return self.ln_by_roots(scale);
        }
        // The number is near `hundredths / 100 * 10^exponent`.
        let magnitude = approximate_log10(self);
        let exponent = (magnitude + 0.001).floor() as i32;
        let hundredths = 10f64.powf(magnitude - f64::from(exponent) + 2.0).round() as i64;
        let near = Self::from(hundredths).mul_finite(&unit_in_last_place(2 - exponent));
        let ln_near =
            known_ln(1000)?.mul_finite(&Self::from(i64::from(exponent))).add_finite(known_ln(hundredths)?);
        Ok(self.ln_of_ratio(&near, scale + GUARD_DIGITS)?.add_finite(&ln_near).rounded(scale))
    }

    /// The natural logarithm of a positive number, rounded to any number of decimals.
    fn ln_by_roots(&self, scale: i32) -> PgResult<Self> {
        // Take square roots until the argument is near one. Each root halves the logarithm.
        let (low, high) = near_one_bounds();
        let mut x = self.clone();
        let mut roots = 0;
        while x <= low || x >= high {
            x = x.sqrt_rounded(scale - x.weight * DEC_DIGITS / 2 + GUARD_DIGITS + 4)?;
            roots += 1;
        }
        let kept = scale + (f64::from(roots + 1) * LOG10_2) as i32 + GUARD_DIGITS;
        Ok(x.ln_of_ratio(&Self::one(), kept)?.mul_finite(&Self::from(1_i64 << roots)).rounded(scale))
    }

    /// Computes `ln(self / near)` with `kept` decimals, from a series that is the shorter the nearer the two are.
    fn ln_of_ratio(&self, near: &Self, kept: i32) -> PgResult<Self> {
        // ln(x / y) = 2 artanh z = 2 (z + z^3/3 + z^5/5 + ...) with z = (x - y) / (x + y).
        let z = self.sub_finite(near).div_finite(&self.add_finite(near), kept, true)?;
        let square = z.mul_rounded(&z, kept);
        let mut sum = z.clone();
        let mut power = z;
        for n in (3..).step_by(2) {
            power = power.mul_rounded(&square, kept);
            let term = power.div_small(n, kept);
            if term.digits.is_empty() {
                break;
            }
            sum = sum.add_finite(&term);
        }
        Ok(sum.add_finite(&sum))
    }

    /// The logarithm of `value` in the given base.
    ///
    /// # Errors
    /// `2201E` for arguments that are not positive, `22012` for base one.
    pub(crate) fn log(base: &Self, value: &Self) -> PgResult<Self> {
        if !base.is_finite() || !value.is_finite() {
            if base.is_nan() || value.is_nan() {
                return Ok(Self::nan());
            }
            if base.signum() < 0 || value.signum() < 0 {
                return Err(invalid_log_error("cannot take logarithm of a negative number"));
            }
            if base.signum() == 0 || value.signum() == 0 {
                return Err(invalid_log_error("cannot take logarithm of zero"));
            }
            return Ok(match (base.kind, value.kind) {
                (Kind::PosInf, Kind::PosInf) => Self::nan(),
                (Kind::PosInf, _) => Self::zero(),
                _ => Self::infinity(false),
            });
        }
        let (base_weight, value_weight) = (base.estimate_ln_weight(), value.estimate_ln_weight());
        let weight = value_weight - base_weight;
        let scale = result_scale(MIN_SIGNIFICANT_DIGITS - weight, base.dscale.max(value.dscale));
        let ln_base = base.ln_rounded((scale + weight - base_weight + GUARD_DIGITS).max(0))?;
        let ln_value = value.ln_rounded((scale + weight - value_weight + GUARD_DIGITS).max(0))?;
        ln_value.div_finite(&ln_base, scale, true)?.check_limits()
    }

    /// `self` to the power of `exponent`.
    ///
    /// # Errors
    /// `2201F` where the result is undefined or complex, `22003` when it does not fit.
    pub(crate) fn power(&self, exponent: &Self) -> PgResult<Self> {
        if !self.is_finite() || !exponent.is_finite() {
            return self.power_non_finite(exponent);
        }
        if self.is_zero() && exponent.signum() < 0 {
            return Err(invalid_power_error("zero raised to a negative power is undefined"));
        }
        if exponent.is_integral()
            && let Some(integer) = exponent.to_i64().and_then(|value| i32::try_from(value).ok())
        {
            let scale = if Behavior::RevisedArithmetic.is_enabled() {
                let weight = if self.is_zero() { 0.0 } else { f64::from(integer) * approximate_log10(self) };
                result_scale(
                    MIN_SIGNIFICANT_DIGITS.saturating_sub(weight as i32),
                    self.dscale.max(exponent.dscale),
                )
            } else {
                result_scale(MIN_SIGNIFICANT_DIGITS, self.dscale)
            };
            return self.power_integer(integer, scale)?.check_limits();
        }
        if self.is_zero() {
            return Ok(Self::zero_with_scale(MIN_SIGNIFICANT_DIGITS));
        }
        self.power_by_logarithm(exponent)?.check_limits()
    }

    /// Powers where an operand is NaN or infinite, by the rules of POSIX `pow`.
    fn power_non_finite(&self, exponent: &Self) -> PgResult<Self> {
        let is_one = *self == Self::one();
        if self.is_nan() {
            return Ok(if exponent.is_zero() { Self::one() } else { Self::nan() });
        }
        if exponent.is_nan() {
            return Ok(if is_one { Self::one() } else { Self::nan() });
        }
        let (sign, exponent_sign) = (self.signum(), exponent.signum());
        if sign == 0 && exponent_sign < 0 {
            return Err(invalid_power_error("zero raised to a negative power is undefined"));
        }
        // Infinite exponents count as (even) integers.
        if sign < 0 && exponent.is_finite() && !exponent.is_integral() {
            return Err(invalid_power_error(
                "a negative number raised to a non-integer power yields a complex result",
            ));
        }
        if is_one || exponent_sign == 0 {
            return Ok(Self::one());
        }
        if sign == 0 {
            return Ok(Self::zero());
        }
        if exponent.is_infinite() {
            let magnitude = self.clone().abs();
            if magnitude == Self::one() {
                return Ok(Self::one());
            }
            let grows = (magnitude > Self::one()) == (exponent_sign > 0);
            return Ok(if grows { Self::infinity(false) } else { Self::zero() });
        }
        if exponent_sign < 0 {
            return Ok(Self::zero());
        }
        Ok(Self::infinity(sign < 0 && exponent.is_odd()))
    }

    /// An integer power by repeated squaring, rounded to `scale` decimals.
    fn power_integer(&self, exponent: i32, scale: i32) -> PgResult<Self> {
        match exponent {
            0 => return Ok(Self::one().with_dscale(scale)),
            1 => return Ok(self.clone().rounded(scale)),
            -1 => return Self::one().div_finite(self, scale, true),
            2 => return Ok(self.mul_rounded(self, scale)),
            _ => {}
        }
        if self.digits.is_empty() {
            return if exponent < 0 { Err(division_by_zero()) } else { Ok(Self::zero_with_scale(scale)) };
        }
        let weight = f64::from(exponent) * approximate_log10(self);
        if weight > f64::from(3 * MAX_WEIGHT * DEC_DIGITS) {
            return Err(numeric_format_overflow_error());
        }
        if weight + 1.0 < f64::from(-scale) || weight + 1.0 < f64::from(-MAX_PRECISION) {
            return Ok(Self::zero_with_scale(scale));
        }
        // Keep as many significant digits as the result has, plus some for accumulated rounding error.
        let significant = 1 + scale + weight as i32 + f64::from(exponent).abs().ln() as i32 + GUARD_DIGITS;
        let mut bits = exponent.unsigned_abs();
        let mut square = self.clone();
        let mut result = if bits & 1 == 1 { self.clone() } else { Self::one() };
        let multiply = |a: &Self, b: &Self| {
            let kept = (significant - (a.weight + b.weight) * DEC_DIGITS).min(a.dscale + b.dscale).max(0);
            a.mul_rounded(b, kept)
        };
        bits >>= 1;
        while bits > 0 {
            square = multiply(&square, &square);
            if bits & 1 == 1 {
                result = multiply(&square, &result);
            }
            bits >>= 1;
            if square.weight > MAX_WEIGHT || result.weight > MAX_WEIGHT {
                return if exponent > 0 {
                    Err(numeric_format_overflow_error())
                } else {
                    Ok(Self::zero_with_scale(scale))
                };
            }
        }
        if exponent < 0 { Self::one().div_finite(&result, scale, true) } else { Ok(result.rounded(scale)) }
    }

    /// Computes a power whose exponent is not a small integer, as `e^(exponent * ln(self))`.
    fn power_by_logarithm(&self, exponent: &Self) -> PgResult<Self> {
        let negative = self.kind == Kind::Negative;
        if negative && !exponent.is_integral() {
            return Err(invalid_power_error(
                "a negative number raised to a non-integer power yields a complex result",
            ));
        }
        let base = self.clone().abs();
        let ln_weight = base.estimate_ln_weight();
        let rough_scale = (8 - ln_weight).max(0);
        let rough = base.ln_rounded(rough_scale)?.mul_rounded(exponent, rough_scale).to_f64_lossy();
        if rough.abs() > MAX_EXP_ARGUMENT * 1.003_333 {
            return if rough > 0.0 {
                Err(numeric_format_overflow_error())
            } else {
                Ok(Self::zero_with_scale(MAX_PRECISION))
            };
        }
        let weight = (rough * LOG10_E) as i32;
        let scale = result_scale(MIN_SIGNIFICANT_DIGITS - weight, self.dscale.max(exponent.dscale));
        let significant = (scale + weight).max(0);
        let kept = (significant - ln_weight + GUARD_DIGITS + 4).max(0);
        let argument = base.ln_rounded(kept)?.mul_rounded(exponent, kept);
        let result = argument.exp_rounded(scale)?;
        Ok(if negative && exponent.is_odd() { result.negated() } else { result })
    }
}

/// Returns the logarithm of `hundredths / 100`, which is from 1 to 10. Each is computed when it is first needed.
fn known_ln(hundredths: i64) -> PgResult<&'static Numeric> {
    static KNOWN: [OnceLock<Numeric>; 901] = [const { OnceLock::new() }; 901];
    let slot = &KNOWN[hundredths as usize - 100];
    if let Some(known) = slot.get() {
        return Ok(known);
    }
    let ln = Numeric::from_scaled_integer(hundredths.into(), 2).ln_by_roots(KNOWN_LN_SCALE)?;
    Ok(slot.get_or_init(|| ln))
}

/// Returns 0.9 and 1.1, the bounds within which a logarithm's argument counts as near one.
fn near_one_bounds() -> (Numeric, Numeric) {
    (Numeric::from_scaled_integer(9, 1), Numeric::from_scaled_integer(11, 1))
}

fn one_half() -> Numeric {
    Numeric::from_scaled_integer(5, 1)
}

#[cfg(test)]
mod tests {
    #[test]
    fn logarithms_and_roots_do_not_depend_on_the_method() {
        let mut bits = 1_u64;
        for case in 0..3000 {
            bits = bits.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            let text = format!("{}e{}", (bits >> (case % 64)) | 1, case % 61 - 40);
            let (number, scale) = (crate::numeric::io::parse(&text).unwrap(), case % 47);
            assert_eq!(number.ln_rounded(scale).unwrap(), number.ln_by_roots(scale).unwrap(), "{text}");
            assert_eq!(
                number.sqrt_rounded(scale).unwrap(),
                number.sqrt_rounded(120).unwrap().rounded(scale),
                "{text}"
            );
        }
    }
}
