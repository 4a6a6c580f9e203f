//! TLS for client connections: the certificate and key from `ssl_cert_file` and `ssl_key_file`, and the data for SCRAM
//! channel binding.

mod cipher;
mod keys;
mod movable;
mod records;
mod socket;

pub(crate) use records::SerializedTlsState;
pub(crate) use socket::TlsSocket;

use crate::credentials::ClientInfo;
use crate::socket::Socket;
use movable::Handshake;
use redoubt_version::Behavior;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::{NoServerSessionStorage, WebPkiClientVerifier, danger::ClientCertVerifier};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ServerConfig, ServerConnection};
use sha2::{Digest, Sha256, Sha384, Sha512};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::Arc;
use tokio::io::{AsyncRead, AsyncWrite, BufReader};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;
use x509_cert::der::asn1::ContextSpecific;
use x509_cert::der::{Encode, SliceReader, TagNumber};
use x509_cert::spki::AlgorithmIdentifierRef;

/// The maximum size of a TLS record. libpq before version 18 may read only this much at a time before it polls the
/// socket again, and the rest of a longer record would sit unnoticed in its TLS library.
const MAX_RECORD_BYTES: usize = 8192;
/// The ALPN name of PostgreSQL's protocol.
const ALPN_PROTOCOL: &[u8] = b"postgresql";
/// The first byte of a TLS handshake. It cannot be confused with a startup packet, because a length field that began
/// with this byte would exceed the maximum packet size.
pub(crate) const HANDSHAKE_RECORD_TYPE: u8 = 0x16;

/// The server's TLS configuration: its certificate and key, for TLS 1.2 and 1.3.
#[derive(Clone)]
pub struct Tls {
    config: Arc<ServerConfig>,
    /// The same configuration with [`ALPN_PROTOCOL`] enabled.
    alpn_config: Arc<ServerConfig>,
    channel_binding_hash: Option<Vec<u8>>,
    /// Whether TLS sessions can be handed over to another process (`redoubt.movable_tls`).
    supports_handover: bool,
}

impl Tls {
    /// Loads PEM files: the server's certificate chain and key, the authorities that sign client certificates, and the
    /// revocation lists. If `supports_handover` is false, rustls also handles a session's records after the handshake.
    ///
    /// # Errors
    /// Returns a sentence in PostgreSQL's wording that names the file, if it is unreadable or not PEM, or if the key is
    /// readable by others or does not match the certificate.
    pub fn load(
        certificate: &Path,
        key: &Path,
        authorities: Option<&Path>,
        revoked: Option<&Path>,
        supports_handover: bool,
    ) -> Result<Tls, String> {
        let chain: Vec<CertificateDer<'_>> = read_pem(certificate, "server certificate")?;
        let channel_binding_hash = tls_server_end_point_hash(&chain[0]);
        check_key_file(key)?;
        let private = PrivateKeyDer::from_pem_file(key)
            .map_err(|error| format!("could not load private key file \"{}\": {error}", key.display()))?;
        let provider = Arc::new(redoubt_crypto::tls_provider());
        let clients = authorities
            .map_or(Ok(WebPkiClientVerifier::no_client_auth()), |path| client_verifier(path, revoked))?;
        let certified = certified_key(chain, private, &provider)
            .map_err(|error| format!("could not use private key file \"{}\": {error}", key.display()))?;
        let mut config = ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .map_err(|error| error.to_string())?
            .with_client_cert_verifier(clients)
            .with_cert_resolver(Arc::new(SingleCertAndKey::from(certified)));
        // Disable TLS session resumption, which would skip checking the client's certificate, even if that has expired.
        (config.session_storage, config.send_tls13_tickets) = (Arc::new(NoServerSessionStorage {}), 0);
        config.max_fragment_size = Some(MAX_RECORD_BYTES);
        let mut alpn_config = config.clone();
        alpn_config.alpn_protocols = vec![ALPN_PROTOCOL.into()];
        Ok(Tls {
            config: config.into(),
            alpn_config: alpn_config.into(),
            channel_binding_hash,
            supports_handover,
        })
    }

