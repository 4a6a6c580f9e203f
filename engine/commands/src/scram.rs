//! SCRAM-SHA-256 password verifiers (RFC 5802, RFC 7677), in the format stored in `pg_authid.rolpassword`:
//! `SCRAM-SHA-256$<iterations>:<salt>$<stored key>:<server key>`.
//!
//! The primitives are public so that the front end can use them to authenticate clients.

use base64::Engine;
use base64::engine::general_purpose::{GeneralPurpose, PAD};
use redoubt_error::{PgError, PgResult};
use ring::pbkdf2;
use sha2::{Digest, Sha256};
use std::borrow::Cow;
use std::num::NonZeroU32;

/// The size in bytes of a SHA-256 hash, and of each key.
pub const KEY_BYTES: usize = 32;
/// The size in bytes of the salt for new passwords.
pub const SALT_BYTES: usize = 16;
/// The Base64 codec. Like PostgreSQL, it ignores the unused bits of the last digit.
const BASE64: GeneralPurpose =
    GeneralPurpose::new(&base64::alphabet::STANDARD, PAD.with_decode_allow_trailing_bits(true));
const VERIFIER_PREFIX: &str = "SCRAM-SHA-256$";

/// A parsed SCRAM verifier.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Verifier {
    /// The number of key derivation iterations.
    pub iterations: u32,
    /// The salt of the key derivation.
    pub salt: Vec<u8>,
    /// The hash of the client key, used to verify the client's proof.
    pub stored_key: [u8; KEY_BYTES],
    /// The key with which the server proves its identity to the client.
    pub server_key: [u8; KEY_BYTES],
}

impl Verifier {
    /// Whether this verifier matches the password. The password is tried with and without SASLprep, because Redoubt
    /// releases before 0.3.0 did not apply SASLprep.
    pub fn matches_password(&self, password: &str, is_same: fn(&[u8], &[u8]) -> bool) -> bool {
        let fits = |form: &str| {
            is_same(
                &Verifier::from_password(form, self.salt.clone(), self.iterations).stored_key,
                &self.stored_key,
            )
        };
        let prepared = saslprep(password);
        fits(&prepared) || prepared != password && fits(password)
    }

    /// Computes the verifier of a password, without applying SASLprep.
    pub fn from_password(password: &str, salt: Vec<u8>, iterations: u32) -> Verifier {
        let salted = derive_salted_password(password.as_bytes(), &salt, iterations);
        let client_key = hmac(&salted, &[b"Client Key"]);
        Verifier {
            iterations,
            salt,
            stored_key: Sha256::digest(client_key).into(),
            server_key: hmac(&salted, &[b"Server Key"]),
        }
    }

    /// Parses a stored verifier. Returns `None` if the text is not one.
    pub fn parse(text: &str) -> Option<Verifier> {
        let (parameters, keys) = text.strip_prefix(VERIFIER_PREFIX)?.split_once('$')?;
        let (iterations, salt) = parameters.split_once(':')?;
        let (stored, server) = keys.split_once(':')?;
        let iterations = iterations.parse().ok().filter(|count| *count > 0)?;
        let key = |text| <[u8; KEY_BYTES]>::try_from(from_base64(text)?).ok();
        Some(Verifier {
            iterations,
            salt: from_base64(salt)?,
            stored_key: key(stored)?,
            server_key: key(server)?,
        })
    }
}

impl std::fmt::Display for Verifier {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let (salt, stored) = (to_base64(&self.salt), to_base64(&self.stored_key));
        write!(f, "{VERIFIER_PREFIX}{}:{salt}${stored}:{}", self.iterations, to_base64(&self.server_key))
    }
}

/// Returns the value to store for a password: its SCRAM verifier, or the text itself if it is already a verifier or an
/// MD5 hash. If `md5_for` gives the role's name, the password is hashed with MD5 instead.
///
/// # Errors
/// `XX000` if random numbers are unavailable.
pub fn stored_password(password: &str, md5_for: Option<&str>, iterations: u32) -> PgResult<String> {
    if Verifier::parse(password).is_some() || is_md5_hash(password) {
        return Ok(password.to_string());
    }
    if let Some(role) = md5_for {
        return Ok(md5_password_hash(password, role.as_bytes()));
    }
    let mut salt = vec![0; SALT_BYTES];
    getrandom::fill(&mut salt)
        .map_err(|error| PgError::internal(format!("could not generate random numbers: {error}")))?;
    Ok(Verifier::from_password(&saslprep(password), salt, iterations).to_string())
}

/// Normalizes a password with SASLprep (RFC 4013), as clients do. As in PostgreSQL, a password that cannot be
/// normalized is used unchanged.
fn saslprep(password: &str) -> Cow<'_, str> {
    stringprep::saslprep(password).ok().filter(|prepared| !prepared.is_empty()).unwrap_or(password.into())
}

