//! What the storage parameters and operator classes of a bloom index say of its new entries.

use crate::facts::SupportFunction;
use redoubt_functions::Oid;
use std::sync::Arc;

/// How a row's signature is made.
#[derive(Debug)]
pub struct BloomLayout {
    /// The parameter `length`.
    pub signature_bytes: usize,
    /// The index's columns.
    pub columns: Vec<BloomColumn>,
}

/// A column's part in the signature.
#[derive(Debug)]
pub struct BloomColumn {
    /// How many bits a value sets: the parameter `colN`.
    pub bits: u8,
    /// Those of its operator family, by the type that they take.
    pub hash_functions: Arc<[(Oid, SupportFunction)]>,
}
