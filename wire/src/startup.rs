//! The first packets of a connection, before authentication.
//!
//! Everything here is bounded. A packet has at most 10,000 bytes, and startup must finish within
//! `authentication_timeout`. The buffer must be empty before any change of transport, so that cleartext sent after an
//! SSLRequest can never be treated as part of the encrypted session (CVE-2021-23214).

use bytes::{Buf, BufMut, BytesMut};
use redoubt_error::{PgError, PgResult, Severity, code};
use redoubt_session::CancelSecret;
use redoubt_version::Behavior;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use crate::frame::protocol_violation;

/// The maximum size of a startup packet (PostgreSQL's MAX_STARTUP_PACKET_LENGTH).
const MAX_STARTUP_PACKET_BYTES: usize = 10_000;
pub(crate) const CANCEL_REQUEST_CODE: u32 = 80_877_102;
const SSL_REQUEST_CODE: u32 = 80_877_103;
const GSS_REQUEST_CODE: u32 = 80_877_104;
/// The protocol minor version from which a cancel request's secret may be longer than four bytes.
pub const LONG_CANCEL_KEY_MINOR_VERSION: u16 = 2;

/// The request in a connection's first packets.
#[derive(Debug, PartialEq, Eq)]
pub enum InitialRequest {
    /// Start a session.
    Start(StartupPacket),
    /// Cancel another session's statement.
    Cancel {
        /// `BackendKeyData`'s process id.
        pid: i32,
        /// `BackendKeyData`'s secret key.
        secret: CancelSecret,
    },
    /// Start TLS. The server has already agreed to it.
    StartTls,
    /// The client disconnected, or was only probing the port.
    Disconnected,
}

/// How an SSLRequest is answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TlsAvailability {
    /// The request is accepted.
    Offered,
    /// The request is declined, because TLS is not available.
    Refused,
    /// The connection is already encrypted, so another request is an error.
    AlreadyActive,
}

/// A version 3 startup packet.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct StartupPacket {
    /// The requested minor protocol version.
    pub minor_version: u16,
    /// Name and value pairs in order, `user` and `database` among them.
    pub parameters: Vec<(String, String)>,
}

impl StartupPacket {
    /// Removes protocol options from the startup packet, and lowers an unsupported minor protocol version to a
    /// supported one. Returns the `NegotiateProtocolVersion` message that tells the client so, if one is needed.
    pub fn negotiate_version(&mut self) -> Option<BytesMut> {
        let options: Vec<_> = self.parameters.extract_if(.., |(name, _)| name.starts_with("_pq_.")).collect();
        if options.is_empty() && self.minor_version <= newest_minor_version() {
            return None;
        }
        self.minor_version = self.minor_version.min(newest_minor_version());
        let mut answer = BytesMut::new();
        crate::encode::write_message(&mut answer, b'v', |body| {
            body.put_u16(3);
            body.put_u16(self.minor_version);
            body.put_u32(options.len() as u32);
            for (name, _) in &options {
                body.put_slice(name.as_bytes());
                body.put_u8(0);
            }
        });
        Some(answer)
    }

    /// The last value given for a parameter.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.parameters.iter().rev().find(|(key, _)| key == name).map(|(_, value)| value.as_str())
    }
}

/// Reads packets until one starts a session, cancels a statement or is an accepted SSLRequest, or until the client
/// disconnects. GSS requests, and SSL requests when there is no certificate, are answered with `N`.
pub async fn read_initial_request<S>(
    stream: &mut S,
    buffer: &mut BytesMut,
    encryption: TlsAvailability,
) -> PgResult<InitialRequest>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let (mut ssl_asked, mut gss_asked) =
        (encryption == TlsAvailability::AlreadyActive, encryption == TlsAvailability::AlreadyActive);
    loop {
        let Some(packet) = read_packet(stream, buffer).await? else {
            return Ok(InitialRequest::Disconnected);
        };
        match u32::from_be_bytes([packet[0], packet[1], packet[2], packet[3]]) {
            CANCEL_REQUEST_CODE => return parse_cancel_request(&packet[4..]),
            request @ (SSL_REQUEST_CODE | GSS_REQUEST_CODE) => {
                let asked = if request == SSL_REQUEST_CODE { &mut ssl_asked } else { &mut gss_asked };
                if std::mem::replace(asked, true) {
                    return Err(protocol_violation("unsupported frontend protocol"));
                }
                if !buffer.is_empty() {
                    let what = if request == SSL_REQUEST_CODE { "SSL" } else { "GSSAPI encryption" };
                    return Err(protocol_violation(&format!(
                        "received unencrypted data after {what} request"
                    )));
                }
                let yes = request == SSL_REQUEST_CODE && encryption == TlsAvailability::Offered;
                stream.write_all(if yes { b"S" } else { b"N" }).await.map_err(connection_lost)?;
                if yes {
                    return Ok(InitialRequest::StartTls);
                }
            }
            version => return parse_startup(version, &packet[4..]).map(InitialRequest::Start),
        }
    }
}

