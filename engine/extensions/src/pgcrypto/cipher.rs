//! Block ciphers selected at run time, and the SQL functions `encrypt` and `decrypt` that use them.

use super::pgcrypto_error;
use crate::calls::{invalid_parameter_error, scalar};
use crate::definition::ExtensionDefinition;
use aes::cipher::{BlockCipherDecrypt, BlockCipherEncrypt, KeyInit};
use redoubt_error::{PgError, PgResult};

pub(super) fn define_objects(x: &mut ExtensionDefinition) {
    x.function(
        "encrypt(bytea, bytea, text) bytea",
        scalar!(|data: &[u8], key: &[u8], name: &str| CipherMode::parse(name, key)?.encrypt(
            data,
            &[],
            "encrypt"
        )),
    );
    x.function(
        "decrypt(bytea, bytea, text) bytea",
        scalar!(|data: &[u8], key: &[u8], name: &str| CipherMode::parse(name, key)?.decrypt(
            data,
            &[],
            "decrypt"
        )),
    );
    x.function(
        "encrypt_iv(bytea, bytea, bytea, text) bytea",
        scalar!(|data: &[u8], key: &[u8], iv: &[u8], name: &str| CipherMode::parse(name, key)?.encrypt(
            data,
            iv,
            "encrypt_iv"
        )),
    );
    x.function(
        "decrypt_iv(bytea, bytea, bytea, text) bytea",
        scalar!(|data: &[u8], key: &[u8], iv: &[u8], name: &str| CipherMode::parse(name, key)?.decrypt(
            data,
            iv,
            "decrypt_iv"
        )),
    );
}

/// A block cipher initialized with a key.
pub(super) trait Cipher {
    fn block_bytes(&self) -> usize;
    fn encrypt(&self, block: &mut [u8]);
    fn decrypt(&self, block: &mut [u8]);
}

impl<C: BlockCipherEncrypt + BlockCipherDecrypt> Cipher for C {
    fn block_bytes(&self) -> usize {
        C::block_size()
    }

    fn encrypt(&self, block: &mut [u8]) {
        self.encrypt_block(block.try_into().expect("a whole block"));
    }

    fn decrypt(&self, block: &mut [u8]) {
        self.decrypt_block(block.try_into().expect("a whole block"));
    }
}

/// Returns AES with the smallest key size that fits `key`.
pub(super) fn aes(key: &[u8]) -> Box<dyn Cipher> {
    match key.len() {
        ..=16 => new_cipher::<aes::Aes128>(&truncate_or_pad(key, 16)),
        17..=24 => new_cipher::<aes::Aes192>(&truncate_or_pad(key, 24)),
        _ => new_cipher::<aes::Aes256>(&truncate_or_pad(key, 32)),
    }
}

pub(super) fn blowfish(key: &[u8]) -> Box<dyn Cipher> {
    // Blowfish cycles through its key, so repeating a key that is too short does not change the result.
    let key = truncate_or_pad(key, key.len().clamp(1, 56));
    new_cipher::<blowfish::Blowfish>(&key.repeat(if key.len() < 4 { 4 } else { 1 }))
}

pub(super) fn triple_des(key: &[u8]) -> Box<dyn Cipher> {
    new_cipher::<des::TdesEde3>(&truncate_or_pad(key, 24))
}

pub(super) fn cast5(key: &[u8]) -> Box<dyn Cipher> {
    new_cipher::<cast5::Cast5>(&truncate_or_pad(key, key.len().clamp(5, 16)))
}

pub(super) fn xor(block: &mut [u8], with: &[u8]) {
    block.iter_mut().zip(with).for_each(|(a, b)| *a ^= b);
}

fn new_cipher<C: Cipher + KeyInit + 'static>(key: &[u8]) -> Box<dyn Cipher> {
    Box::new(C::new_from_slice(key).expect("the key was given a valid length"))
}

/// Returns `bytes` truncated or zero-padded to `len`.
fn truncate_or_pad(bytes: &[u8], len: usize) -> Vec<u8> {
    bytes.iter().copied().chain(std::iter::repeat(0)).take(len).collect()
}

/// The cipher, block mode and padding specified by a string of the form `algorithm[-mode][/pad:padding]`.
struct CipherMode {
    cipher: Box<dyn Cipher>,
    is_cbc: bool,
    is_padded: bool,
}

impl CipherMode {
    fn parse(name: &str, key: &[u8]) -> PgResult<CipherMode> {
        let name = name.to_ascii_lowercase();
        let unknown = || invalid_parameter_error(format!("Cannot use \"{name}\": No such cipher algorithm"));
        let (algorithm, padding) = name.split_once("/pad:").unwrap_or((&name, "pkcs"));
        let (algorithm, mode) = algorithm.split_once('-').unwrap_or((algorithm, "cbc"));
        let cipher = match (algorithm, mode, padding) {
            ("aes" | "rijndael", "cbc" | "ecb", "pkcs" | "none") => aes(key),
            ("bf" | "blowfish", "cbc" | "ecb", "pkcs" | "none") => blowfish(key),
            ("des", "cbc" | "ecb", "pkcs" | "none") => new_cipher::<des::Des>(&truncate_or_pad(key, 8)),
            ("3des" | "des3", "cbc" | "ecb", "pkcs" | "none") => triple_des(key),
            ("cast5", "cbc" | "ecb", "pkcs" | "none") => cast5(key),
            ("aes" | "rijndael" | "bf" | "blowfish", "cfb", _) => {
                return Err(PgError::unsupported(format!("cipher {name}")));
            }
            _ => return Err(unknown()),
        };
        Ok(CipherMode { cipher, is_cbc: mode == "cbc", is_padded: padding == "pkcs" })
    }

    fn encrypt(&self, data: &[u8], iv: &[u8], function: &str) -> PgResult<Vec<u8>> {
        let (size, mut out) = (self.cipher.block_bytes(), data.to_vec());
        let missing = size - data.len() % size;
        if self.is_padded {
            out.resize(data.len() + missing, missing as u8);
        } else if missing != size {
            return Err(pgcrypto_error(&format!("{function} error: Encryption failed")));
        }
        let mut before = iv;
        for block in out.chunks_mut(size) {
            if self.is_cbc {
                xor(block, before);
            }
            self.cipher.encrypt(block);
            before = block;
        }
        Ok(out)
    }

    fn decrypt(&self, data: &[u8], iv: &[u8], function: &str) -> PgResult<Vec<u8>> {
        let failed = || pgcrypto_error(&format!("{function} error: Decryption failed"));
        let (size, mut out) = (self.cipher.block_bytes(), data.to_vec());
        if !data.len().is_multiple_of(size) {
            return Err(failed());
        }
        for (block, before) in out.chunks_mut(size).zip([iv].into_iter().chain(data.chunks(size))) {
            self.cipher.decrypt(block);
            if self.is_cbc {
                xor(block, before);
            }
        }
        if self.is_padded {
            let count = out.last().map_or(0, |last| usize::from(*last));
            if !(1..=size).contains(&count)
                || out.drain(data.len() - count..).any(|byte| usize::from(byte) != count)
            {
                return Err(failed());
            }
        }
        Ok(out)
    }
}
