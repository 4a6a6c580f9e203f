//! Encryption at rest: the cipher, the operator's master keys, and encrypted temporary files.
//! `storage/crypto/README.md` describes the formats.

mod cipher;
mod master;
mod scratch;

pub use cipher::{AuthenticationError, Cipher, KEY_BYTES, TRAILER_BYTES};
pub use master::{KeyError, KeyId, MasterKeys, is_encryption_enabled};
pub use scratch::ScratchFile;

/// Returns the algorithms of all TLS and QUIC connections.
#[expect(
    deprecated,
    reason = "it lacks post-quantum key exchange, but the alternative is a second library, in C"
)]
pub fn tls_provider() -> rustls::crypto::CryptoProvider {
    rustls::crypto::ring::default_provider()
}