/// Returns the 08006 error for a client that has disconnected.
pub fn connection_lost(error: std::io::Error) -> PgError {
    PgError::report(Severity::Fatal, code::CONNECTION_FAILURE, format!("connection to client lost: {error}"))
}

/// Reads one packet, without its length field. Returns `None` at a clean end of the stream.
async fn read_packet<S>(stream: &mut S, buffer: &mut BytesMut) -> PgResult<Option<BytesMut>>
where
    S: AsyncRead + Unpin,
{
    let incomplete = || protocol_violation("incomplete startup packet");
    loop {
        if buffer.len() >= 4 {
            let length = u32::from_be_bytes([buffer[0], buffer[1], buffer[2], buffer[3]]) as usize;
            if !(8..=MAX_STARTUP_PACKET_BYTES).contains(&length) {
                return Err(protocol_violation("invalid length of startup packet"));
            }
            if buffer.len() >= length {
                let mut packet = buffer.split_to(length);
                packet.advance(4);
                return Ok(Some(packet));
            }
        }
        // The read is capped, so that a flood before authentication stays within the packet limit.
        let room = MAX_STARTUP_PACKET_BYTES.saturating_sub(buffer.len()).max(1);
        let mut limited = (&mut *stream).take(room as u64);
        if limited.read_buf(buffer).await.map_err(connection_lost)? == 0 {
            return if buffer.is_empty() { Ok(None) } else { Err(incomplete()) };
        }
    }
}

fn parse_cancel_request(body: &[u8]) -> PgResult<InitialRequest> {
    let request = body.split_first_chunk().and_then(|(pid, secret)| {
        Some(InitialRequest::Cancel {
            pid: i32::from_be_bytes(*pid),
            secret: CancelSecret::from_bytes(secret)?,
        })
    });
    request.ok_or_else(|| protocol_violation("invalid length of startup packet"))
}

fn newest_minor_version() -> u16 {
    Behavior::ExtendedHandshake.select_if_enabled(LONG_CANCEL_KEY_MINOR_VERSION, 0)
}

fn parse_startup(version: u32, mut body: &[u8]) -> PgResult<StartupPacket> {
    let (major, minor_version) = (version >> 16, version as u16);
    if major != 3 {
        return Err(PgError::report(
            Severity::Fatal,
            code::FEATURE_NOT_SUPPORTED,
            format!(
                "unsupported frontend protocol {major}.{minor_version}: server supports 3.0 to 3.{}",
                newest_minor_version()
            ),
        ));
    }
    let mut parameters = Vec::new();
    loop {
        let name = take_cstring(&mut body)?;
        if name.is_empty() {
            break;
        }
        parameters.push((name, take_cstring(&mut body)?));
    }
    if !body.is_empty() {
        return Err(protocol_violation("invalid startup packet layout: expected terminator as last byte"));
    }
    Ok(StartupPacket { minor_version, parameters })
}

