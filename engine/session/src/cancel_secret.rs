//! What a cancel request must know of a session.

use redoubt_error::{PgError, PgResult};
use serde::{Deserialize, Serialize};

/// The secret in `BackendKeyData`. Between members a short one is a plain number, as earlier releases send it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum CancelSecret {
    /// Of protocol 3.0.
    Short(i32),
    /// Of protocol 3.2.
    Long([u8; 32]),
}

impl CancelSecret {
    pub(crate) fn random_short() -> PgResult<Self> {
        random().map(i32::from_be_bytes).map(Self::Short)
    }

    pub(crate) fn random_long() -> PgResult<Self> {
        random().map(Self::Long)
    }

    /// Nothing for a length that no session's secret has.
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let short = bytes.try_into().map(i32::from_be_bytes).map(Self::Short);
        short.or_else(|_| bytes.try_into().map(Self::Long)).ok()
    }

    /// As the client gets it.
    pub fn to_bytes(self) -> Vec<u8> {
        match self {
            Self::Short(number) => number.to_be_bytes().into(),
            Self::Long(bytes) => bytes.into(),
        }
    }

    /// Compares in a time that does not tell where they differ.
    pub(crate) fn matches(self, other: Self) -> bool {
        let (own, other) = (self.to_bytes(), other.to_bytes());
        own.len() == other.len() && own.iter().zip(other).fold(0, |bits, (a, b)| bits | (a ^ b)) == 0
    }
}

fn random<const N: usize>() -> PgResult<[u8; N]> {
    let mut bytes = [0; N];
    getrandom::fill(&mut bytes).map_err(|error| PgError::internal(format!("no random numbers: {error}")))?;
    Ok(bytes)
}
