//! Sockets to other servers, with optional TLS.

use super::certificate::CertificateVerifier;
use super::connect::connect;
use super::{CLEANUP_TIMEOUT, ConnectionInfo, connection_failure_error, protocol_violation_error, try_io};
use redoubt_error::PgResult;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, ClientConnection, StreamOwned};
use socket2::{SockAddr, Socket, TcpKeepalive, Type};
use std::io::{self, Read, Write};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The socket timeout, which is how long an interrupt may go unnoticed.
pub(super) const INTERRUPT_CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// The value of `sslrootcert` that stands for the operating system's authorities.
const SYSTEM_ROOTS: &str = "system";
const SSL_REQUEST_CODE: u32 = 80_877_103;
const CANCEL_REQUEST_CODE: u32 = 80_877_102;

pub(super) trait Stream: Read + Write + Send {
    fn socket(&self) -> &Socket;
    fn uses_tls(&self) -> bool;
}

impl Stream for Socket {
    fn socket(&self) -> &Socket {
        self
    }

    fn uses_tls(&self) -> bool {
        false
    }
}

impl Stream for rustls::StreamOwned<rustls::ClientConnection, Socket> {
    fn socket(&self) -> &Socket {
        &self.sock
    }

    fn uses_tls(&self) -> bool {
        true
    }
}

#[derive(Clone)]
pub(super) enum Address {
    Tcp(String, u16),
    Unix(String),
}

impl Address {
    pub(super) fn from_info(info: &ConnectionInfo) -> PgResult<Address> {
        let port = info.get("port").unwrap_or("5432");
        let number = port.trim().parse().ok().filter(|port| *port > 0);
        let port =
            number.ok_or_else(|| connection_failure_error(format!("invalid port number: \"{port}\"")))?;
        Ok(match info.get("hostaddr").or(info.get("host")) {
            Some(directory) if directory.starts_with('/') => {
                Address::Unix(format!("{directory}/.s.PGSQL.{port}"))
            }
            host => Address::Tcp(host.unwrap_or("localhost").into(), port),
        })
    }
}

impl std::fmt::Display for Address {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Address::Tcp(host, port) => write!(f, "at \"{host}\", port {port}"),
            Address::Unix(path) => write!(f, "on socket \"{path}\""),
        }
    }
}

/// Whether one attempt to connect uses TLS.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Encryption {
    Off,
    IfOffered,
    Required,
}

impl Encryption {
    /// Returns the first attempt that `sslmode` asks for, and the one that follows if the server refuses it.
    pub(super) fn attempts(address: &Address, info: &ConnectionInfo) -> PgResult<(Self, Option<Self>)> {
        let attempts = match ssl_mode(info) {
            "verify-full" => (Self::Required, None),
            weak if info.get("sslrootcert") == Some(SYSTEM_ROOTS) => {
                return Err(connection_failure_error(format!(
                    "weak sslmode \"{weak}\" may not be used with sslrootcert=system"
                )));
            }
            "disable" => (Self::Off, None),
            "allow" => (Self::Off, Some(Self::IfOffered)),
            "prefer" => (Self::IfOffered, Some(Self::Off)),
            "require" | "verify-ca" => (Self::Required, None),
            other => return Err(connection_failure_error(format!("invalid sslmode value: \"{other}\""))),
        };
        Ok(if matches!(address, Address::Unix(_)) { (Self::Off, None) } else { attempts })
    }
}

fn ssl_mode(info: &ConnectionInfo) -> &str {
    let default = if info.get("sslrootcert") == Some(SYSTEM_ROOTS) { "verify-full" } else { "prefer" };
    info.get("sslmode").unwrap_or(default)
}

/// Connects to a server. The TLS handshake takes place when the stream is first used.
pub(super) fn open_stream(
    address: &Address,
    info: &ConnectionInfo,
    encryption: Encryption,
    deadline: Option<Instant>,
) -> PgResult<Box<dyn Stream>> {
    let mut socket = connect(address, deadline)?;
    socket
        .set_read_timeout(Some(INTERRUPT_CHECK_INTERVAL))
        .and(socket.set_write_timeout(Some(INTERRUPT_CHECK_INTERVAL)))
        .map_err(connection_failure_error)?;
    let Address::Tcp(host, _) = address else { return Ok(Box::new(socket)) };
    set_socket_options(&socket, info)?;
    if encryption == Encryption::Off {
        return Ok(Box::new(socket));
    }
    let mut answer = [0];
    socket
        .write_all([8, SSL_REQUEST_CODE].map(u32::to_be_bytes).as_flattened())
        .map_err(connection_failure_error)?;
    retry_io(deadline, || socket.read_exact(&mut answer))?;
    match (answer[0], encryption) {
        (b'N', Encryption::IfOffered) => Ok(Box::new(socket)),
        (b'N', _) => Err(connection_failure_error("server does not support SSL, but SSL was required")),
        (b'S', _) => {
            let name = ServerName::try_from(info.get("host").unwrap_or(host).to_owned())
                .map_err(connection_failure_error)?;
            let tls =
                ClientConnection::new(Arc::new(tls_config(info)?), name).map_err(connection_failure_error)?;
            Ok(Box::new(StreamOwned::new(tls, socket)))
        }
        _ => Err(protocol_violation_error()),
    }
}