fn take_cstring(body: &mut &[u8]) -> PgResult<String> {
    let layout = || protocol_violation("invalid startup packet layout: expected terminator as last byte");
    let end = body.iter().position(|byte| *byte == 0).ok_or_else(layout)?;
    let text = std::str::from_utf8(&body[..end])
        .map_err(|_| protocol_violation("startup packet is not valid UTF-8"))?
        .to_owned();
    *body = &body[end + 1..];
    Ok(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Reads the initial request from a stream that the client closes after sending `input`.
    async fn read_request(input: &[u8]) -> (Result<InitialRequest, String>, Vec<u8>) {
        read_request_with_tls(input, TlsAvailability::Refused).await
    }

    async fn read_request_with_tls(
        input: &[u8],
        encryption: TlsAvailability,
    ) -> (Result<InitialRequest, String>, Vec<u8>) {
        let (mut client, mut server) = tokio::io::duplex(64 * 1024);
        client.write_all(input).await.expect("the pipe holds the input");
        client.shutdown().await.expect("shutdown");
        let result = read_initial_request(&mut server, &mut BytesMut::new(), encryption)
            .await
            .map_err(|error| error.message().to_string());
        drop(server);
        let mut answer = Vec::new();
        client.read_to_end(&mut answer).await.expect("the pipe reads");
        (result, answer)
    }

    fn encode_startup_packet(code: u32, body: &[u8]) -> Vec<u8> {
        let mut bytes = (body.len() as u32 + 8).to_be_bytes().to_vec();
        bytes.extend(code.to_be_bytes());
        bytes.extend(body);
        bytes
    }

    #[tokio::test]
    async fn initial_requests_are_parsed() {
        let startup = encode_startup_packet(196_608, b"user\0bob\0database\0d\0\0");
        let (opening, answer) = read_request(&startup).await;
        let Ok(InitialRequest::Start(start)) = opening else { panic!("{opening:?}") };
        assert_eq!(
            (start.get("user"), start.get("database"), start.get("x")),
            (Some("bob"), Some("d"), None)
        );
        assert_eq!(answer, b"");

        let cancel = encode_startup_packet(CANCEL_REQUEST_CODE, &[0, 0, 0, 7, 0, 0, 0, 9]);
        assert_eq!(
            read_request(&cancel).await.0,
            Ok(InitialRequest::Cancel { pid: 7, secret: CancelSecret::Short(9) })
        );
        assert_eq!(read_request(b"").await.0, Ok(InitialRequest::Disconnected));
        assert_eq!(
            read_request(&encode_startup_packet(SSL_REQUEST_CODE, b"")).await,
            (Ok(InitialRequest::Disconnected), b"N".to_vec())
        );
    }

    #[tokio::test]
    async fn plaintext_after_ssl_request_is_rejected() {
        let mut bytes = encode_startup_packet(SSL_REQUEST_CODE, b"");
        bytes.extend(encode_startup_packet(196_608, b"user\0bob\0\0"));
        for encryption in [TlsAvailability::Refused, TlsAvailability::Offered] {
            let (opening, answer) = read_request_with_tls(&bytes, encryption).await;
            assert_eq!(opening, Err("received unencrypted data after SSL request".to_string()));
            assert_eq!(answer, b"");
        }
    }

    #[tokio::test]
    async fn ssl_request_is_accepted_only_once() {
        let request = encode_startup_packet(SSL_REQUEST_CODE, b"");
        assert_eq!(
            read_request_with_tls(&request, TlsAvailability::Offered).await,
            (Ok(InitialRequest::StartTls), b"S".to_vec())
        );
        let (opening, answer) = read_request_with_tls(&request, TlsAvailability::AlreadyActive).await;
        assert_eq!((opening, answer), (Err("unsupported frontend protocol".to_string()), Vec::new()));
    }

    #[tokio::test]
    async fn malformed_startup_packets_are_rejected() {
        let check = async |bytes: Vec<u8>, expect: &str| {
            assert_eq!(read_request(&bytes).await.0, Err(expect.to_string()), "{bytes:?}");
        };
        check(vec![0xff; 40], "invalid length of startup packet").await;
        check(vec![0, 0, 0, 7, 0, 3, 0, 0], "invalid length of startup packet").await;
        check(b"GET / HTTP/1.1\r\n\r\n".to_vec(), "invalid length of startup packet").await;
        check(vec![0, 0], "incomplete startup packet").await;
        check(
            encode_startup_packet(196_608, b"user\0bob"),
            "invalid startup packet layout: expected terminator as last byte",
        )
        .await;
        check(
            encode_startup_packet(196_608, b"\0x"),
            "invalid startup packet layout: expected terminator as last byte",
        )
        .await;
        check(
            encode_startup_packet(131_072, b"\0"),
            "unsupported frontend protocol 2.0: server supports 3.0 to 3.0",
        )
        .await;
        check(vec![0, 0, 0x27, 0x11, 0, 3, 0, 0], "invalid length of startup packet").await;
    }
}
