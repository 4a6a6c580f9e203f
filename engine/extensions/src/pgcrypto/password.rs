//! Password hashing with `crypt` and `gen_salt`: bcrypt, and the schemes based on MD5, SHA-2 and DES.

use super::des_crypt::{self, BASE64_DIGITS};
use super::{pgcrypto_error, sha_crypt};
use crate::calls::{invalid_parameter_error, random_bytes, scalar};
use crate::definition::ExtensionDefinition;
use base64::engine::general_purpose::{GeneralPurpose, NO_PAD};
use base64::{Engine, alphabet};
use blowfish::Blowfish;
use md5::{Digest, Md5};
use redoubt_error::{PgError, PgResult};
use redoubt_functions::{Env, interrupts};
use redoubt_version::Behavior;
use std::ops::RangeInclusive;

const BCRYPT_BASE64: GeneralPurpose =
    GeneralPurpose::new(&alphabet::BCRYPT, NO_PAD.with_decode_allow_trailing_bits(true));
const CRYPT_BASE64: GeneralPurpose = GeneralPurpose::new(&alphabet::CRYPT, NO_PAD);
const BCRYPT_COSTS: RangeInclusive<i32> = 4..=31;
const DEFAULT_BCRYPT_COST: i32 = 6;
const DEFAULT_XDES_ROUNDS: i32 = 725;
const MD5_ROUNDS: i32 = 1000;

pub(super) fn define_objects(x: &mut ExtensionDefinition) {
    x.function(
        "crypt(text, text) text",
        scalar!(ctx, |password: &str, salt: &str| crypt(password.as_bytes(), salt, ctx.env)),
    );
    x.function("gen_salt(text) text", scalar!(|scheme: &str| gen_salt(scheme, 0))).volatile();
    x.function("gen_salt(text, int4) text", scalar!(|scheme: &str, cost: i32| gen_salt(scheme, cost)))
        .volatile();
}

fn gen_salt(scheme: &str, cost: i32) -> PgResult<String> {
    match &*scheme.to_ascii_lowercase() {
        "bf" if cost == 0 => gen_salt(scheme, DEFAULT_BCRYPT_COST),
        "bf" if BCRYPT_COSTS.contains(&cost) => {
            Ok(format!("$2a${cost:02}${}", BCRYPT_BASE64.encode(random_bytes::<16>()?)))
        }
        "des" => Ok(CRYPT_BASE64.encode(random_bytes::<3>()?)[..2].into()),
        "xdes" if cost == 0 => gen_salt(scheme, DEFAULT_XDES_ROUNDS),
        // The iteration count must be odd, because an even count would reveal weak DES keys.
        "xdes" if (1..1 << 24).contains(&cost) && cost % 2 == 1 => {
            let rounds: String =
                (0..4).map(|at| char::from(BASE64_DIGITS[(cost >> (6 * at)) as usize & 63])).collect();
            Ok(format!("_{rounds}{}", CRYPT_BASE64.encode(random_bytes::<3>()?)))
        }
        "bf" | "xdes" => Err(invalid_parameter_error("gen_salt: Incorrect number of rounds")),
        "md5" => Ok(format!("$1${}", CRYPT_BASE64.encode(random_bytes::<6>()?))),
        name @ ("sha256crypt" | "sha512crypt") if Behavior::ShaCrypt.is_enabled() => {
            let rounds = if cost == 0 { sha_crypt::DEFAULT_ROUNDS } else { cost.into() };
            if !sha_crypt::ALLOWED_ROUNDS.contains(&rounds) {
                return Err(invalid_parameter_error("gen_salt: Incorrect number of rounds"));
            }
            let id = if name == "sha256crypt" { 5 } else { 6 };
            Ok(format!("${id}$rounds={rounds}${}", CRYPT_BASE64.encode(random_bytes::<12>()?)))
        }
        _ => Err(invalid_parameter_error("gen_salt: Unknown salt algorithm")),
    }
}

