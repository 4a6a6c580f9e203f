//! Encryption at rest: one cipher, the operator's keys, and temporary files. `storage/crypto/README.md` has the formats.

mod cipher;
mod master;
mod scratch;

pub use cipher::{Cipher, KEY_BYTES, NotAuthentic, TRAILER_BYTES};
pub use master::{KeyError, KeyId, MasterKeys, is_on};
pub use scratch::ScratchFile;
