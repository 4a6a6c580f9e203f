//! The options of `pgp_sym_encrypt`, and OpenPGP's algorithm IDs.

use crate::pgcrypto::cipher::{Cipher, aes, blowfish, cast5, triple_des};
use crate::pgcrypto::pgcrypto_error;
use redoubt_error::{PgError, PgResult};

pub(super) struct CipherAlgorithm {
    pub id: u8,
    names: &'static [&'static str],
    pub key_bytes: usize,
    pub new_cipher: fn(&[u8]) -> Box<dyn Cipher>,
}

static CIPHERS: [CipherAlgorithm; 6] = [
    CipherAlgorithm { id: 7, names: &["aes", "aes128"], key_bytes: 16, new_cipher: aes },
    CipherAlgorithm { id: 8, names: &["aes192"], key_bytes: 24, new_cipher: aes },
    CipherAlgorithm { id: 9, names: &["aes256"], key_bytes: 32, new_cipher: aes },
    CipherAlgorithm { id: 4, names: &["bf", "blowfish"], key_bytes: 16, new_cipher: blowfish },
    CipherAlgorithm { id: 2, names: &["3des"], key_bytes: 24, new_cipher: triple_des },
    CipherAlgorithm { id: 3, names: &["cast5"], key_bytes: 16, new_cipher: cast5 },
];

pub(super) const DIGESTS: [(u8, &str); 5] =
    [(2, "sha1"), (1, "md5"), (8, "sha256"), (9, "sha384"), (10, "sha512")];

impl CipherAlgorithm {
    pub(super) fn by_id(number: u8) -> PgResult<&'static CipherAlgorithm> {
        CIPHERS.iter().find(|cipher| cipher.id == number).ok_or_else(unknown_cipher_error)
    }

    fn by_name(name: &str) -> PgResult<&'static CipherAlgorithm> {
        CIPHERS.iter().find(|cipher| cipher.names.contains(&name)).ok_or_else(unknown_cipher_error)
    }
}

fn unknown_cipher_error() -> PgError {
    pgcrypto_error("Unsupported cipher algorithm")
}

/// The options that can be checked with `expect-NAME` when decrypting, as (option name, name used in notices).
const CHECKABLE_DECRYPT_OPTIONS: [(&str, &str); 8] = [
    ("cipher-algo", "cipher_algo"),
    ("s2k-mode", "s2k_mode"),
    ("s2k-count", "s2k_count"),
    ("s2k-digest-algo", "s2k_digest_algo"),
    ("sess-key", "use_sess_key"),
    ("disable-mdc", "disable_mdc"),
    ("compress-algo", "compress_algo"),
    ("unicode-mode", "unicode_mode"),
];

pub(super) struct Options {
    pub cipher: &'static CipherAlgorithm,
    pub compression: u8,
    pub compression_level: u8,
    pub convert_crlf: bool,
    pub is_unicode_mode: bool,
    /// Whether the password encrypts a random session key instead of encrypting the data directly.
    pub uses_session_key: bool,
    pub s2k_cipher: Option<&'static CipherAlgorithm>,
    pub s2k_mode: u8,
    pub s2k_digest: u8,
    /// The number of bytes that are hashed to derive a key.
    pub s2k_count: usize,
    /// Whether the data has no SHA-1 integrity check (`disable-mdc`).
    pub disables_mdc: bool,
    /// The values that the `expect-NAME` options require, in the order of [`CHECKABLE_DECRYPT_OPTIONS`].
    expected_values: [Option<usize>; CHECKABLE_DECRYPT_OPTIONS.len()],
}

impl Options {
    pub(super) fn parse(text: &str) -> PgResult<Options> {
        let mut options = Options {
            cipher: &CIPHERS[0],
            compression: 0,
            compression_level: 6,
            convert_crlf: false,
            is_unicode_mode: false,
            uses_session_key: false,
            s2k_cipher: None,
            s2k_mode: 3,
            s2k_digest: DIGESTS[0].0,
            s2k_count: 1 << 17,
            disables_mdc: false,
            expected_values: [None; CHECKABLE_DECRYPT_OPTIONS.len()],
        };
        for option in text.to_ascii_lowercase().split_terminator(',') {
            let (name, value) = option.split_once('=').ok_or_else(illegal_argument_error)?;
            options.set(name.trim(), value.trim())?;
        }
        Ok(options)
    }

    /// Returns a notice text for each `expect-` option that differs from `found`, the options that the message was
    /// encrypted with.
    pub(super) fn mismatch_notices(&self, found: &Options) -> impl Iterator<Item = String> {
        CHECKABLE_DECRYPT_OPTIONS
            .iter()
            .zip(self.expected_values)
            .zip(found.values_for_expect_options())
            .filter_map(|(((_, name), expected), got)| {
                let expected = expected.filter(|expected| *expected != got)?;
                Some(format!("pgp_decrypt: unexpected {name}: expected {expected} got {got}"))
            })
    }

    fn values_for_expect_options(&self) -> [usize; CHECKABLE_DECRYPT_OPTIONS.len()] {
        [
            self.cipher.id.into(),
            self.s2k_mode.into(),
            self.s2k_count,
            self.s2k_digest.into(),
            self.uses_session_key.into(),
            self.disables_mdc.into(),
            self.compression.into(),
            self.is_unicode_mode.into(),
        ]
    }

    fn set(&mut self, name: &str, value: &str) -> PgResult<()> {
        if let Some(at) =
            CHECKABLE_DECRYPT_OPTIONS.iter().position(|known| name.strip_prefix("expect-") == Some(known.0))
        {
            let other = Options::parse(&format!("{}={value}", CHECKABLE_DECRYPT_OPTIONS[at].0))?;
            self.expected_values[at] = Some(other.values_for_expect_options()[at]);
            return Ok(());
        }
        match (name, value.parse::<usize>()) {
            ("cipher-algo", _) => self.cipher = CipherAlgorithm::by_name(value)?,
            ("s2k-cipher-algo", _) => self.s2k_cipher = Some(CipherAlgorithm::by_name(value)?),
            ("s2k-digest-algo", _) => {
                let digest = DIGESTS.iter().find(|digest| digest.1 == value);
                self.s2k_digest = digest.ok_or_else(|| pgcrypto_error("Unsupported digest algorithm"))?.0;
            }
            ("s2k-mode", Ok(mode @ (0 | 1 | 3))) => self.s2k_mode = mode as u8,
            ("s2k-count", Ok(count @ 1024..=65_011_712)) if self.s2k_mode == 3 => self.s2k_count = count,
            ("compress-algo", Ok(number @ 0..=2)) => self.compression = number as u8,
            ("compress-level", Ok(level @ 0..=9)) => self.compression_level = level as u8,
            ("convert-crlf", Ok(flag)) => self.convert_crlf = flag != 0,
            ("unicode-mode", Ok(flag)) => self.is_unicode_mode = flag != 0,
            ("sess-key", Ok(flag)) => self.uses_session_key = flag != 0,
            ("disable-mdc", Ok(flag)) => self.disables_mdc = flag != 0,
            ("debug", _) => return Err(PgError::unsupported("the option debug of OpenPGP functions")),
            _ => return Err(illegal_argument_error()),
        }
        Ok(())
    }
}

fn illegal_argument_error() -> PgError {
    pgcrypto_error("Illegal argument to function")
}
