//! Conversions for finite IEEE 754 half-precision numbers, which are represented by their bits.

/// The smallest magnitude that rounds to infinity.
pub(super) const OVERFLOW: f32 = 65520.0;
const MAX: f32 = 65504.0;
const SIGN: u16 = 1 << 15;
/// The number of subnormal half-precision magnitudes. They are the multiples of `SUBNORMAL_STEP` below
/// `SUBNORMAL_COUNT * SUBNORMAL_STEP`.
const SUBNORMALS: u16 = 1 << 10;
const STEP: f32 = 1.0 / (1 << 24) as f32;
/// How many more fraction bits an `f32` has than a half-precision number.
const SHIFT: u32 = 13;
/// The difference between the exponent biases of `f32` and half precision, shifted to the `f32` exponent field.
const BIAS: u32 = (127 - 15) << 23;

/// Rounds to the nearest half-precision number, with ties to even.
pub(super) fn from_f32(number: f32) -> u16 {
    let size = number.abs().min(MAX);
    let bits = if size < f32::from(SUBNORMALS) * STEP {
        (size / STEP).round_ties_even() as u16
    } else {
        let bits = size.to_bits() - BIAS;
        ((bits + (1 << (SHIFT - 1)) - 1 + ((bits >> SHIFT) & 1)) >> SHIFT) as u16
    };
    if number.is_sign_negative() { bits | SIGN } else { bits }
}

/// Converts a finite half-precision number to `f32`. It is written so that loops that call it can be vectorised.
#[inline]
pub(super) fn to_f32(bits: u16) -> f32 {
    let size = bits & !SIGN;
    let wide = if size < SUBNORMALS {
        (f32::from(size) * STEP).to_bits()
    } else {
        (u32::from(size) << SHIFT) + BIAS
    };
    f32::from_bits(wide | (u32::from(bits & SIGN) << 16))
}

/// Converts any half-precision number to `f32`, including infinity and NaN, which clients may send.
pub(super) fn any_to_f32(bits: u16) -> f32 {
    const INFINITY: u16 = 0x7c00;
    match bits & !SIGN {
        ..INFINITY => to_f32(bits),
        INFINITY => f32::INFINITY,
        _ => f32::NAN,
    }
}
