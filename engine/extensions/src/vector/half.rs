//! Finite numbers in IEEE 754 half precision, by their bits.

/// The least size that rounds to infinity.
pub(super) const OVERFLOW: f32 = 65520.0;
const MAX: f32 = 65504.0;
const SIGN: u16 = 1 << 15;
/// Subnormal numbers are the multiples of `STEP` below `SUBNORMALS` times it.
const SUBNORMALS: u16 = 1 << 10;
const STEP: f32 = 1.0 / (1 << 24) as f32;
/// How many more bits the fraction of an `f32` has,
const SHIFT: u32 = 13;
/// and how much more bias its exponent.
const BIAS: u32 = (127 - 15) << 23;

/// The nearest, with ties to even.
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

/// Loops over it can be vectorised.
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

/// Also for infinity and NaN, which clients may send.
pub(super) fn any_to_f32(bits: u16) -> f32 {
    const INFINITY: u16 = 0x7c00;
    match bits & !SIGN {
        ..INFINITY => to_f32(bits),
        INFINITY => f32::INFINITY,
        _ => f32::NAN,
    }
}
