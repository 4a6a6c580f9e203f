//! Encryption of single records with ring's AEADs (RFC 8446, sections 5.2 to 5.4; for TLS 1.2, RFC 5246, section 6.2.3.3,
//! with AES-GCM by RFC 5288 and ChaCha20-Poly1305 by RFC 7905).

use ring::aead::{self, Aad, Algorithm, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use rustls::{AlertDescription, CipherSuite, ContentType, SupportedCipherSuite};

/// The size of a record header: type, version and length.
pub(super) const HEADER_BYTES: usize = 5;
/// The version in a record header: TLS 1.2, which TLS 1.3 records also use.
const RECORD_VERSION: [u8; 2] = [3, 3];
const MAX_PLAINTEXT_BYTES: usize = 1 << 14;
const TAG_BYTES: usize = 16;
const SEQUENCE_BYTES: usize = size_of::<u64>();

/// The cipher for one direction of a connection, with a single key.
pub(super) struct Cipher {
    key: LessSafeKey,
    iv: [u8; NONCE_LEN],
    is_tls13: bool,
    /// The number of nonce bytes sent in each record. Only AES-GCM in TLS 1.2 sends any.
    explicit_nonce_bytes: usize,
}

/// The length of a record, with its header.
pub(super) fn record_bytes(header: &[u8; HEADER_BYTES]) -> usize {
    HEADER_BYTES + usize::from(u16::from_be_bytes([header[3], header[4]]))
}

impl Cipher {
    /// Creates a cipher. Returns `None` for an unknown suite, or a key of the wrong length.
    pub(super) fn new(suite: SupportedCipherSuite, key: &[u8], iv: [u8; NONCE_LEN]) -> Option<Self> {
        let (algorithm, explicit_nonce_bytes) = aead_algorithm(suite.suite())?;
        let key = LessSafeKey::new(UnboundKey::new(algorithm, key).ok()?);
        Some(Self { key, iv, is_tls13: suite.tls13().is_some(), explicit_nonce_bytes })
    }

    /// Encrypts a record and appends it to `output`. A `sequence` number must never be used twice.
    pub(super) fn seal(&self, sequence: u64, typ: ContentType, payload: &[u8], output: &mut Vec<u8>) {
        let nonce = self.nonce(sequence);
        let explicit_nonce = &nonce[NONCE_LEN - self.explicit_nonce_bytes..];
        let length = explicit_nonce.len() + payload.len() + usize::from(self.is_tls13) + TAG_BYTES;
        let [high, low] = u16::try_from(length).expect("data is cut into records").to_be_bytes();
        let outer_type = if self.is_tls13 { ContentType::ApplicationData } else { typ };
        let header = [outer_type.into(), RECORD_VERSION[0], RECORD_VERSION[1], high, low];
        output.reserve(HEADER_BYTES + length);
        output.extend_from_slice(&header);
        output.extend_from_slice(explicit_nonce);
        let start = output.len();
        output.extend_from_slice(payload);
        output.extend(self.is_tls13.then_some(u8::from(typ)));
        let mut space = [0; SEQUENCE_BYTES + HEADER_BYTES];
        let aad = self.additional_data(sequence, header, payload.len(), &mut space);
        let tag = self
            .key
            .seal_in_place_separate_tag(Nonce::assume_unique_for_key(nonce), aad, &mut output[start..])
            .expect("a record is short enough for any cipher");
        output.extend_from_slice(tag.as_ref());
    }

    /// Validates a record's header, so that a bad record is rejected without waiting for its body.
    pub(super) fn check_header(&self, header: &[u8; HEADER_BYTES]) -> Result<(), AlertDescription> {
        let max_expansion_bytes = if self.is_tls13 { 256 } else { 2048 };
        if self.is_tls13 && ContentType::from(header[0]) != ContentType::ApplicationData {
            Err(AlertDescription::UnexpectedMessage)
        } else if !self.is_tls13 && header[1..3] != RECORD_VERSION {
            // TLS 1.3 ignores the version, but authenticates it with the rest of the header.
            Err(AlertDescription::ProtocolVersion)
        } else if record_bytes(header) > HEADER_BYTES + MAX_PLAINTEXT_BYTES + max_expansion_bytes {
            Err(AlertDescription::RecordOverflow)
        } else {
            Ok(())
        }
    }

    /// Decrypts a record's body in place. Returns its type and its content.
    pub(super) fn open<'a>(
        &self,
        sequence: u64,
        header: [u8; HEADER_BYTES],
        body: &'a mut [u8],
    ) -> Result<(ContentType, &'a [u8]), AlertDescription> {
        let plaintext_bytes = body
            .len()
            .checked_sub(self.explicit_nonce_bytes + TAG_BYTES)
            .ok_or(AlertDescription::BadRecordMac)?;
        let (explicit_nonce, sealed) = body.split_at_mut(self.explicit_nonce_bytes);
        let mut nonce = self.nonce(sequence);
        nonce[NONCE_LEN - explicit_nonce.len()..].copy_from_slice(explicit_nonce);
        let mut space = [0; SEQUENCE_BYTES + HEADER_BYTES];
        let aad = self.additional_data(sequence, header, plaintext_bytes, &mut space);
        let plaintext: &[u8] = self
            .key
            .open_in_place(Nonce::assume_unique_for_key(nonce), aad, sealed)
            .map_err(|_| AlertDescription::BadRecordMac)?;
        if plaintext.len() > MAX_PLAINTEXT_BYTES + usize::from(self.is_tls13) {
            return Err(AlertDescription::RecordOverflow);
        }
        if !self.is_tls13 {
            return Ok((header[0].into(), plaintext));
        }
        // The content, its type, then zeros as padding.
        let end = plaintext.iter().rposition(|byte| *byte != 0).ok_or(AlertDescription::UnexpectedMessage)?;
        Ok((plaintext[end].into(), &plaintext[..end]))
    }

    /// Returns the nonce for a record. AES-GCM in TLS 1.2 lets the sender choose the nonce. This function chooses it as
    /// rustls does, because rustls has already sent the first record under the same key, and nonces must not repeat.
    fn nonce(&self, sequence: u64) -> [u8; NONCE_LEN] {
        let mut nonce = self.iv;
        for (byte, mask) in nonce[NONCE_LEN - SEQUENCE_BYTES..].iter_mut().zip(sequence.to_be_bytes()) {
            *byte ^= mask;
        }
        nonce
    }

    fn additional_data<'a>(
        &self,
        sequence: u64,
        header: [u8; HEADER_BYTES],
        plaintext_bytes: usize,
        space: &'a mut [u8; SEQUENCE_BYTES + HEADER_BYTES],
    ) -> Aad<&'a [u8]> {
        space[SEQUENCE_BYTES..].copy_from_slice(&header);
        if self.is_tls13 {
            return Aad::from(&space[SEQUENCE_BYTES..]);
        }
        space[..SEQUENCE_BYTES].copy_from_slice(&sequence.to_be_bytes());
        space[SEQUENCE_BYTES + 3..].copy_from_slice(&(plaintext_bytes as u16).to_be_bytes());
        Aad::from(&space[..])
    }
}

