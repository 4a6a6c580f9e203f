//! Conversions for finite IEEE 754 half-precision numbers, which are represented by their bits.

/// The smallest magnitude that rounds to infinity.
pub(super) const OVERFLOW_THRESHOLD: f32 = 65520.0;
const MAX_FINITE: f32 = 65504.0;
const SIGN_BIT: u16 = 1 << 15;
/// The number of subnormal half-precision magnitudes. They are the multiples of `SUBNORMAL_STEP` below
/// `SUBNORMAL_COUNT * SUBNORMAL_STEP`.
const SUBNORMAL_COUNT: u16 = 1 << 10;
const SUBNORMAL_STEP: f32 = 1.0 / (1 << 24) as f32;
/// How many more fraction bits an `f32` has than a half-precision number.
const EXTRA_FRACTION_BITS: u32 = 13;
/// The difference between the exponent biases of `f32` and half precision, shifted to the `f32` exponent field.
const EXPONENT_BIAS_DIFFERENCE: u32 = (127 - 15) << 23;

/// Rounds to the nearest half-precision number, with ties to even.
pub(super) fn from_f32(number: f32) -> u16 {
    let size = number.abs().min(MAX_FINITE);
    let bits = if size < f32::from(SUBNORMAL_COUNT) * SUBNORMAL_STEP {
        (size / SUBNORMAL_STEP).round_ties_even() as u16
    } else {
        let bits = size.to_bits() - EXPONENT_BIAS_DIFFERENCE;
        ((bits + (1 << (EXTRA_FRACTION_BITS - 1)) - 1 + ((bits >> EXTRA_FRACTION_BITS) & 1))
            >> EXTRA_FRACTION_BITS) as u16
    };
    if number.is_sign_negative() { bits | SIGN_BIT } else { bits }
}

/// Converts a finite half-precision number to `f32`. It is written so that loops that call it can be vectorised.
#[inline]
pub(super) fn to_f32(bits: u16) -> f32 {
    let size = bits & !SIGN_BIT;
    let wide = if size < SUBNORMAL_COUNT {
        (f32::from(size) * SUBNORMAL_STEP).to_bits()
    } else {
        (u32::from(size) << EXTRA_FRACTION_BITS) + EXPONENT_BIAS_DIFFERENCE
    };
    f32::from_bits(wide | (u32::from(bits & SIGN_BIT) << 16))
}

/// Converts any half-precision number to `f32`, including infinity and NaN, which clients may send.
pub(super) fn to_f32_with_non_finite(bits: u16) -> f32 {
    const INFINITY_BITS: u16 = 0x7c00;
    match bits & !SIGN_BIT {
        ..INFINITY_BITS => to_f32(bits),
        INFINITY_BITS => f32::INFINITY,
        _ => f32::NAN,
    }
}
