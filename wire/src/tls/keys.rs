//! The keys and counters of a connection after its handshake. The ciphers and HKDF are rustls's.
//!
//! Nothing that holds a key is `Clone` or prints it: two copies of a key would use the same nonces.

use crate::SecretBytes;
use parking_lot::Mutex;
use rustls::crypto::cipher::{AeadKey, MessageDecrypter, MessageEncrypter, NONCE_LEN};
use rustls::crypto::ring::ALL_CIPHER_SUITES;
use rustls::crypto::tls13::{HkdfExpander, OkmBlock, OutputLengthError};
use rustls::{ConnectionTrafficSecrets, KeyLog, SupportedCipherSuite, Tls13CipherSuite};
use serde::{Deserialize, Serialize};
use std::fmt;

/// Those of one direction.
#[derive(Serialize, Deserialize)]
pub(super) struct TrafficKeys {
    key: SecretBytes,
    iv: [u8; NONCE_LEN],
    /// What a key update derives the next keys from. Empty in TLS 1.2.
    secret: SecretBytes,
    /// The number of the next record.
    sequence: u64,
}

/// Collects the traffic secrets of one handshake, in memory. rustls gives them out in no other way.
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

    /// Whether the lengths are the suite's. The other methods rely on that.
    pub(super) fn fits(&self, suite: SupportedCipherSuite) -> bool {
        let lengths = match suite {
            SupportedCipherSuite::Tls12(suite) => (suite.aead_alg.key_block_shape().enc_key_len, 0),
            SupportedCipherSuite::Tls13(suite) => {
                (suite.aead_alg.key_len(), suite.common.hash_provider.output_len())
            }
        };
        lengths == (self.key.len(), self.secret.len())
    }

    /// Gives out each number once.
    pub(super) fn next_sequence(&mut self) -> Option<u64> {
        self.sequence = self.sequence.checked_add(1)?;
        Some(self.sequence - 1)
    }

    /// Whether the key may protect only one more record: a key update, or an alert.
    pub(super) fn is_used_up(&self, suite: SupportedCipherSuite) -> bool {
        let common = match suite {
            SupportedCipherSuite::Tls12(suite) => &suite.common,
            SupportedCipherSuite::Tls13(suite) => &suite.common,
        };
        self.sequence >= common.confidentiality_limit - 1
    }

    /// The next generation (RFC 8446, sections 7.2 and 7.3).
    pub(super) fn update(&mut self, suite: &Tls13CipherSuite) {
        let expander = |secret: &[u8]| suite.hkdf_provider.expander_for_okm(&OkmBlock::new(secret));
        expand_label(&*expander(&self.secret), b"tls13 traffic upd", &mut self.secret);
        let next = expander(&self.secret);
        expand_label(&*next, b"tls13 key", &mut self.key);
        expand_label(&*next, b"tls13 iv", &mut self.iv);
        self.sequence = 0;
    }

    pub(super) fn encrypter(&self, suite: SupportedCipherSuite) -> Box<dyn MessageEncrypter> {
        match suite {
            SupportedCipherSuite::Tls12(suite) => {
                let (fixed, explicit) = self.iv.split_at(suite.aead_alg.key_block_shape().fixed_iv_len);
                suite.aead_alg.encrypter(self.aead_key(), fixed, explicit)
            }
            SupportedCipherSuite::Tls13(suite) => suite.aead_alg.encrypter(self.aead_key(), self.iv.into()),
        }
    }

    pub(super) fn decrypter(&self, suite: SupportedCipherSuite) -> Box<dyn MessageDecrypter> {
        match suite {
            SupportedCipherSuite::Tls12(suite) => suite
                .aead_alg
                .decrypter(self.aead_key(), &self.iv[..suite.aead_alg.key_block_shape().fixed_iv_len]),
            SupportedCipherSuite::Tls13(suite) => suite.aead_alg.decrypter(self.aead_key(), self.iv.into()),
        }
    }

    /// rustls makes a key of 128 bits only by deriving it, so it is given a derivation whose result is known.
    fn aead_key(&self) -> AeadKey {
        let mut ciphers = ALL_CIPHER_SUITES.iter().filter_map(|suite| Some(suite.tls13()?.aead_alg));
        let cipher = ciphers.find(|cipher| cipher.key_len() == self.key.len()).expect("the key fits a suite");
        let key = rustls::internal::derive_traffic_key(&KnownKey(&self.key), cipher);
        assert!(*key.as_ref() == *self.key, "rustls takes the key as it is");
        key
    }
}

/// HKDF-Expand-Label without a context (RFC 8446, section 7.1).
fn expand_label(expander: &dyn HkdfExpander, label: &[u8], output: &mut [u8]) {
    let lengths = [0, output.len() as u8, label.len() as u8];
    expander.expand_slice(&[&lengths, label, &[0]], output).expect("no longer than one hash");
}

struct KnownKey<'a>(&'a [u8]);

impl HkdfExpander for KnownKey<'_> {
    fn expand_slice(&self, _: &[&[u8]], output: &mut [u8]) -> Result<(), OutputLengthError> {
        output.get_mut(..self.0.len()).map(|key| key.copy_from_slice(self.0)).ok_or(OutputLengthError)
    }

    fn expand_block(&self, _: &[&[u8]]) -> OkmBlock {
        OkmBlock::new(self.0)
    }

    fn hash_len(&self) -> usize {
        self.0.len()
    }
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