/// Sends a request to cancel a session's statement, and waits until the server has received it.
pub(super) fn send_cancel_request(server: &SockAddr, key: &[u8]) {
    let request = [[16, CANCEL_REQUEST_CODE].map(u32::to_be_bytes).as_flattened(), key].concat();
    let send = || {
        let mut socket = Socket::new(server.domain(), Type::STREAM, None)?;
        // The write timeout also applies to connecting.
        socket.set_write_timeout(Some(CLEANUP_TIMEOUT / 2))?;
        socket.set_read_timeout(Some(CLEANUP_TIMEOUT / 2))?;
        socket.connect(server)?;
        socket.write_all(&request)?;
        socket.read(&mut [0])
    };
    // Ignore a failure. The statement's response will then be late, which the caller detects.
    let _outcome = redoubt_buffer::run_blocking(send);
}

pub(super) fn retry_io<T>(deadline: Option<Instant>, mut call: impl FnMut() -> io::Result<T>) -> PgResult<T> {
    loop {
        if let Some(done) = try_io(deadline, &mut call)? {
            return Ok(done);
        }
    }
}

fn set_socket_options(socket: &Socket, info: &ConnectionInfo) -> PgResult<()> {
    let probes = info
        .duration_from_seconds("keepalives_idle")?
        .into_iter()
        .fold(TcpKeepalive::new(), TcpKeepalive::with_time);
    let probes = info
        .duration_from_seconds("keepalives_interval")?
        .into_iter()
        .fold(probes, TcpKeepalive::with_interval);
    let probes =
        info.positive_integer("keepalives_count")?.into_iter().fold(probes, TcpKeepalive::with_retries);
    if info.get("keepalives") != Some("0") {
        socket.set_tcp_keepalive(&probes).map_err(connection_failure_error)?;
    }
    let timeout = info.positive_integer("tcp_user_timeout")?.map(|ms| Duration::from_millis(ms.into()));
    socket.set_tcp_nodelay(true).and(socket.set_tcp_user_timeout(timeout)).map_err(connection_failure_error)
}

fn tls_config(info: &ConnectionInfo) -> PgResult<ClientConfig> {
    let mode = ssl_mode(info);
    let provider = Arc::new(redoubt_crypto::tls_provider());
    let trusted_certificates = match (info.get("sslrootcert"), mode.starts_with("verify")) {
        (Some(SYSTEM_ROOTS), _) => Some(rustls_native_certs::load_native_certs().certs),
        (Some(path), false) if matches!(std::fs::exists(path), Ok(false)) => None,
        (Some(path), _) => Some(read_certificates(path)?),
        (None, true) => return Err(connection_failure_error(format!("sslmode {mode} needs sslrootcert"))),
        (None, false) => None,
    };
    let verifier = CertificateVerifier {
        trusted_certificates,
        checks_host_name: mode == "verify-full",
        algorithms: provider.signature_verification_algorithms,
    };
    let builder = ClientConfig::builder_with_provider(provider.clone())
        .with_safe_default_protocol_versions()
        .map_err(connection_failure_error)?;
    let builder = builder.dangerous().with_custom_certificate_verifier(Arc::new(verifier));
    let mut config = match info.get("sslcert") {
        None => builder.with_no_client_auth(),
        Some(path) => {
            let key = read_pem_file(info.get("sslkey").unwrap_or(path), |bytes| {
                PrivateKeyDer::from_pem_slice(bytes).ok()
            })?;
            // The usual constructor compares the key with the certificate, which fails for X.509 version 1.
            let key = provider.key_provider.load_private_key(key).map_err(connection_failure_error)?;
            let certified = CertifiedKey::new(read_certificates(path)?, key);
            builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(certified)))
        }
    };
    config.enable_sni = info.get("sslsni") != Some("0");
    Ok(config)
}

fn read_certificates(path: &str) -> PgResult<Vec<CertificateDer<'static>>> {
    read_pem_file(path, |bytes| {
        CertificateDer::pem_slice_iter(bytes)
            .collect::<Result<Vec<_>, _>>()
            .ok()
            .filter(|all| !all.is_empty())
    })
}

/// Reads and parses a PEM file. The error reveals nothing about the file's contents, because any foreign server's owner
/// can choose the path.
fn read_pem_file<T>(path: &str, parse: impl FnOnce(&[u8]) -> Option<T>) -> PgResult<T> {
    const MAX_PEM_FILE_BYTES: u64 = 4 << 20;
    let file = std::fs::metadata(path)
        .ok()
        .filter(|file| file.is_file() && (1..MAX_PEM_FILE_BYTES).contains(&file.len()));
    file.and_then(|_| parse(&std::fs::read(path).ok()?))
        .ok_or_else(|| connection_failure_error(format!("could not read PEM file \"{path}\"")))
}
