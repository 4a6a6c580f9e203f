//! The password schemes `$5$` and `$6$`, based on SHA-256 and SHA-512.

use super::des_crypt::BASE64_DIGITS;
use crate::calls::invalid_parameter_error;
use redoubt_error::{PgError, PgResult, Severity, code};
use redoubt_functions::{Env, interrupts};
use sha2::{Digest, Sha256, Sha512};

pub(super) const DEFAULT_ROUNDS: i64 = 5000;
pub(super) const ALLOWED_ROUNDS: std::ops::RangeInclusive<i64> = 1000..=999_999_999;
const MAX_SALT_CHARS: usize = 16;

/// Hashes a password. `setting` is the salt string, starting with the scheme prefix.
pub(super) fn crypt(password: &[u8], setting: &str, env: &dyn Env) -> PgResult<String> {
    let (scheme, mut rest) = setting.split_at(3);
    let (mut text, mut rounds) = (scheme.to_owned(), DEFAULT_ROUNDS);
    if let Some(option) = rest.strip_prefix("rounds=") {
        let parsed =
            option.split_once('$').and_then(|(number, salt)| Some((number.parse::<i64>().ok()?, salt)));
        let (asked, salt) =
            parsed.ok_or_else(|| PgError::new(code::SYNTAX_ERROR, "could not parse salt options"))?;
        (rounds, rest) = (asked.clamp(*ALLOWED_ROUNDS.start(), *ALLOWED_ROUNDS.end()), salt);
        if asked != rounds {
            let how = if asked < rounds { "is below" } else { "exceeds maximum" };
            let message = format!("rounds={asked} {how} supported value ({rounds}), using {rounds} instead");
            env.send_notice(PgError::report(Severity::Notice, code::NUMERIC_VALUE_OUT_OF_RANGE, message));
        }
        text += &format!("rounds={rounds}$");
    }
    let salt: String =
        rest.chars().take(MAX_SALT_CHARS).skip_while(|c| *c == '$').take_while(|c| *c != '$').collect();
    if let Some(wrong) = salt.chars().find(|c| !c.is_ascii_alphanumeric() && !"./".contains(*c)) {
        return Err(invalid_parameter_error(format!("invalid character in salt string: \"{wrong}\"")));
    }
    let digits = match scheme {
        "$5$" => encode_hash(&compute_sha_crypt::<Sha256>(password, salt.as_bytes(), rounds)?, 2),
        _ => encode_hash(&compute_sha_crypt::<Sha512>(password, salt.as_bytes(), rounds)?, 1),
    };
    Ok(format!("{text}{salt}${digits}"))
}

fn compute_sha_crypt<D: Digest>(password: &[u8], salt: &[u8], rounds: i64) -> PgResult<Vec<u8>> {
    let stretched = |bytes: &[u8], length| Vec::from_iter(bytes.iter().copied().cycle().take(length));
    let other = digest::<D>([password, salt, password])?;
    let length_bits = (0..usize::BITS).map(|shift| password.len() >> shift).take_while(|rest| *rest != 0);
    let by_bits = length_bits.map(|rest| if rest & 1 == 1 { &other[..] } else { password });
    let mut hash =
        digest::<D>([password, salt, &stretched(&other, password.len())].into_iter().chain(by_bits))?;
    let password = stretched(&digest::<D>(std::iter::repeat_n(password, password.len()))?, password.len());
    let salt = stretched(&digest::<D>(std::iter::repeat_n(salt, 16 + usize::from(hash[0])))?, salt.len());
    for round in 0..rounds {
        let (first, last) =
            if round % 2 == 1 { (&password[..], &hash[..]) } else { (&hash[..], &password[..]) };
        let unless_every = |nth: i64, part| if round % nth == 0 { &[][..] } else { part };
        hash = digest::<D>([first, unless_every(3, &salt[..]), unless_every(7, &password[..]), last])?;
    }
    Ok(hash)
}

fn digest<'a, D: Digest>(parts: impl IntoIterator<Item = &'a [u8]>) -> PgResult<Vec<u8>> {
    let state = parts
        .into_iter()
        .try_fold(D::new(), |state, part| interrupts::check().map(|()| state.chain_update(part)))?;
    Ok(state.finalize().to_vec())
}

/// Encodes a hash in base 64, in groups of three bytes. Each group takes one byte from each third of the hash. The
/// order of the thirds rotates by `turn` from one group to the next. Each group is written least significant digit
/// first.
fn encode_hash(hash: &[u8], turn: usize) -> String {
    let third = hash.len() / 3;
    let groups =
        (0..third).map(|at| Vec::from_iter((0..3).map(|part| hash[at + third * ((part + at * turn) % 3)])));
    let digits =
        groups.chain([hash[3 * third..].iter().rev().copied().collect()]).flat_map(|group: Vec<u8>| {
            let number = group.iter().fold(0, |number: usize, byte| number << 8 | usize::from(*byte));
            (0..=group.len()).map(move |at| char::from(BASE64_DIGITS[(number >> (6 * at)) & 63]))
        });
    digits.collect()
}