    /// Returns the certificate's hash for channel binding (RFC 5929, section 4.1), or `None` for a signature algorithm
    /// that the section does not cover.
    pub fn channel_binding_hash(&self) -> Option<&[u8]> {
        self.channel_binding_hash.as_deref()
    }

    /// Performs the handshake of a connection that is never handed over, such as an HTTP client's.
    ///
    /// # Errors
    /// Fails on a handshake or socket error.
    pub async fn accept<S>(&self, stream: S) -> std::io::Result<TlsStream<S>>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        TlsAcceptor::from(self.config().clone()).accept(stream).await
    }

    /// Performs the TLS handshake of a SQL session. `is_direct` means that the client sent no SSLRequest first, so only
    /// ALPN shows that it intends to reach a database.
    pub(crate) async fn accept_session(
        &self,
        mut stream: BufReader<Socket>,
        client: &ClientInfo,
        is_direct: bool,
    ) -> std::io::Result<(ClientInfo, TlsSocket)> {
        let describe = move |connection: &ServerConnection| {
            (client.with_tls(connection), connection.alpn_protocol().is_some())
        };
        let ((visitor, has_alpn), socket) = if self.supports_handover {
            let handshake = Handshake::run(ServerConfig::clone(self.config()), &mut stream).await?;
            (
                describe(&handshake.connection),
                TlsSocket::from_movable(handshake.into_socket(stream.into_inner())?),
            )
        } else {
            let stream = self.accept(stream).await?;
            (describe(stream.get_ref().1), TlsSocket::from_rustls(stream))
        };
        if is_direct && !has_alpn {
            return Err(std::io::Error::other("a direct SSL connection needs ALPN"));
        }
        Ok((visitor, socket))
    }

    fn config(&self) -> &Arc<ServerConfig> {
        if Behavior::ExtendedHandshake.is_enabled() { &self.alpn_config } else { &self.config }
    }
}

/// Loads the private key and checks that it matches the certificate. The check is not left to rustls, because rustls
/// cannot parse X.509 version 1 certificates.
fn certified_key(
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
    provider: &rustls::crypto::CryptoProvider,
) -> Result<CertifiedKey, &'static str> {
    let key = provider
        .key_provider
        .load_private_key(key)
        .map_err(|_| "only RSA of 2048 to 4096 bits, ECDSA with P-256 or P-384, and Ed25519 are supported")?;
    let certified = CertifiedKey::new(chain, key);
    let named = crate::certificate::parse(&certified.cert[0])
        .and_then(|parsed| parsed.tbs_certificate().subject_public_key_info().to_der().ok());
    let is_named = named.zip(certified.key.public_key()).is_some_and(|(named, own)| named == *own);
    if is_named || certified.keys_match().is_ok() {
        Ok(certified)
    } else {
        Err("it does not belong to the certificate")
    }
}

