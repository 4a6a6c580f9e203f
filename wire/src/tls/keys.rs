//! The keys and sequence numbers of a connection after its handshake. Key derivation uses rustls's HKDF.
//!
//! No type that holds a key is `Clone` or prints the key, because two copies of a key would reuse the same nonces.

use super::cipher::Cipher;
use crate::SecretBytes;
use parking_lot::Mutex;
use ring::aead::NONCE_LEN;
use rustls::crypto::tls13::{HkdfExpander, OkmBlock};
use rustls::{ConnectionTrafficSecrets, KeyLog, SupportedCipherSuite, Tls13CipherSuite};
use serde::{Deserialize, Serialize};
use std::fmt;

/// The keys and sequence number of one direction.
#[derive(Serialize, Deserialize)]
pub(super) struct TrafficKeys {
    key: SecretBytes,
    iv: [u8; NONCE_LEN],
    /// The traffic secret from which a key update derives the next keys. Empty in TLS 1.2.
    secret: SecretBytes,
    /// The sequence number of the next record.
    sequence: u64,
}

/// Collects the traffic secrets of one handshake in memory. rustls exposes them only through its key log interface.
#[derive(Default)]
pub(super) struct TrafficSecrets {
    pub(super) client: Mutex<SecretBytes>,
    pub(super) server: Mutex<SecretBytes>,
}

impl TrafficKeys {
    pub(super) fn new(
        (sequence, keys): (u64, ConnectionTrafficSecrets),
        secret: SecretBytes,
    ) -> Option<Self> {
        use ConnectionTrafficSecrets::{Aes128Gcm, Aes256Gcm, Chacha20Poly1305};
        let (Aes128Gcm { key, iv } | Aes256Gcm { key, iv } | Chacha20Poly1305 { key, iv }) = keys else {
            return None;
        };
        Some(Self { key: key.as_ref().to_vec().into(), iv: iv.as_ref().try_into().ok()?, secret, sequence })
    }

    /// Builds the cipher, or returns `None` if the key or secret has the wrong length for the suite. The other methods
    /// rely on this check.
    pub(super) fn cipher(&self, suite: SupportedCipherSuite) -> Option<Cipher> {
        let secret_bytes = suite.tls13().map_or(0, |suite| suite.common.hash_provider.output_len());
        Cipher::new(suite, &self.key, self.iv).filter(|_| self.secret.len() == secret_bytes)
    }

    /// Returns the next sequence number. No number is returned twice.
    pub(super) fn next_sequence(&mut self) -> Option<u64> {
        self.sequence = self.sequence.checked_add(1)?;
        Some(self.sequence - 1)
    }

    /// Whether the key has reached its usage limit, so that it may protect only one more record: a key update, or an
    /// alert.
    pub(super) fn is_exhausted(&self, suite: SupportedCipherSuite) -> bool {
        let common = match suite {
            SupportedCipherSuite::Tls12(suite) => &suite.common,
            SupportedCipherSuite::Tls13(suite) => &suite.common,
        };
        self.sequence >= common.confidentiality_limit - 1
    }

    /// Derives the next generation of traffic keys, for a TLS 1.3 key update (RFC 8446, sections 7.2 and 7.3).
    pub(super) fn update(&mut self, suite: &'static Tls13CipherSuite) -> Cipher {
        let expander = |secret: &[u8]| suite.hkdf_provider.expander_for_okm(&OkmBlock::new(secret));
        expand_label(&*expander(&self.secret), b"tls13 traffic upd", &mut self.secret);
        let next = expander(&self.secret);
        expand_label(&*next, b"tls13 key", &mut self.key);
        expand_label(&*next, b"tls13 iv", &mut self.iv);
        self.sequence = 0;
        self.cipher(SupportedCipherSuite::Tls13(suite)).expect("the lengths have not changed")
    }
}

/// HKDF-Expand-Label without a context (RFC 8446, section 7.1).
fn expand_label(expander: &dyn HkdfExpander, label: &[u8], output: &mut [u8]) {
    let lengths = [0, output.len() as u8, label.len() as u8];
    expander.expand_slice(&[&lengths, label, &[0]], output).expect("no longer than one hash");
}

impl KeyLog for TrafficSecrets {
    fn log(&self, label: &str, _client_random: &[u8], secret: &[u8]) {
        match label {
            "CLIENT_TRAFFIC_SECRET_0" => *self.client.lock() = secret.to_vec().into(),
            "SERVER_TRAFFIC_SECRET_0" => *self.server.lock() = secret.to_vec().into(),
            _ => {}
        }
    }
}

impl fmt::Debug for TrafficSecrets {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("TrafficSecrets")
    }
}
