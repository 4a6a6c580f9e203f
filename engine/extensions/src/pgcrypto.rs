//! The `pgcrypto` extension: digests, password hashes, ciphers, and OpenPGP messages.

mod armor;
mod cipher;
mod des_crypt;
mod password;
mod pgp;
mod sha_crypt;

use crate::Extension;
use crate::calls::{call_built_in, invalid_parameter_error, random_bytes, scalar};
use crate::definition::ExtensionDefinition;
use hmac::digest::block_api::BlockSizeUser;
use hmac::{KeyInit, Mac, SimpleHmac};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::Datum;
use redoubt_version::PostgresVersion;
use sha2::Digest;

pub(crate) const EXTENSION: Extension = Extension {
    name: "pgcrypto",
    version: "1.3",
    comment: "digests, password hashes and encryption",
    trusted: true,
    define_objects,
};

const MAX_RANDOM_BYTES: usize = 1024;

fn define_objects(x: &mut ExtensionDefinition) {
    if x.postgres_version >= PostgresVersion::V18 {
        // Always false: the cipher implementations have no FIPS mode.
        x.function("fips_mode() bool", |_, _| Ok(redoubt_functions::Datum::Bool(false))).volatile();
    }
    for data in ["text", "bytea"] {
        x.function(
            &format!("digest({data}, text) bytea"),
            scalar!(|data: &Datum, name: &str| hash_by_name(name)?(text_or_bytea_bytes(data)?, None)),
        );
        x.function(
            &format!("hmac({data}, {data}, text) bytea"),
            scalar!(|data: &Datum, key: &Datum, name: &str| hash_by_name(name)?(
                text_or_bytea_bytes(data)?,
                Some(text_or_bytea_bytes(key)?)
            )),
        );
    }
    x.function("gen_random_bytes(int4) bytea", scalar!(|count: i32| gen_random_bytes(count))).volatile();
    x.function("gen_random_uuid() uuid", |ctx, args| call_built_in(ctx, "gen_random_uuid", args)).volatile();
    password::define_objects(x);
    cipher::define_objects(x);
    pgp::define_objects(x);
    armor::define_objects(x);
}

/// A function that computes the digest of its first argument, or the HMAC if a key is given.
type HashFn = fn(&[u8], Option<&[u8]>) -> Vec<u8>;

fn hash_by_name(name: &str) -> PgResult<HashFn> {
    const UNSUPPORTED_HASH_PREFIXES: [&str; 6] = ["sha3-", "sha512-", "shake", "blake2", "ripemd", "sm3"];
    let name = name.to_ascii_lowercase();
    Ok(match &*name.replace("sha-", "sha") {
        "md5" => digest_or_hmac::<md5::Md5>,
        "sha1" => digest_or_hmac::<sha1::Sha1>,
        "sha224" => digest_or_hmac::<sha2::Sha224>,
        "sha256" => digest_or_hmac::<sha2::Sha256>,
        "sha384" => digest_or_hmac::<sha2::Sha384>,
        "sha512" => digest_or_hmac::<sha2::Sha512>,
        _ if UNSUPPORTED_HASH_PREFIXES.iter().any(|family| name.starts_with(family)) => {
            return Err(PgError::unsupported(format!("hash algorithm {name}")));
        }
        _ => return Err(invalid_parameter_error(format!("Cannot use \"{name}\": No such hash algorithm"))),
    })
}

fn digest_or_hmac<D: Digest + BlockSizeUser>(data: &[u8], key: Option<&[u8]>) -> Vec<u8> {
    let Some(key) = key else { return D::digest(data).to_vec() };
    let mac = SimpleHmac::<D>::new_from_slice(key).expect("HMAC takes keys of any length");
    mac.chain_update(data).finalize().into_bytes().to_vec()
}

fn gen_random_bytes(count: i32) -> PgResult<Vec<u8>> {
    match usize::try_from(count) {
        Ok(count @ 1..=MAX_RANDOM_BYTES) => Ok(random_bytes::<MAX_RANDOM_BYTES>()?[..count].to_vec()),
        _ => Err(pgcrypto_error("Length not in range")),
    }
}

/// Returns the bytes of a `text` or `bytea` value.
fn text_or_bytea_bytes(value: &Datum) -> PgResult<&[u8]> {
    match value {
        Datum::Text(text) => Ok(text.as_bytes()),
        other => other.as_bytes(),
    }
}

fn pgcrypto_error(message: &str) -> PgError {
    PgError::new(code::EXTERNAL_ROUTINE_INVOCATION_EXCEPTION, message)
}
