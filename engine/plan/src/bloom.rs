//! The signature layout for new entries of a bloom index, derived from its storage parameters and operator classes.

use crate::metadata::SupportFunction;
use redoubt_functions::Oid;
use std::sync::Arc;

/// Describes how a row's signature is computed.
#[derive(Debug)]
pub struct BloomLayout {
    /// The signature size, from the storage parameter `length`.
    pub signature_bytes: usize,
    /// The index's columns.
    pub columns: Vec<BloomColumn>,
}

/// Describes how one column contributes to the signature.
#[derive(Debug)]
pub struct BloomColumn {
    /// How many bits a value sets: the parameter `colN`.
    pub bits_per_value: u8,
    /// The hash functions of the column's operator family, by argument type.
    pub hash_functions: Arc<[(Oid, SupportFunction)]>,
}
