//! The traditional and extended DES (FIPS 46-3) schemes of `crypt`. The salt modifies the cipher itself, so a library's
//! DES cannot be used.

use redoubt_error::PgResult;
use redoubt_functions::interrupts;

pub(super) const BASE64_DIGITS: &[u8; 64] =
    b"./0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";
const TRADITIONAL_ROUNDS: u32 = 25;

#[rustfmt::skip]
const PERMUTED_CHOICE_1: [u8; 56] = [
    57, 49, 41, 33, 25, 17, 9, 1, 58, 50, 42, 34, 26, 18, 10, 2, 59, 51, 43, 35, 27, 19, 11, 3, 60, 52, 44, 36,
    63, 55, 47, 39, 31, 23, 15, 7, 62, 54, 46, 38, 30, 22, 14, 6, 61, 53, 45, 37, 29, 21, 13, 5, 28, 20, 12, 4,
];
#[rustfmt::skip]
const PERMUTED_CHOICE_2: [u8; 48] = [
    14, 17, 11, 24, 1, 5, 3, 28, 15, 6, 21, 10, 23, 19, 12, 4, 26, 8, 16, 7, 27, 20, 13, 2,
    41, 52, 31, 37, 47, 55, 30, 40, 51, 45, 33, 48, 44, 49, 39, 56, 34, 53, 46, 42, 50, 36, 29, 32,
];
#[rustfmt::skip]
const P_BOX: [u8; 32] = [
    16, 7, 20, 21, 29, 12, 28, 17, 1, 15, 23, 26, 5, 18, 31, 10, 2, 8, 24, 14, 32, 27, 3, 9, 19, 13, 30, 6, 22, 11, 4, 25,
];
/// The DES S-boxes. Each number is one row of a box, and each hexadecimal digit one column.
#[rustfmt::skip]
const S_BOXES: [[u64; 4]; 8] = [
    [0xe4d1_2fb8_3a6c_5907, 0x0f74_e2d1_a6cb_9538, 0x41e8_d62b_fc97_3a50, 0xfc82_4917_5b3e_a06d],
    [0xf18e_6b34_972d_c05a, 0x3d47_f28e_c01a_69b5, 0x0e7b_a4d1_58c6_932f, 0xd8a1_3f42_b67c_05e9],
    [0xa09e_63f5_1dc7_b428, 0xd709_346a_285e_cbf1, 0xd649_8f30_b12c_5ae7, 0x1ad0_6987_4fe3_b52c],
    [0x7de3_069a_1285_bc4f, 0xd8b5_6f03_472c_1ae9, 0xa690_cb7d_f13e_5284, 0x3f06_a1d8_945b_c72e],
    [0x2c41_7ab6_853f_d0e9, 0xeb2c_47d1_50fa_3986, 0x421b_ad78_f9c5_630e, 0xb8c7_1e2d_6f09_a453],
    [0xc1af_9268_0d34_e75b, 0xaf42_7c95_61de_0b38, 0x9ef5_28c3_704a_1db6, 0x432c_95fa_be17_608d],
    [0x4b2e_f08d_3c97_5a61, 0xd0b7_491a_e35c_2f86, 0x14bd_c37e_af68_0592, 0x6bd8_14a7_950f_e23c],
    [0xd284_6fb1_a93e_50c7, 0x1fd8_a374_c56b_0e92, 0x7b41_9ce2_06ad_f358, 0x21e7_4a8d_fc90_356b],
];

/// Computes a traditional DES hash, which has a two-digit salt.
pub(super) fn traditional_crypt(password: &[u8], salt: &[u8]) -> PgResult<String> {
    Ok(encode_block(encrypt(password_to_key(password), 0, decode_base64_number(salt), TRADITIONAL_ROUNDS)?))
}

/// Computes an extended DES hash, which uses the whole password and a four-digit salt.
pub(super) fn extended_crypt(password: &[u8], salt: &[u8], rounds: u32) -> PgResult<String> {
    let fold = |key, part| encrypt(key, key, 0, 1).map(|block| block ^ password_to_key(part));
    let key = password.chunks(8).skip(1).try_fold(password_to_key(password), fold)?;
    Ok(encode_block(encrypt(key, 0, decode_base64_number(salt), rounds)?))
}

/// Decodes a base-64 number, least significant digit first. An invalid digit counts as 0.
pub(super) fn decode_base64_number(digits: &[u8]) -> u32 {
    let value = |digit| BASE64_DIGITS.iter().position(|known| known == digit).unwrap_or(0) as u32;
    digits.iter().rfold(0, |number, digit| number << 6 | value(digit))
}

fn password_to_key(password: &[u8]) -> u64 {
    u64::from_be_bytes(std::array::from_fn(|at| password.get(at).map_or(0, |byte| byte << 1)))
}

fn encode_block(block: u64) -> String {
    (0..11)
        .rev()
        .map(|at| char::from(BASE64_DIGITS[(u128::from(block) << 2 >> (6 * at)) as usize & 63]))
        .collect()
}

/// Selects and permutes bits by a DES table. Positions count from 1 at the most significant of `width` bits.
fn permute(bits: u64, width: u8, places: &[u8]) -> u64 {
    places.iter().fold(0, |out, place| out << 1 | bits >> (width - place) & 1)
}

fn encrypt(key: u64, block: u64, salt: u32, rounds: u32) -> PgResult<u64> {
    let key = permute(key, 64, &PERMUTED_CHOICE_1);
    let turned = |half: u64, by: u32| (half << by | half >> (28 - by)) & 0xfff_ffff;
    let subkeys = [1, 2, 4, 6, 8, 10, 12, 14, 15, 17, 19, 21, 23, 25, 27, 28].map(|by| {
        permute(turned(key >> 28, by) << 28 | turned(key & 0xfff_ffff, by), 56, &PERMUTED_CHOICE_2)
    });
    let initial: [u8; 64] =
        std::array::from_fn(|at| [58, 60, 62, 64, 57, 59, 61, 63][at / 8] - 8 * (at % 8) as u8);
    let (mut state, swapped) = (permute(block, 64, &initial), u64::from(salt.reverse_bits() >> 8));
    for _ in 0..rounds {
        interrupts::check()?;
        let step =
            |state: u64, subkey: &u64| state << 32 | state >> 32 ^ feistel(state as u32, *subkey, swapped);
        state = subkeys.iter().fold(state, step).rotate_left(32);
    }
    Ok(initial.iter().zip((0..64).rev()).fold(0, |out, (place, at)| out | (state >> at & 1) << (64 - place)))
}

/// The DES round function. `swapped` is the mask of bits that the salt exchanges between the two halves of the expanded
/// block.
fn feistel(half: u32, subkey: u64, swapped: u64) -> u64 {
    let expanded = (0..8).fold(0, |out, at| out << 6 | u64::from(half.rotate_left(4 * at + 5) & 63));
    let differing = (expanded ^ expanded >> 24) & swapped;
    let mixed = expanded ^ differing ^ differing << 24 ^ subkey;
    let substituted = S_BOXES.iter().zip((0..8).rev()).fold(0, |out, (rows, at)| {
        let six = mixed >> (6 * at) & 63;
        out << 4 | rows[(six >> 4 & 2 | six & 1) as usize] >> (60 - 4 * (six >> 1 & 15)) & 15
    });
    permute(substituted, 32, &P_BOX)
}
