//! AES-256-GCM with a separate key for each message, derived from a random salt.
//!
//! No counter or other state is needed, so a crash, backtrack or copied directory cannot cause nonce reuse.

use std::fmt;

use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, Tag, UnboundKey};
use ring::hmac;

/// The length of a key.
pub const KEY_BYTES: usize = 32;
const SALT_BYTES: usize = 16;
/// The length of the trailer that encryption appends to a message: the salt and the authentication tag.
pub const TRAILER_BYTES: usize = SALT_BYTES + 16;

/// An encryption key, from which the key of each message is derived.
#[derive(Clone, Copy)]
pub struct Cipher([u8; KEY_BYTES]);

/// Decryption failed: the data was modified, belongs to a different context, or was encrypted with another key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("encrypted data fails authentication")]
pub struct AuthenticationError;

impl Cipher {
    /// Creates a cipher from a key.
    pub const fn new(key: [u8; KEY_BYTES]) -> Self {
        Self(key)
    }

    /// Creates a cipher with a random key.
    pub fn random() -> Self {
        Self(random_bytes())
    }

    /// Encrypts all but the last [`TRAILER_BYTES`] of `bytes` in place, and writes the trailer there. Decryption
    /// succeeds only with the same `context`, which is the associated data.
    ///
    /// # Panics
    /// When `bytes` is shorter than the trailer.
    pub fn encrypt(&self, context: &[u8], bytes: &mut [u8]) {
        let (message, trailer) =
            bytes.split_last_chunk_mut::<TRAILER_BYTES>().expect("there is room for a trailer");
        let salt: [u8; SALT_BYTES] = random_bytes();
        let tag =
            self.message_key(&salt).seal_in_place_separate_tag(zero_nonce(), Aad::from(context), message);
        trailer[..SALT_BYTES].copy_from_slice(&salt);
        trailer[SALT_BYTES..].copy_from_slice(tag.expect("no message has 64 GiB").as_ref());
    }

    /// Decrypts in place, and returns the message: `bytes` without the trailer.
    ///
    /// # Errors
    /// When `bytes` was not produced by [`Cipher::encrypt`] with this `context`. Its contents are then undefined.
    pub fn decrypt<'a>(
        &self,
        context: &[u8],
        bytes: &'a mut [u8],
    ) -> Result<&'a mut [u8], AuthenticationError> {
        let (message, trailer) = bytes.split_last_chunk_mut::<TRAILER_BYTES>().ok_or(AuthenticationError)?;
        let (salt, tag) = trailer.split_at(SALT_BYTES);
        let tag = Tag::try_from(tag).map_err(|_| AuthenticationError)?;
        self.message_key(salt)
            .open_in_place_separate_tag(zero_nonce(), Aad::from(context), tag, message, 0..)
            .map_err(|_| AuthenticationError)
    }

    pub(crate) fn derive(&self, label: &[u8]) -> hmac::Tag {
        hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &self.0), label)
    }

    fn message_key(&self, salt: &[u8]) -> LessSafeKey {
        LessSafeKey::new(
            UnboundKey::new(&AES_256_GCM, self.derive(salt).as_ref()).expect("SHA-256 is as long as a key"),
        )
    }
}

impl fmt::Debug for Cipher {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Cipher")
    }
}

/// Returns the all-zero nonce, which is safe because each derived key encrypts only one message.
fn zero_nonce() -> Nonce {
    Nonce::assume_unique_for_key([0; NONCE_LEN])
}

fn random_bytes<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    getrandom::fill(&mut bytes).expect("the kernel gives random numbers");
    bytes
}
