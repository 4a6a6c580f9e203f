//! Converts between `numeric` and scaled integers, on which sums and DataFusion's kernels compute.

use super::{BASE, DEC_DIGITS, Digits, Kind, Numeric};

/// The greatest scale of a number that has a form as a scaled integer.
pub const MAX_INTEGER_SCALE: u32 = 36;

/// Returns a power of ten, if it fits in 128 bits.
#[inline]
pub fn power_of_ten(exponent: u32) -> Option<i128> {
    static POWERS: [i128; 39] = {
        let (mut powers, mut at) = ([1; 39], 1);
        while at < powers.len() {
            powers[at] = 10 * powers[at - 1];
            at += 1;
        }
        powers
    };
    POWERS.get(exponent as usize).copied()
}

impl Numeric {
    /// Returns `(units, scale)` such that the number equals `units * 10^-scale` and `scale` is its display scale.
    /// Returns `None` exactly if it is not finite, its scale exceeds [`MAX_INTEGER_SCALE`], or the magnitude of `units`
    /// needs more than 127 bits.
    #[inline]
    pub fn to_scaled_integer(&self) -> Option<(i128, u32)> {
        let scale = u32::try_from(self.dscale).ok().filter(|scale| *scale <= MAX_INTEGER_SCALE)?;
        Some((self.to_scaled_i64().map(i128::from).or_else(|| self.to_scaled_i128())?, scale))
    }

    fn to_scaled_i128(&self) -> Option<i128> {
        let Some((last, high)) = self.digits.split_last() else { return self.is_finite().then_some(0) };
        let append = |high: u128, digit: &i16| high.checked_mul(BASE as u128)?.checked_add(*digit as u128);
        let high = high.iter().try_fold(0, append)?;
        let shift = (self.weight + 1 - self.digits.len() as i32) * DEC_DIGITS + self.dscale;
        let magnitude = match shift {
            0.. => append(high, last)?.checked_mul(power_of_ten(shift as u32)? as u128)?,
            // The digits below the scale are zeros.
            -3..0 => {
                let unit = 10_i16.pow(shift.unsigned_abs());
                high.checked_mul((BASE as i16 / unit) as u128)?.checked_add((last / unit) as u128)?
            }
            _ => return None,
        };
        i128::try_from(magnitude).ok().map(|units| if self.kind == Kind::Negative { -units } else { units })
    }

    /// Returns the number as a multiple of `10^-dscale`. Returns `None` if it is not finite, or has too many digits to
    /// be computed in 64 bits.
    #[inline(always)]
    pub(crate) fn to_scaled_i64(&self) -> Option<i64> {
        const POWERS_OF_TEN: [i64; 10] =
            [1, 10, 100, 1000, 10_000, 100_000, 1_000_000, 10_000_000, 100_000_000, 1_000_000_000];
        let append = |high: i64, digit: i16| high * i64::from(BASE) + i64::from(digit);
        let (whole, digit_count) = match self.digits[..] {
            [] => (0, 0),
            [a] => (i64::from(a), 1),
            [a, b] => (append(a.into(), b), 2),
            [a, b, c] => (append(append(a.into(), b), c), 3),
            [a, b, c, d] => (append(append(append(a.into(), b), c), d), 4),
            _ => return None,
        };
        let last_weight = i64::from(self.weight) + 1 - digit_count;
        // The digits below the scale are zeros, and division by a constant compiles to a multiplication.
        let units = match last_weight * i64::from(DEC_DIGITS) + i64::from(self.dscale) {
            -3 => whole / 1000,
            -2 => whole / 100,
            -1 => whole / 10,
            shift => whole.checked_mul(*POWERS_OF_TEN.get(usize::try_from(shift).ok()?)?)?,
        };
        match self.kind {
            Kind::Positive => Some(units),
            Kind::Negative => units.checked_neg(),
            Kind::NegInf | Kind::PosInf | Kind::NaN => None,
        }
    }

    /// Returns the number `units * 10^-scale`, with `scale` as its display scale.
    pub fn from_scaled_integer(units: i128, scale: i32) -> Self {
        /// Four digits. With up to three zeros appended, they still fit in 64 bits, which divide much faster.
        const CHUNK: u128 = 10_000_000_000_000_000;
        // Digits are aligned at the decimal point, so the last one may need zeros appended.
        let padding = (-scale).rem_euclid(DEC_DIGITS);
        let factor = [1, 10, 100, 1000][padding as usize];
        let (mut digits, mut first) = ([0; 16], 16);
        let mut take_digit = |rest: &mut u64| {
            first -= 1;
            digits[first] = (*rest % BASE as u64) as i16;
            *rest /= BASE as u64;
        };
        let (mut high, mut rest) = (units.unsigned_abs(), 0);
        while high >= CHUNK {
            let higher = high / CHUNK;
            (rest, high) = (rest + (high - higher * CHUNK) as u64 * factor, higher);
            (0..4).for_each(|_| take_digit(&mut rest));
        }
        rest += high as u64 * factor;
        while rest != 0 {
            take_digit(&mut rest);
        }
        let digits = &digits[first..];
        let Some(last) = digits.iter().rposition(|digit| *digit != 0) else {
            return Self::zero_with_scale(scale);
        };
        Numeric {
            kind: if units < 0 { Kind::Negative } else { Kind::Positive },
            dscale: scale,
            weight: digits.len() as i32 - 1 - (scale + padding) / DEC_DIGITS,
            digits: Digits::from(&digits[..=last]),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scaled_integers_of_every_size_and_scale_agree_with_their_text() {
        let mut bits = 1_u128;
        for case in 0..20_000_u32 {
            bits = bits.wrapping_mul(0x2360_ed05_1fc6_5da4_4385_df64_9fcc_f645).wrapping_add(1);
            let (units, scale) = (bits.cast_signed() >> (case % 128), case % (MAX_INTEGER_SCALE + 1));
            let units = units - units % power_of_ten(case % 11).unwrap();
            let parsed = crate::numeric::io::parse(&format!("{units}e-{scale}")).unwrap();
            assert_eq!(
                format!("{:?}", Numeric::from_scaled_integer(units, scale as i32)),
                format!("{parsed:?}")
            );
            assert_eq!(parsed.to_scaled_integer(), Some((units, scale)));
        }
        for text in ["NaN", "Infinity", "1e-37", "170141183460469231731687303715884105.728", "1e100"] {
            assert_eq!(crate::numeric::io::parse(text).unwrap().to_scaled_integer(), None, "{text}");
        }
    }

    #[test]
    fn scaled_integers_round_trip() {
        for text in [
            "0",
            "0.00",
            "1",
            "-1.5",
            "123456789.123456789",
            "10000",
            "0.0001",
            "-99999999.0000",
            "1e20",
            "0.25",
            "0.125",
            "7.0",
            "9999999999999999.00",
            "9999999999999999.000",
        ] {
            let number = crate::numeric::io::parse(text).unwrap();
            let (units, scale) = number.to_scaled_integer().unwrap();
            let back = Numeric::from_scaled_integer(units, scale as i32);
            assert_eq!(back.to_string(), number.to_string());
            assert_eq!(back, number);
        }
        assert_eq!(
            Numeric::from_scaled_integer(i128::MAX, 3).to_string(),
            "170141183460469231731687303715884105.727"
        );
    }
}
