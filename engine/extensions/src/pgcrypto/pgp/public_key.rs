//! Version 4 OpenPGP keys (RSA and Elgamal), and the encryption of session keys with them.

use super::options::CipherAlgorithm;
use super::{apply_cfb, corrupt_data_error, derive_key, take_bytes, take_number, take_packet};
use crate::calls::random_bytes;
use crate::pgcrypto::pgcrypto_error;
use crypto_bigint::modular::{BoxedMontyForm, BoxedMontyParams};
use crypto_bigint::{BoxedUint, Odd};
use redoubt_error::{PgError, PgResult};
use sha1::{Digest, Sha1};

const SECRET_KEY_TAG: u8 = 5;
const PUBLIC_KEY_TAG: u8 = 6;
const SECRET_SUBKEY_TAG: u8 = 7;
const PUBLIC_SUBKEY_TAG: u8 = 14;
/// Packet tags that are ignored in key data: signature, marker, trust, user ID, user attribute and comment.
const IGNORED_TAGS: [u8; 6] = [2, 10, 12, 13, 17, 61];
const ELGAMAL_ALGORITHM_ID: u8 = 16;
const MIN_ELGAMAL_BITS: u32 = 1024;
/// The maximum size of a number in a key. Exponentiation cannot be cancelled, and its time is cubic in this size.
const MAX_NUMBER_BITS: usize = 8192;

/// The encryption subkey of an OpenPGP key.
pub(super) struct PgpKey {
    pub id: [u8; 8],
    algorithm: u8,
    /// The modulus: n for RSA, p for Elgamal.
    modulus: BoxedMontyParams,
    /// The public parameters other than the modulus: e for RSA, g and y for Elgamal.
    public_parameters: Vec<BoxedUint>,
    /// For a secret key, the part of its packet that follows the public parameters.
    secret_data: Option<Vec<u8>>,
}

impl PgpKey {
    /// Extracts the encryption subkey from a transferable key, which must contain exactly one.
    pub(super) fn parse(mut data: &[u8]) -> PgResult<PgpKey> {
        let (mut found, mut primary_keys) = (None, 0);
        while !data.is_empty() {
            match take_packet(&mut data)? {
                (PUBLIC_KEY_TAG | SECRET_KEY_TAG, _) if primary_keys > 0 => {
                    return Err(pgcrypto_error("Several keys given - pgcrypto does not handle keyring"));
                }
                (PUBLIC_KEY_TAG | SECRET_KEY_TAG, _) => primary_keys += 1,
                (tag @ (PUBLIC_SUBKEY_TAG | SECRET_SUBKEY_TAG), body) => {
                    if let Some(key) = PgpKey::from_packet(&body, tag == SECRET_SUBKEY_TAG)?
                        && found.replace(key).is_some()
                    {
                        return Err(pgcrypto_error("Several subkeys not supported"));
                    }
                }
                (tag, _) if IGNORED_TAGS.contains(&tag) => {}
                _ => return Err(pgcrypto_error("Unexpected packet in key data")),
            }
        }
        found.ok_or_else(|| pgcrypto_error("No encryption key found"))
    }

    /// Parses a subkey packet. Returns `None` for a signing-only key.
    fn from_packet(body: &[u8], is_secret: bool) -> PgResult<Option<PgpKey>> {
        let mut rest = body;
        let &[4, _, _, _, _, algorithm] = take_bytes(&mut rest, 6)? else {
            return Err(pgcrypto_error("Only V4 key packets are supported"));
        };
        let count = match algorithm {
            1 | 2 => 2,
            ELGAMAL_ALGORITHM_ID => 3,
            3 | 17 => return Ok(None),
            _ => return Err(pgcrypto_error("Unknown public-key encryption algorithm")),
        };
        let mut public_parameters: Vec<BoxedUint> =
            (0..count).map(|_| take_big_integer(&mut rest)).collect::<PgResult<_>>()?;
        let modulus =
            Odd::new(public_parameters.remove(0)).into_option().filter(|modulus| modulus.bit_width() > 1);
        let modulus = BoxedMontyParams::new_vartime(modulus.ok_or_else(math_failed_error)?);
        let hashed = &body[..body.len() - rest.len()];
        let fingerprint = Sha1::digest([&[0x99][..], &(hashed.len() as u16).to_be_bytes(), hashed].concat());
        let id = *fingerprint.last_chunk().expect("a fingerprint is longer than an id");
        Ok(Some(PgpKey {
            id,
            algorithm,
            modulus,
            public_parameters,
            secret_data: is_secret.then(|| rest.to_vec()),
        }))
    }

    /// Encrypts a session key to this public key, and returns the body of the session key packet.
    pub(super) fn encrypt_session_key(&self, cipher: &CipherAlgorithm, key: &[u8]) -> PgResult<Vec<u8>> {
        if self.secret_data.is_some() {
            return Err(pgcrypto_error("Refusing to encrypt with secret key"));
        }
        let (modulus, secret) = (self.modulus.modulus(), [&[0, cipher.id], key, &checksum(key)].concat());
        if self.algorithm == ELGAMAL_ALGORITHM_ID && modulus.bit_width() < MIN_ELGAMAL_BITS {
            return Err(pgcrypto_error("Elgamal keys must be at least 1024 bits long"));
        }
        let modulus_bytes = modulus.bit_width().div_ceil(8) as usize;
        let padding_bytes = modulus_bytes.checked_sub(secret.len() + 2).filter(|bytes| *bytes >= 8);
        let padding = random_nonzero_bytes(padding_bytes.ok_or_else(math_failed_error)?)?;
        let message = self.reduce_modulo(&big_integer_from_bytes(&[&[2], &padding[..], &secret].concat()));
        let numbers = match &self.public_parameters[..] {
            [g, y] => {
                let k = big_integer_from_bytes(&random_nonzero_bytes(modulus_bytes - 1)?);
                vec![self.reduce_modulo(g).pow(&k), message * self.reduce_modulo(y).pow(&k)]
            }
            rsa => vec![message.pow(&rsa[0])],
        };
        let mut body = [&[3][..], &self.id, &[self.algorithm]].concat();
        for number in numbers.iter().map(BoxedMontyForm::retrieve) {
            body.extend(
                (number.bit_width() as u16)
                    .to_be_bytes()
                    .into_iter()
                    .chain(number.to_be_bytes_trimmed_vartime()),
            );
        }
        Ok(body)
    }

