//! AES-256-GCM with a key of its own for each message, derived from a random salt.
//!
//! Nothing has to be counted or remembered, so no crash, backtrack or copied directory can make a nonce come twice.

use std::fmt;

use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, Tag, UnboundKey};
use ring::hmac;

/// Bytes of a key.
pub const KEY_BYTES: usize = 32;
const SALT_BYTES: usize = 16;
/// What encryption adds behind a message: salt and tag.
pub const TRAILER_BYTES: usize = SALT_BYTES + 16;

/// A key.
#[derive(Clone, Copy)]
pub struct Cipher([u8; KEY_BYTES]);

/// The bytes were changed, belong to another place, or were encrypted with another key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("encrypted data fails authentication")]
pub struct NotAuthentic;

impl Cipher {
    /// The cipher with this key.
    pub const fn new(key: [u8; KEY_BYTES]) -> Self {
        Self(key)
    }

    /// A new key.
    pub fn random() -> Self {
        Self(random())
    }

    /// Encrypts all but the last [`TRAILER_BYTES`] of `bytes`, and writes the trailer there. It decrypts for the same `place` only.
    ///
    /// # Panics
    /// When there is no room for the trailer.
    pub fn encrypt(&self, place: &[u8], bytes: &mut [u8]) {
        let (message, trailer) =
            bytes.split_last_chunk_mut::<TRAILER_BYTES>().expect("there is room for a trailer");
        let salt: [u8; SALT_BYTES] = random();
        let tag = self.key_for(&salt).seal_in_place_separate_tag(nonce(), Aad::from(place), message);
        trailer[..SALT_BYTES].copy_from_slice(&salt);
        trailer[SALT_BYTES..].copy_from_slice(tag.expect("no message has 64 GiB").as_ref());
    }

    /// Decrypts in place, and returns the message: `bytes` without the trailer.
    ///
    /// # Errors
    /// Unless `bytes` are what [`Cipher::encrypt`] made for this place. They are of no use afterwards.
    pub fn decrypt<'a>(&self, place: &[u8], bytes: &'a mut [u8]) -> Result<&'a mut [u8], NotAuthentic> {
        let (message, trailer) = bytes.split_last_chunk_mut::<TRAILER_BYTES>().ok_or(NotAuthentic)?;
        let (salt, tag) = trailer.split_at(SALT_BYTES);
        let tag = Tag::try_from(tag).map_err(|_| NotAuthentic)?;
        self.key_for(salt)
            .open_in_place_separate_tag(nonce(), Aad::from(place), tag, message, 0..)
            .map_err(|_| NotAuthentic)
    }

    pub(crate) fn derive(&self, label: &[u8]) -> hmac::Tag {
        hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &self.0), label)
    }

    fn key_for(&self, salt: &[u8]) -> LessSafeKey {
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

/// Each derived key encrypts once.
fn nonce() -> Nonce {
    Nonce::assume_unique_for_key([0; NONCE_LEN])
}

fn random<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    getrandom::fill(&mut bytes).expect("the kernel gives random numbers");
    bytes
}
