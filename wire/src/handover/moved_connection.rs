//! The serialized state of a connection that is handed over. It may contain TLS keys, so it stays in memory and no part
//! of it is logged.

use crate::SecretBytes;
use crate::tls::SerializedTlsState;
use redoubt_session::MovedSession;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::io;

/// The prefix of a serialized connection that has TLS or advisory locks. Release 0.4.0 ignores unknown fields, so it
/// would resume such a connection without encryption or without the locks. The prefix makes the JSON invalid, so
/// release 0.4.0 closes the connection instead.
const INCOMPATIBLE_FORMAT_PREFIX: &[u8] = b"!";

#[derive(Serialize, Deserialize)]
pub(crate) struct MovedConnection {
    #[serde(flatten)]
    pub(crate) session: MovedSession,
    pub(crate) tls: Option<SerializedTlsState>,
    /// The random ID of the handover in which this connection is moving, from the [`super::HandoverManifest`]. Release
    /// 0.4.0 does not send it.
    pub(crate) manifest: Option<u64>,
    /// The routers that have forwarded the connection so far. Release 0.4.0 does not send them.
    #[serde(default)]
    pub(crate) routers: BTreeSet<u16>,
    /// Input from the client that has not been processed yet.
    #[serde(skip)]
    pub(crate) input: Vec<u8>,
}

impl MovedConnection {
    /// Encodes the connection as a line of JSON, followed by the unprocessed input.
    pub(super) fn encode(self) -> SecretBytes {
        let mark =
            if self.tls.is_some() || self.session.holds_locks() { INCOMPATIBLE_FORMAT_PREFIX } else { b"" };
        let mut bytes = SecretBytes::from(mark.to_vec());
        serde_json::to_writer(&mut bytes, &self).expect("a session is JSON");
        bytes.append(b"\n");
        bytes.append(&self.input);
        bytes
    }

    pub(crate) fn decode(bytes: &[u8]) -> io::Result<Self> {
        let bytes = bytes.strip_prefix(INCOMPATIBLE_FORMAT_PREFIX).unwrap_or(bytes);
        let end = bytes.iter().position(|byte| *byte == b'\n').ok_or(io::ErrorKind::UnexpectedEof)?;
        // Discard the parser's error, because it may quote secret values.
        let line = serde_json::from_slice(&bytes[..end]).map_err(|_| io::ErrorKind::InvalidData)?;
        Ok(Self { input: bytes[end + 1..].to_vec(), ..line })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn release_0_4_0_can_parse_only_connections_that_it_can_resume() {
        let old = r#""parameters": [], "cancel_key": [7, -1], "identity": [5, 10, 10], "settings": [], "session_user": "a",
                     "role": "none", "statements": [], "channels": [], "sequences": []"#;
        let check = |more: &str, is_json: bool| {
            let line = format!("{{{old}{more}}}").replace('\n', "") + "\n";
            let encoded = MovedConnection::decode(line.as_bytes()).expect("read").encode();
            assert_eq!(serde_json::from_slice::<MovedSession>(&encoded).is_ok(), is_json, "{more}");
            assert_eq!(*MovedConnection::decode(&encoded).expect("read again").encode(), *encoded);
        };
        check("", true);
        check(
            r#", "advisory_locks": [[{"Advisory": {"database": 5, "key1": 0, "key2": 1, "kind": 1}}, "Share", 2]]"#,
            false,
        );
        let keys = format!(r#"{{"key": [], "iv": {:?}, "secret": [], "sequence": 0}}"#, [0; 12]);
        let state = format!(
            r#"{{"receiving": {keys}, "sending": {keys}, "handshake": [], "owes_key_update": false}}"#
        );
        check(
            &format!(r#", "tls": {{"suite": 4865, "state": {state}, "received": [], "plaintext": []}}"#),
            false,
        );
    }
}
