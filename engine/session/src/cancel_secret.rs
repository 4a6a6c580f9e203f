//! The secret key that authorizes a cancel request for a session.

use redoubt_error::{PgError, PgResult};
use serde::{Deserialize, Serialize};

/// The secret key in `BackendKeyData`. Between cluster members a short key is serialized as a plain number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum CancelSecret {
    /// The 4-byte key of protocol 3.0.
    Short(i32),
    /// The 32-byte key of protocol 3.2.
    Long([u8; 32]),
}

impl CancelSecret {
    pub(crate) fn random_short() -> PgResult<Self> {
        random().map(i32::from_be_bytes).map(Self::Short)
    }

    pub(crate) fn random_long() -> PgResult<Self> {
        random().map(Self::Long)
    }

    /// Parses a key. Returns `None` if the length is neither 4 nor 32 bytes.
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let short = bytes.try_into().map(i32::from_be_bytes).map(Self::Short);
        short.or_else(|_| bytes.try_into().map(Self::Long)).ok()
    }

    /// Returns the key as it is sent to the client.
    pub fn to_bytes(self) -> Vec<u8> {
        match self {
            Self::Short(number) => number.to_be_bytes().into(),
            Self::Long(bytes) => bytes.into(),
        }
    }

    /// Compares two keys in constant time.
    pub(crate) fn matches(self, other: Self) -> bool {
        let (own, other) = (self.to_bytes(), other.to_bytes());
        own.len() == other.len() && own.iter().zip(other).fold(0, |bits, (a, b)| bits | (a ^ b)) == 0
    }
}

fn random<const N: usize>() -> PgResult<[u8; N]> {
    let mut bytes = [0; N];
    getrandom::fill(&mut bytes)
        .map_err(|error| PgError::internal(format!("could not generate random numbers: {error}")))?;
    Ok(bytes)
}