/// Returns the suite's AEAD algorithm and the length of its explicit nonce.
fn aead_algorithm(suite: CipherSuite) -> Option<(&'static Algorithm, usize)> {
    use CipherSuite as C;
    Some(match suite {
        C::TLS13_AES_128_GCM_SHA256 => (&aead::AES_128_GCM, 0),
        C::TLS13_AES_256_GCM_SHA384 => (&aead::AES_256_GCM, 0),
        C::TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256 | C::TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256 => {
            (&aead::AES_128_GCM, 8)
        }
        C::TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384 | C::TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384 => {
            (&aead::AES_256_GCM, 8)
        }
        C::TLS13_CHACHA20_POLY1305_SHA256
        | C::TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256
        | C::TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256 => (&aead::CHACHA20_POLY1305, 0),
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use rustls::ProtocolVersion;
    use rustls::crypto::cipher::OutboundPlainMessage;
    use rustls::crypto::ring::ALL_CIPHER_SUITES;

    /// Tests that every cipher suite that rustls can negotiate is supported here, and produces the same records.
    #[test]
    fn every_rustls_suite_is_supported_and_produces_the_same_records() {
        let (key, iv, sequence) = ([7; 32], *b"twelve bytes", 0x0102_0304_0506);
        for &suite in ALL_CIPHER_SUITES {
            let (algorithm, explicit_bytes) = aead_algorithm(suite.suite()).expect("a known suite");
            let cipher = Cipher::new(suite, &key[..algorithm.key_len()], iv).expect("the key fits");
            let mut record = Vec::new();
            cipher.seal(sequence, ContentType::Alert, b"ab", &mut record);
            // The public interface of rustls takes only keys of 256 bits.
            if algorithm.key_len() == key.len() {
                let (fixed, explicit) = iv.split_at(NONCE_LEN - explicit_bytes);
                let mut theirs = match suite {
                    SupportedCipherSuite::Tls12(suite) => {
                        suite.aead_alg.encrypter(key.into(), fixed, explicit)
                    }
                    SupportedCipherSuite::Tls13(suite) => suite.aead_alg.encrypter(key.into(), iv.into()),
                };
                let (typ, version) = (ContentType::Alert, ProtocolVersion::TLSv1_2);
                let message = OutboundPlainMessage { typ, version, payload: b"ab"[..].into() };
                assert_eq!(record, theirs.encrypt(message, sequence).expect("sealed").encode(), "{suite:?}");
            }
            let (header, body) = record.split_first_chunk_mut().expect("a header");
            assert_eq!(cipher.open(sequence, *header, body), Ok((ContentType::Alert, &b"ab"[..])));
        }
    }
}