fn crypt(password: &[u8], salt: &str, env: &dyn Env) -> PgResult<String> {
    match salt.as_bytes() {
        [b'$', b'2', b'a', b'$', ..] => bcrypt(password, &salt[4..]),
        [b'$', b'2', ..] => Err(PgError::unsupported("crypt with a variant of bcrypt other than 2a")),
        [b'$', b'1', b'$', ..] => md5_crypt(password, &salt[3..]),
        [b'$', b'5' | b'6', b'$', ..] if Behavior::ShaCrypt.is_enabled() => {
            sha_crypt::crypt(password, salt, env)
        }
        [b'_', ..] => {
            let setting = salt.get(..9).ok_or_else(invalid_salt_error)?;
            let (rounds, salt) = setting.as_bytes()[1..].split_at(4);
            match des_crypt::decode_base64_number(rounds) {
                0 => Err(pgcrypto_error("crypt(3) returned NULL")),
                rounds => Ok(format!("{setting}{}", des_crypt::extended_crypt(password, salt, rounds)?)),
            }
        }
        _ => {
            let salt = salt.get(..2).ok_or_else(invalid_salt_error)?;
            Ok(format!("{salt}{}", des_crypt::traditional_crypt(password, salt.as_bytes())?))
        }
    }
}

fn invalid_salt_error() -> PgError {
    invalid_parameter_error("invalid salt")
}

/// Computes a bcrypt hash. The `bcrypt` crate runs the same `blowfish` rounds, but is not used because it cannot be
/// cancelled, and a high cost takes days.
fn bcrypt(password: &[u8], setting: &str) -> PgResult<String> {
    let (cost, salt) =
        setting.split_once('$').filter(|(cost, _)| cost.len() == 2).ok_or_else(invalid_salt_error)?;
    let cost = cost.parse().ok().filter(|cost| BCRYPT_COSTS.contains(cost)).ok_or_else(invalid_salt_error)?;
    let salt =
        salt.get(..22).and_then(|salt| BCRYPT_BASE64.decode(salt).ok()).ok_or_else(invalid_salt_error)?;
    let key: Vec<u8> = password.iter().copied().chain([0]).take(72).collect();
    let mut state = Blowfish::bc_init_state();
    state.salted_expand_key(&salt, &key);
    for _ in 0..1_u32 << cost {
        interrupts::check()?;
        state.bc_expand_key(&key);
        state.bc_expand_key(&salt);
    }
    let mut hash = Vec::new();
    for block in b"OrpheanBeholderScryDoubt".as_chunks().0.as_chunks().0 {
        let words = (0..64).fold(block.map(u32::from_be_bytes), |words, _| state.bc_encrypt(words));
        hash.extend(words.into_iter().flat_map(u32::to_be_bytes));
    }
    Ok(format!("$2a${cost:02}${}{}", BCRYPT_BASE64.encode(salt), BCRYPT_BASE64.encode(&hash[..23])))
}

fn md5_crypt(password: &[u8], setting: &str) -> PgResult<String> {
    let salt_text =
        setting.get(..setting.find('$').unwrap_or(setting.len()).min(8)).ok_or_else(invalid_salt_error)?;
    let salt = salt_text.as_bytes();
    let digest = |parts: &[&[u8]]| parts.iter().fold(Md5::new(), Md5::chain_update).finalize();
    let mut filler: Vec<u8> =
        digest(&[password, salt, password]).iter().copied().cycle().take(password.len()).collect();
    let length_bits = (0..usize::BITS).map(|shift| password.len() >> shift).take_while(|rest| *rest != 0);
    filler.extend(length_bits.map(|rest| if rest & 1 == 1 { 0 } else { password[0] }));
    let mut hash = digest(&[password, b"$1$", salt, &filler]);
    for round in 0..MD5_ROUNDS {
        interrupts::check()?;
        let (first, last) = if round % 2 == 1 { (password, &hash[..]) } else { (&hash[..], password) };
        let unless_every = |nth: i32, part| if round % nth == 0 { &[][..] } else { part };
        hash = digest(&[first, unless_every(3, salt), unless_every(7, password), last]);
    }
    // The MD5 scheme outputs the bytes in its own fixed order, least significant digit first.
    let shuffled = [11, 4, 10, 5, 3, 9, 15, 2, 8, 14, 1, 7, 13, 0, 6, 12].map(|at: usize| hash[at]);
    let digits: String =
        CRYPT_BASE64.encode([&[0, 0][..], &shuffled].concat()).chars().rev().take(22).collect();
    Ok(format!("$1${salt_text}${digits}"))
}
