//! The serialized state of a connection that is handed over. It may contain TLS keys, so it stays in memory and no part
//! of it is logged.

use super::ReadAddress;
use crate::SecretBytes;
use crate::tls::SerializedTlsState;
use redoubt_session::MovedSession;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::io;

/// Release 0.6.0 puts this before a serialized connection that has TLS or advisory locks.
const RELEASE_0_6_PREFIX: &[u8] = b"!";

#[derive(Serialize, Deserialize)]
pub(crate) struct MovedConnection {
    #[serde(flatten)]
    pub(crate) session: MovedSession,
    pub(crate) tls: Option<SerializedTlsState>,
    /// The random ID of the handover in which this connection is moving, from the [`super::HandoverManifest`].
    pub(crate) manifest: Option<u64>,
    /// The routers that have forwarded the connection so far.
    pub(crate) routers: BTreeSet<u16>,
    /// The address that the client connected to, if that is known and is meant for readers.
    pub(crate) read_address: Option<ReadAddress>,
    /// Input from the client that has not been processed yet.
    #[serde(skip)]
    pub(crate) input: Vec<u8>,
}

impl MovedConnection {
    /// Encodes the connection as a line of JSON, followed by the unprocessed input.
    pub(crate) fn encode(self) -> SecretBytes {
        let mut bytes = SecretBytes::default();
        serde_json::to_writer(&mut bytes, &self).expect("a session is JSON");
        bytes.append(b"\n");
        bytes.append(&self.input);
        bytes
    }

    pub(crate) fn decode(bytes: &[u8]) -> io::Result<Self> {
        let bytes = bytes.strip_prefix(RELEASE_0_6_PREFIX).unwrap_or(bytes);
        let end = bytes.iter().position(|byte| *byte == b'\n').ok_or(io::ErrorKind::UnexpectedEof)?;
        // Discard the parser's error, because it may quote secret values.
        let line = serde_json::from_slice(&bytes[..end]).map_err(|_| io::ErrorKind::InvalidData)?;
        Ok(Self { input: bytes[end + 1..].to_vec(), ..line })
    }
}