    /// Decrypts the body of a session key packet, and returns the cipher algorithm and the session key.
    pub(super) fn decrypt_session_key(
        &self,
        mut body: &[u8],
        password: Option<&str>,
    ) -> PgResult<(&'static CipherAlgorithm, Vec<u8>)> {
        let exponent = self.secret_exponent(password)?;
        let [3, id @ .., algorithm] = take_bytes(&mut body, 10)? else { return Err(corrupt_data_error()) };
        if id != self.id && id != [0; 8]
            || (*algorithm == ELGAMAL_ALGORITHM_ID) != (self.algorithm == ELGAMAL_ALGORITHM_ID)
        {
            return Err(wrong_key_error());
        }
        let mut message = self.reduce_modulo(&take_big_integer(&mut body)?).pow(&exponent);
        if self.algorithm == ELGAMAL_ALGORITHM_ID {
            message = self.reduce_modulo(&take_big_integer(&mut body)?)
                * message.invert().into_option().ok_or_else(math_failed_error)?;
        }
        let bytes = message.retrieve().to_be_bytes_trimmed_vartime();
        let padded = bytes.iter().position(|byte| *byte == 0).filter(|end| bytes[0] == 2 && *end > 8);
        let [_, number, key @ .., high, low] = &bytes[padded.ok_or_else(wrong_key_error)?..] else {
            return Err(wrong_key_error());
        };
        if checksum(key) != [*high, *low] {
            return Err(wrong_key_error());
        }
        if key.len() > 32 {
            return Err(pgcrypto_error("Session key too big"));
        }
        Ok((CipherAlgorithm::by_id(*number)?, key.to_vec()))
    }

    /// Reduces a number modulo this key's modulus. Arithmetic on the result takes constant time.
    fn reduce_modulo(&self, number: &BoxedUint) -> BoxedMontyForm {
        BoxedMontyForm::new(number.rem(self.modulus.modulus().as_nz_ref()), &self.modulus)
    }

    /// Returns the secret exponent: d for RSA, x for Elgamal.
    fn secret_exponent(&self, password: Option<&str>) -> PgResult<BoxedUint> {
        let mut rest =
            self.secret_data.as_deref().ok_or_else(|| pgcrypto_error("Cannot decrypt with public key"))?;
        let usage = take_bytes(&mut rest, 1)?[0];
        let plain = match usage {
            0 => rest.to_vec(),
            254 | 255 => {
                let password = password.ok_or_else(|| pgcrypto_error("Need password for secret key"))?;
                let algorithm = CipherAlgorithm::by_id(take_bytes(&mut rest, 1)?[0])?;
                let cipher = (algorithm.new_cipher)(&derive_key(&mut rest, password, algorithm.key_bytes)?);
                let iv = take_bytes(&mut rest, cipher.block_bytes())?;
                apply_cfb(&*cipher, iv, rest, false)
            }
            _ => return Err(pgcrypto_error("Corrupt key packet")),
        };
        let check_bytes = if usage == 254 { 20 } else { 2 };
        let (mut numbers, check) =
            plain.split_at(plain.len().checked_sub(check_bytes).ok_or_else(corrupt_data_error)?);
        let is_sound =
            if usage == 254 { Sha1::digest(numbers)[..] == *check } else { checksum(numbers) == check };
        if is_sound { take_big_integer(&mut numbers) } else { Err(corrupt_data_error()) }
    }
}

fn take_big_integer(input: &mut &[u8]) -> PgResult<BoxedUint> {
    match take_number(input, 2)? {
        bits @ ..=MAX_NUMBER_BITS => take_bytes(input, bits.div_ceil(8)).map(big_integer_from_bytes),
        _ => Err(PgError::unsupported(format!("an OpenPGP key of more than {MAX_NUMBER_BITS} bits"))),
    }
}

fn big_integer_from_bytes(bytes: &[u8]) -> BoxedUint {
    BoxedUint::from_be_slice_vartime(if bytes.is_empty() { &[0] } else { bytes })
}

fn checksum(bytes: &[u8]) -> [u8; 2] {
    bytes.iter().fold(0_u16, |sum, byte| sum.wrapping_add((*byte).into())).to_be_bytes()
}

fn random_nonzero_bytes(count: usize) -> PgResult<Vec<u8>> {
    let mut bytes = Vec::new();
    while bytes.len() < count {
        bytes.extend(random_bytes::<256>()?.into_iter().filter(|byte| *byte != 0));
    }
    bytes.truncate(count);
    Ok(bytes)
}

fn wrong_key_error() -> PgError {
    pgcrypto_error("Wrong key")
}

fn math_failed_error() -> PgError {
    pgcrypto_error("Math operation failed")
}
