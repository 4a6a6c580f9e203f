//! The exponential in binary fixed point, for results of ordinary precision.

use super::{BASE, Kind, Numeric, power_of_ten};

/// The number of bits after the binary point. The rest hold a sign and an argument of up to four decimal digits.
const FRACTION_BITS: u32 = 112;
const ONE: u128 = 1 << FRACTION_BITS;
const LN_10: i128 = 0x2_4d76_3776_aaa2_b05b_a95b_58ae_0b4c;
/// The argument is halved this many times, which leaves it below 0.01.
const HALVINGS: u32 = 8;
/// The reciprocals of the factorials, up to the last term of the series that is not 0 for such an argument.
const COEFFICIENTS: [u128; 13] = {
    let (mut all, mut at) = ([ONE; 13], 1);
    while at < all.len() {
        all[at] = all[at - 1] / at as u128;
        at += 1;
    }
    all
};
/// The most digits that a result may have after its first. The relative error is below 10^-29, and so the error is
/// below a millionth of the last digit.
const MAX_FURTHER_DIGITS: u32 = 22;
/// The bits that are computed beyond the result's last digit. The error is less than the last of them.
const ROUNDING_BITS: u32 = 16;

impl Numeric {
    /// The exponential of a finite number, rounded to `scale` decimals. Returns `None` if the result has too many
    /// digits, or is too near the middle between two results to be rounded with certainty.
    pub(super) fn exp_in_fixed_point(&self, scale: i32) -> Option<Self> {
        // e^x = 10^exponent * e^rest
        let argument = self.to_fixed_point()?;
        let exponent = argument.div_euclid(LN_10);
        let further_digits = u32::try_from(exponent + i128::from(scale)).ok();
        let unit = power_of_ten(further_digits.filter(|digits| *digits <= MAX_FURTHER_DIGITS)?)?;
        let small = (argument - exponent * LN_10).cast_unsigned() >> HALVINGS;
        let root = COEFFICIENTS.iter().rev().fold(0, |sum, coefficient| multiply(sum, small) + coefficient);
        let mantissa = (0..HALVINGS).fold(root, |root, _| multiply(root, root));
        let rounded = multiply(mantissa, unit.cast_unsigned() << ROUNDING_BITS) + (1 << (ROUNDING_BITS - 1));
        let is_certain = (rounded - 2) >> ROUNDING_BITS == (rounded + 2) >> ROUNDING_BITS;
        is_certain.then(|| Self::from_scaled_integer((rounded >> ROUNDING_BITS).cast_signed(), scale))
    }

    /// Converts a number whose magnitude is below 10000.
    fn to_fixed_point(&self) -> Option<i128> {
        let leading_zeros = usize::try_from(-self.weight).ok()?;
        let digits = self.digits.iter().rev().copied().chain(std::iter::repeat_n(0, leading_zeros));
        let magnitude = digits
            .fold(0, |lower, digit| lower / BASE as u128 + ((digit as u128) << FRACTION_BITS))
            .cast_signed();
        Some(if self.kind == Kind::Negative { -magnitude } else { magnitude })
    }
}

/// Multiplies two fixed-point numbers below 16.
fn multiply(a: u128, b: u128) -> u128 {
    const HALF: u32 = FRACTION_BITS / 2;
    let split = |whole: u128| (u128::from((whole >> HALF) as u64), whole & ((1 << HALF) - 1));
    let ((a_high, a_low), (b_high, b_low)) = (split(a), split(b));
    a_high * b_high + ((a_high * b_low + a_low * b_high + ((a_low * b_low) >> HALF)) >> HALF)
}

#[cfg(test)]
mod tests {
    use crate::numeric::io::parse;
    use std::f64::consts::LOG10_E;

    #[test]
    fn exponentials_do_not_depend_on_the_method() {
        let (mut bits, mut computed) = (1_i64, 0);
        for case in 0..4000 {
            bits = bits.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            let digits = 1 + case % 18;
            let text = format!("{}e{}", bits % 10_i64.pow(digits as u32), 3 - digits - case % 7);
            let number = parse(&text).unwrap();
            let scale = (case % 23 - (number.to_f64_lossy() * LOG10_E).floor() as i32).max(0);
            if let Some(found) = number.exp_in_fixed_point(scale) {
                let expected = number.exp_by_series(scale + 20).unwrap().rounded(scale);
                assert_eq!(found.to_string(), expected.to_string(), "{text}");
                computed += 1;
            }
        }
        assert!(computed > 3500, "{computed}");
    }

    #[test]
    fn a_result_near_a_rounding_boundary_is_left_to_the_series() {
        // This is ln 1.5, cut off.
        assert!(parse("0.405465108108164381978").unwrap().exp_in_fixed_point(0).is_none());
        assert!(parse("0.405").unwrap().exp_in_fixed_point(0).is_some());
    }
}
