//! The options of `pgp_sym_encrypt`, and the numbers that OpenPGP has for algorithms.

use crate::pgcrypto::cipher::{Cipher, aes, blowfish};
use crate::pgcrypto::failure;
use redoubt_error::{PgError, PgResult};

pub(super) struct Algorithm {
    pub number: u8,
    names: &'static [&'static str],
    pub key_bytes: usize,
    pub keyed: fn(&[u8]) -> Box<dyn Cipher>,
}

static CIPHERS: [Algorithm; 4] = [
    Algorithm { number: 7, names: &["aes", "aes128"], key_bytes: 16, keyed: aes },
    Algorithm { number: 8, names: &["aes192"], key_bytes: 24, keyed: aes },
    Algorithm { number: 9, names: &["aes256"], key_bytes: 32, keyed: aes },
    Algorithm { number: 4, names: &["bf", "blowfish"], key_bytes: 16, keyed: blowfish },
];

pub(super) const DIGESTS: [(u8, &str); 5] =
    [(2, "sha1"), (1, "md5"), (8, "sha256"), (9, "sha384"), (10, "sha512")];

impl Algorithm {
    pub(super) fn numbered(number: u8) -> Option<&'static Algorithm> {
        CIPHERS.iter().find(|cipher| cipher.number == number)
    }

    fn named(name: &str) -> PgResult<&'static Algorithm> {
        CIPHERS.iter().find(|cipher| cipher.names.contains(&name)).ok_or_else(|| match name {
            "3des" | "cast5" => PgError::unsupported(format!("cipher {name}")),
            _ => failure("Unsupported cipher algorithm"),
        })
    }
}

pub(super) struct Options {
    pub cipher: &'static Algorithm,
    pub compression: u8,
    pub compression_level: u8,
    pub convert_crlf: bool,
    pub unicode: bool,
    /// Whether the password encrypts a random key, and not the data.
    pub session_key: bool,
    pub s2k_cipher: Option<&'static Algorithm>,
    pub s2k_mode: u8,
    pub s2k_digest: u8,
    /// How many bytes are hashed for a key.
    pub s2k_count: usize,
}

impl Options {
    pub(super) fn parse(text: &str) -> PgResult<Options> {
        let mut options = Options {
            cipher: &CIPHERS[0],
            compression: 0,
            compression_level: 6,
            convert_crlf: false,
            unicode: false,
            session_key: false,
            s2k_cipher: None,
            s2k_mode: 3,
            s2k_digest: DIGESTS[0].0,
            s2k_count: 1 << 17,
        };
        for option in text.to_ascii_lowercase().split_terminator(',') {
            let (name, value) = option.split_once('=').ok_or_else(illegal)?;
            options.set(name.trim(), value.trim())?;
        }
        Ok(options)
    }

    fn set(&mut self, name: &str, value: &str) -> PgResult<()> {
        match (name, value.parse::<usize>()) {
            ("cipher-algo", _) => self.cipher = Algorithm::named(value)?,
            ("s2k-cipher-algo", _) => self.s2k_cipher = Some(Algorithm::named(value)?),
            ("s2k-digest-algo", _) => {
                let digest = DIGESTS.iter().find(|digest| digest.1 == value);
                self.s2k_digest = digest.ok_or_else(|| failure("Unsupported digest algorithm"))?.0;
            }
            ("s2k-mode", Ok(mode @ (0 | 1 | 3))) => self.s2k_mode = mode as u8,
            ("s2k-count", Ok(count @ 1024..=65_011_712)) if self.s2k_mode == 3 => self.s2k_count = count,
            ("compress-algo", Ok(number @ 0..=2)) => self.compression = number as u8,
            ("compress-level", Ok(level @ 0..=9)) => self.compression_level = level as u8,
            ("convert-crlf", Ok(flag)) => self.convert_crlf = flag != 0,
            ("unicode-mode", Ok(flag)) => self.unicode = flag != 0,
            ("sess-key", Ok(flag)) => self.session_key = flag != 0,
            ("disable-mdc", Ok(0)) => {}
            ("disable-mdc", Ok(_)) => return Err(super::unprotected()),
            _ => return Err(illegal()),
        }
        Ok(())
    }
}

fn illegal() -> PgError {
    failure("Illegal argument to function")
}