/// Builds the verifier for client certificates. It accepts a client without a certificate, because `pg_hba.conf`
/// decides whether one is required.
fn client_verifier(
    authorities: &Path,
    revoked: Option<&Path>,
) -> Result<Arc<dyn ClientCertVerifier>, String> {
    let mut roots = rustls::RootCertStore::empty();
    roots.add_parsable_certificates(read_pem::<CertificateDer<'_>>(authorities, "root certificate")?);
    let lists = revoked.map(|path| read_pem(path, "SSL certificate revocation list")).transpose()?;
    WebPkiClientVerifier::builder_with_provider(roots.into(), redoubt_crypto::tls_provider().into())
        .with_crls(lists.unwrap_or_default())
        .enforce_revocation_expiration()
        .allow_unauthenticated()
        .build()
        .map_err(|error| format!("could not use ssl_ca_file and ssl_crl_file: {error}"))
}

fn read_pem<T: PemObject>(path: &Path, what: &str) -> Result<Vec<T>, String> {
    let items = T::pem_file_iter(path)
        .and_then(Iterator::collect::<Result<Vec<_>, _>>)
        .map_err(|error| error.to_string());
    items
        .and_then(|items| if items.is_empty() { Err("it contains no certificate".into()) } else { Ok(items) })
        .map_err(|error| format!("could not load {what} file \"{}\": {error}", path.display()))
}

/// Returns the names of an encrypted connection's TLS version and cipher suite.
pub fn version_and_cipher(connection: &ServerConnection) -> (String, String) {
    let version = match connection.protocol_version() {
        Some(rustls::ProtocolVersion::TLSv1_2) => "TLSv1.2".to_string(),
        Some(rustls::ProtocolVersion::TLSv1_3) => "TLSv1.3".to_string(),
        other => format!("{other:?}"),
    };
    let suite = connection.negotiated_cipher_suite().map(|suite| format!("{:?}", suite.suite()));
    // Use the standard suite names. rustls gives the TLS 1.3 suites a different prefix.
    (version, suite.unwrap_or_default().replace("TLS13_", "TLS_"))
}

/// Rejects a key file that other users can access, like PostgreSQL's check_ssl_key_file_permissions.
fn check_key_file(path: &Path) -> Result<(), String> {
    let shown = path.display();
    let metadata = std::fs::metadata(path)
        .map_err(|error| format!("could not access private key file \"{shown}\": {error}"))?;
    if !metadata.is_file() {
        return Err(format!("private key file \"{shown}\" is not a regular file"));
    }
    let forbidden = if metadata.uid() == 0 { 0o027 } else { 0o077 };
    if metadata.mode() & forbidden != 0 {
        return Err(format!("private key file \"{shown}\" has group or world access"));
    }
    Ok(())
}

/// Computes the certificate hash for `tls-server-end-point`. It uses the hash function of the certificate's own
/// signature, or SHA-256 if that function is weaker.
fn tls_server_end_point_hash(certificate: &[u8]) -> Option<Vec<u8>> {
    let parsed = crate::certificate::parse(certificate)?;
    let signature = parsed.signature_algorithm();
    Some(match signature.oid.as_bytes() {
        // RSA-PSS names its hash function in its first parameter, unless that is SHA-1.
        [42, 134, 72, 134, 247, 13, 1, 1, 10] => {
            let mut parameters = SliceReader::new(signature.parameters.as_ref()?.value()).ok()?;
            let hash =
                ContextSpecific::<AlgorithmIdentifierRef<'_>>::decode_explicit(&mut parameters, TagNumber(0))
                    .ok()?;
            match hash.as_ref().map(|hash| hash.value.oid.as_bytes()) {
                None | Some([96, 134, 72, 1, 101, 3, 4, 2, 1]) => Sha256::digest(certificate).to_vec(),
                Some([96, 134, 72, 1, 101, 3, 4, 2, 2]) => Sha384::digest(certificate).to_vec(),
                Some([96, 134, 72, 1, 101, 3, 4, 2, 3]) => Sha512::digest(certificate).to_vec(),
                Some(_) => return None,
            }
        }
        // MD5 and SHA-1 with RSA, SHA-1 with ECDSA, SHA-256 with either.
        [42, 134, 72, 134, 247, 13, 1, 1, 4 | 5 | 11]
        | [42, 134, 72, 206, 61, 4, 1]
        | [42, 134, 72, 206, 61, 4, 3, 2] => Sha256::digest(certificate).to_vec(),
        [42, 134, 72, 134, 247, 13, 1, 1, 12] | [42, 134, 72, 206, 61, 4, 3, 3] => {
            Sha384::digest(certificate).to_vec()
        }
        [42, 134, 72, 134, 247, 13, 1, 1, 13] | [42, 134, 72, 206, 61, 4, 3, 4] => {
            Sha512::digest(certificate).to_vec()
        }
        _ => return None,
    })
}