/// Whether the text is the empty password, in plain text or hashed. A SCRAM verifier with a very high iteration count
/// is not tested.
pub(crate) fn is_empty_password(text: &str, role: &str) -> bool {
    const MAX_CHECKED_ITERATIONS: u32 = 100_000;
    match Verifier::parse(text).filter(|given| given.iterations <= MAX_CHECKED_ITERATIONS) {
        Some(given) => {
            Verifier::from_password("", given.salt, given.iterations).stored_key == given.stored_key
        }
        None => text.is_empty() || text == md5_password_hash("", role.as_bytes()),
    }
}

/// Returns `md5` followed by the hexadecimal MD5 hash of a secret and a salt.
pub fn md5_password_hash(secret: &str, salt: &[u8]) -> String {
    let hash = md5::Md5::new().chain_update(secret).chain_update(salt).finalize();
    format!("md5{:032x}", u128::from_be_bytes(hash.into()))
}

/// Whether the text is an MD5 hash in PostgreSQL's stored format.
pub fn is_md5_hash(text: &str) -> bool {
    text.strip_prefix("md5").is_some_and(|hex| {
        hex.len() == 32 && hex.bytes().all(|byte| byte.is_ascii_digit() || (b'a'..=b'f').contains(&byte))
    })
}

/// Computes the HMAC-SHA-256 of the concatenated parts (RFC 2104).
pub fn hmac(key: &[u8], parts: &[&[u8]]) -> [u8; KEY_BYTES] {
    let mut context = ring::hmac::Context::with_key(&ring::hmac::Key::new(ring::hmac::HMAC_SHA256, key));
    parts.iter().for_each(|part| context.update(part));
    context.sign().as_ref().try_into().expect("SHA-256 has 32 bytes")
}

/// Derives the salted password, which is RFC 5802's function `Hi`: PBKDF2 with HMAC-SHA-256 and one block of output
/// (RFC 8018).
pub fn derive_salted_password(password: &[u8], salt: &[u8], iterations: u32) -> [u8; KEY_BYTES] {
    let iterations = NonZeroU32::new(iterations).unwrap_or(NonZeroU32::MIN);
    let mut key = [0; KEY_BYTES];
    pbkdf2::derive(pbkdf2::PBKDF2_HMAC_SHA256, iterations, salt, password, &mut key);
    key
}

/// Encodes bytes as Base64 with padding (RFC 4648).
pub fn to_base64(bytes: &[u8]) -> String {
    BASE64.encode(bytes)
}

/// Decodes Base64 with padding. Returns `None` for invalid input.
pub fn from_base64(text: &str) -> Option<Vec<u8>> {
    BASE64.decode(text).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks the derived keys against the example in RFC 7677, section 3.
    #[test]
    fn keys_match_the_rfc_example() {
        let salt = from_base64("W22ZaJ0SNY7soEsUEjb6gQ==").unwrap();
        let verifier = Verifier::from_password("pencil", salt, 4096);
        assert_eq!(to_base64(&verifier.stored_key), "WG5d8oPm3OtcPnkdi4Uo7BkeZkBFzpcXkuLmtbsT4qY=");
        assert_eq!(to_base64(&verifier.server_key), "wfPLwcE6nTWhTAmQ7tl2KeoiWGPlZqQxSrmfPwDl2dU=");
        assert_eq!(Verifier::parse(&verifier.to_string()), Some(verifier));
    }

    #[test]
    fn verifiers_with_and_without_saslprep_accept_their_password() {
        let accepts = |stored, given| {
            Verifier::from_password(stored, vec![1], 2).matches_password(given, |a, b| a == b)
        };
        assert!(accepts("IX", "\u{2168}") && accepts("\u{2168}", "\u{2168}") && !accepts("X", "\u{2168}"));
    }

    #[test]
    fn parse_rejects_text_that_is_not_a_verifier() {
        for text in ["", "pencil", "SCRAM-SHA-256$4096:AAAA$AAAA:AAAA", "SCRAM-SHA-256$x:AAAA$A:B"] {
            assert_eq!(Verifier::parse(text), None, "{text}");
        }
        assert!(is_md5_hash("md5c4ca4238a0b923820dcc509a6f75849b"));
        assert!(!is_md5_hash("md5C4CA4238A0B923820DCC509A6F75849B"));
    }

    #[test]
    fn base64_round_trips() {
        for (bytes, text) in
            [(&b""[..], ""), (b"f", "Zg=="), (b"fo", "Zm8="), (b"foo", "Zm9v"), (b"foob", "Zm9vYg==")]
        {
            assert_eq!(to_base64(bytes), text);
            assert_eq!(from_base64(text).as_deref(), Some(bytes));
        }
        assert_eq!(from_base64("Zg="), None);
        assert_eq!(from_base64("Z==="), None);
        assert_eq!(from_base64("Z*=="), None);
    }
}
