//! Member authentication: the cluster's own certificate authority, a certificate for each member, and mutual TLS 1.3.
//!
//! ```text
//! DIR/ca.pem, ca.key           the authority; its key is needed only to add further members
//! DIR/NAME.pem, NAME.key       one member's certificate and key; NAME is the certificate's only name
//! DIR/NAME.copy                a backup of ca.pem, NAME.pem and NAME.key, separated by form feeds
//! ```
//!
//! A member trusts only that authority. Key files are readable only by their owner. Corruption is detected by checking
//! signatures, and the three files and their backup are then restored from each other.

use std::fmt;
use std::fs::{self, File, OpenOptions};
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use quinn_proto::crypto::rustls::{QuicClientConfig, QuicServerConfig};
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair, KeyUsagePurpose};
use redoubt_protocol::NodeId;
use rustls::RootCertStore;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::ClientCertVerifier;
use sha2::{Digest, Sha256};

use crate::admission::{MemberAllowlist, fingerprint};
use crate::error::QuicError;

/// The versions of the connection protocol, as ALPN names, newest first. Two members use the first that both support.
/// Release 0.6.0 uses version 6.
const ALPN_PROTOCOLS: [&[u8]; 2] = [b"redoubt-storage/7", b"redoubt-storage/6"];
const CA_FILE_STEM: &str = "ca";
const PEM_FILE_SEPARATOR: &str = "\x0c";

/// A member of a cluster, as its certificate names it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum MemberName {
    /// A process that runs the engine.
    Writer,
    /// A storage node.
    Node(NodeId),
}

impl fmt::Display for MemberName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Writer => f.write_str("writer"),
            Self::Node(node) => write!(f, "node-{}", node.get()),
        }
    }
}

impl MemberName {
    /// Parses a name in the format that `Display` writes. Returns `None` if it is not a member name.
    pub fn parse(text: &str) -> Option<Self> {
        if text == "writer" {
            return Some(Self::Writer);
        }
        let number = text.strip_prefix("node-")?.parse().ok()?;
        let name = Self::Node(NodeId::new(number));
        (name.to_string() == text).then_some(name)
    }
}

/// A member's TLS credentials: its certificate and key, and the authority's certificate.
#[derive(Debug)]
pub struct Identity {
    name: MemberName,
    ca_certificate: CertificateDer<'static>,
    certificate: CertificateDer<'static>,
    key: PrivateKeyDer<'static>,
    allowlist: MemberAllowlist,
    /// The versions of the connection protocol that the member offers.
    protocols: &'static [&'static [u8]],
}

/// Creates a certificate authority and a certificate for each member, in a directory that must not contain any yet.
///
/// # Errors
/// Fails if the files already exist or cannot be written.
pub fn issue_certificates(directory: &Path, members: &[MemberName]) -> Result<(), QuicError> {
    let key = new_authority_key()?;
    fs::create_dir_all(directory).map_err(|source| QuicError::File { path: directory.to_owned(), source })?;
    write_file(file_path(directory, CA_FILE_STEM, "key"), &key, 0o600)?;
    issue_certificates_with_ca_key(directory, &key, members)
}

/// Generates a private key, in PEM format. The key alone defines a certificate authority.
///
/// # Errors
/// Fails if the system cannot supply random numbers.
pub fn new_authority_key() -> Result<String, QuicError> {
    Ok(KeyPair::generate().map_err(certificate_error)?.serialize_pem())
}

/// Like [`issue_certificates`], but with a certificate authority whose key is stored elsewhere.
///
/// # Errors
/// Fails like [`issue_certificates`], or if the key is invalid.
pub fn issue_certificates_with_ca_key(
    directory: &Path,
    authority_key: &str,
    members: &[MemberName],
) -> Result<(), QuicError> {
    fs::create_dir_all(directory).map_err(|source| QuicError::File { path: directory.to_owned(), source })?;
    let failure = |error: rcgen::Error| QuicError::Certificates(error.to_string());
    let key = KeyPair::from_pem(authority_key).map_err(failure)?;
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, "redoubt cluster");
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::DigitalSignature];
    let certificate = params.self_signed(&key).map_err(failure)?;
    write_file(file_path(directory, CA_FILE_STEM, "pem"), &certificate.pem(), 0o644)?;
    let authority = Issuer::new(params, key);
    for member in members {
        let name = member.to_string();
        let key = KeyPair::generate().map_err(failure)?;
        let mut params = CertificateParams::new(vec![name.clone()]).map_err(failure)?;
        params.distinguished_name.push(DnType::CommonName, &name);
        let certificate = params.signed_by(&key, &authority).map_err(failure)?;
        write_file(file_path(directory, &name, "pem"), &certificate.pem(), 0o644)?;
        write_file(file_path(directory, &name, "key"), &key.serialize_pem(), 0o600)?;
    }
    File::open(directory)
        .and_then(|directory| directory.sync_all())
        .map_err(|source| QuicError::File { path: directory.to_owned(), source })
}

fn write_file(path: PathBuf, text: &str, mode: u32) -> Result<(), QuicError> {
    let written =
        OpenOptions::new().write(true).create_new(true).mode(mode).open(&path).and_then(|mut file| {
            file.write_all(text.as_bytes())?;
            file.sync_all()
        });
    written.map_err(|source| QuicError::File { path, source })
}

fn file_path(directory: &Path, name: &str, kind: &str) -> PathBuf {
    directory.join(format!("{name}.{kind}"))
}

/// Atomically replaces the content of a certificate file or of its backup copy. A failure is only logged, because the
/// other copy still has the data.
fn replace_file(path: &Path, text: &str) {
    let draft = path.with_added_extension(format!("{:x}", std::process::id()));
    let _left_by_a_crash = fs::remove_file(&draft);
    let rename =
        |()| fs::rename(&draft, path).map_err(|source| QuicError::File { path: path.into(), source });
    if let Err(error) = write_file(draft.clone(), text, 0o600).and_then(rename) {
        tracing::warn!(%error, "could not write the second copy of the certificates");
    }
}

impl Identity {
    /// Reads a member's certificate and key, and the authority's certificate.
    ///
    /// # Errors
    /// Fails if one of them is missing or corrupt, and so is the backup copy.
    pub fn load(directory: &Path, name: MemberName) -> Result<Self, QuicError> {
        let own = |kind| file_path(directory, &name.to_string(), kind);
        let read = |path: &PathBuf| fs::read_to_string(path).unwrap_or_default();
        let (paths, copy_path) =
            ([file_path(directory, CA_FILE_STEM, "pem"), own("pem"), own("key")], own("copy"));
        let (texts, copy) = (paths.each_ref().map(read), read(&copy_path));
        let joined = texts.join(PEM_FILE_SEPARATOR);
        let error = match Self::parse(&joined, name) {
            Ok(identity) if joined == copy => return Ok(identity),
            Ok(identity) => {
                replace_file(&copy_path, &joined);
                return Ok(identity);
            }
            Err(error) => {
                format!(
                    "the certificates of {name} in \"{}\" are missing or damaged: {error}",
                    directory.display()
                )
            }
        };
        let identity = Self::parse(&copy, name).map_err(|_| QuicError::Certificates(error))?;
        for ((path, text), sound) in paths.iter().zip(texts).zip(copy.split(PEM_FILE_SEPARATOR)) {
            if text != sound {
                tracing::warn!(file = %path.display(), "restoring a damaged file from its copy");
                replace_file(path, sound);
            }
        }
        Ok(identity)
    }

    /// Parses an identity. Fails unless the authority signed the certificate for this member and the key matches it.
    fn parse(joined: &str, name: MemberName) -> Result<Self, Box<dyn std::error::Error>> {
        let mut texts = joined.split(PEM_FILE_SEPARATOR);
        let mut next = || texts.next().unwrap_or_default().as_bytes();
        let (ca_certificate, certificate) =
            (PemObject::from_pem_slice(next())?, PemObject::from_pem_slice(next())?);
        let identity = Self {
            name,
            ca_certificate,
            certificate,
            key: PemObject::from_pem_slice(next())?,
            allowlist: MemberAllowlist::default(),
            protocols: &ALPN_PROTOCOLS,
        };
        identity.client_cert_verifier()?.verify_client_cert(&identity.certificate, &[], UnixTime::now())?;
        identity.tls_client_config()?;
        let is_its_own = is_issued_to(std::slice::from_ref(&identity.certificate), name);
        is_its_own.then_some(identity).ok_or_else(|| "the certificate is another member's".into())
    }

    fn client_cert_verifier(&self) -> Result<Arc<dyn ClientCertVerifier>, QuicError> {
        WebPkiClientVerifier::builder_with_provider(self.root_store()?, crypto_provider())
            .build()
            .map_err(certificate_error)
    }

    /// Returns the member's name.
    pub fn name(&self) -> MemberName {
        self.name
    }

    /// Restricts this member to communicating with the members on an allowlist.
    pub fn with_allowlist(self, allowlist: MemberAllowlist) -> Self {
        Self { allowlist, ..self }
    }

    /// Makes this member offer only the oldest version of the connection protocol, as the previous release does. For
    /// tests of upgrades.
    pub fn with_oldest_protocol(self) -> Self {
        Self { protocols: &ALPN_PROTOCOLS[ALPN_PROTOCOLS.len() - 1..], ..self }
    }

    /// Returns the member allowlist. Code that opens TCP connections must check the peer against this list itself.
    pub fn allowlist(&self) -> &MemberAllowlist {
        &self.allowlist
    }

    /// Returns the SHA-256 hash of this member's certificate, in hexadecimal.
    pub fn fingerprint(&self) -> String {
        fingerprint(&self.certificate)
    }

    /// A symmetric key that only the holder of this member's private key can derive.
    pub fn derived_symmetric_key(&self) -> [u8; 32] {
        Sha256::new()
            .chain_update(b"redoubt member key")
            .chain_update(self.key.secret_der())
            .finalize()
            .into()
    }

    fn root_store(&self) -> Result<Arc<RootCertStore>, QuicError> {
        let mut roots = RootCertStore::empty();
        roots.add(self.ca_certificate.clone()).map_err(certificate_error)?;
        Ok(Arc::new(roots))
    }

    /// Returns the QUIC configuration for outgoing connections.
    pub(crate) fn client_config(&self) -> Result<QuicClientConfig, QuicError> {
        self.tls_client_config()?.try_into().map_err(certificate_error)
    }

    /// Returns the TLS configuration for outgoing connections, which also works over TCP.
    ///
    /// # Errors
    /// Fails if the certificate or key is unusable.
    pub fn tls_client_config(&self) -> Result<rustls::ClientConfig, QuicError> {
        let mut config = rustls::ClientConfig::builder_with_provider(crypto_provider())
            .with_protocol_versions(&[&rustls::version::TLS13])
            .map_err(certificate_error)?
            .with_root_certificates(self.root_store()?)
            .with_client_auth_cert(vec![self.certificate.clone()], self.key.clone_key())
            .map_err(certificate_error)?;
        config.alpn_protocols = self.protocols.iter().map(|name| name.to_vec()).collect();
        Ok(config)
    }

    /// Returns the QUIC configuration for incoming connections, which accepts only cluster members.
    pub(crate) fn server_config(&self) -> Result<QuicServerConfig, QuicError> {
        self.tls_server_config()?.try_into().map_err(certificate_error)
    }

    /// Returns the TLS configuration for incoming connections, which also works over TCP.
    ///
    /// # Errors
    /// Fails if the certificate or key is unusable.
    pub fn tls_server_config(&self) -> Result<rustls::ServerConfig, QuicError> {
        let mut config = rustls::ServerConfig::builder_with_provider(crypto_provider())
            .with_protocol_versions(&[&rustls::version::TLS13])
            .map_err(certificate_error)?
            .with_client_cert_verifier(self.client_cert_verifier()?)
            .with_single_cert(vec![self.certificate.clone()], self.key.clone_key())
            .map_err(certificate_error)?;
        config.alpn_protocols = self.protocols.iter().map(|name| name.to_vec()).collect();
        // Disable 0-RTT data, because it can be replayed, which would duplicate an append.
        config.max_early_data_size = 0;
        Ok(config)
    }
}

/// Returns the certificate chain that the peer presented.
pub(crate) fn peer_chain(connection: &quinn_proto::Connection) -> Vec<CertificateDer<'static>> {
    let identity = connection.crypto_session().peer_identity();
    identity.and_then(|identity| identity.downcast().ok()).map_or_else(Vec::new, |chain| *chain)
}

/// Returns the newest version of the connection protocol that both ends support.
pub(crate) fn negotiated_version(connection: &quinn_proto::Connection) -> u8 {
    let agreed = connection.crypto_session().handshake_data();
    let agreed =
        agreed.and_then(|agreed| agreed.downcast::<quinn_proto::crypto::rustls::HandshakeData>().ok());
    agreed.and_then(|agreed| agreed.protocol?.last()?.checked_sub(b'0')).unwrap_or(0)
}

/// Whether a verified certificate chain was issued to the member with the given name.
pub fn is_issued_to(chain: &[CertificateDer<'_>], name: MemberName) -> bool {
    let Some(certificate) = chain.first() else { return false };
    let text = name.to_string();
    let (Ok(certificate), Ok(name)) =
        (webpki::EndEntityCert::try_from(certificate), ServerName::try_from(text.as_str()))
    else {
        return false;
    };
    certificate.verify_is_valid_for_subject_name(&name).is_ok()
}

fn crypto_provider() -> Arc<rustls::crypto::CryptoProvider> {
    Arc::new(redoubt_crypto::tls_provider())
}

fn certificate_error(error: impl fmt::Display) -> QuicError {
    QuicError::Certificates(error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn certificates_and_their_backup_are_restored_from_each_other() {
        let home = tempfile::tempdir().expect("a directory");
        issue_certificates(home.path(), &[MemberName::Writer]).expect("issued");
        let load = || Identity::load(home.path(), MemberName::Writer).map(drop);
        let read = |name: &str| fs::read(home.path().join(name)).expect(name);
        // Damages a key or a signature while keeping the file valid Base64.
        let damage = |name: &str, at: usize| {
            let mut bytes = read(name);
            bytes[at] = if bytes[at] == b'A' { b'B' } else { b'A' };
            fs::write(home.path().join(name), bytes).expect("written");
        };
        load().expect("sound");
        for (name, at) in [("ca.pem", 300), ("writer.pem", 440), ("writer.key", 100), ("writer.copy", 300)] {
            let sound = read(name);
            damage(name, at);
            assert_eq!(load().map(|()| read(name)).expect(name), sound, "{name} is damaged");
            fs::remove_file(home.path().join(name)).expect("removed");
            assert_eq!(load().map(|()| read(name)).expect(name), sound, "{name} is missing");
        }
        ["ca.pem", "writer.copy"].into_iter().for_each(|name| damage(name, 300));
        assert!(load().is_err_and(|error| error.to_string().contains("are missing or damaged")));
    }

    #[test]
    fn member_names_round_trip() {
        let check =
            |text: &str, expect: Option<MemberName>| assert_eq!(MemberName::parse(text), expect, "{text}");
        check("writer", Some(MemberName::Writer));
        check("node-3", Some(MemberName::Node(NodeId::new(3))));
        check("node-03", None);
        check("node-", None);
        check("node--1", None);
        check("node-70000", None);
        check("", None);
        check("ca", None);
    }

    #[test]
    fn certificates_are_made_once_and_read_back() {
        use std::os::unix::fs::PermissionsExt;
        let directory = tempfile::tempdir().expect("a temporary directory");
        let members = [MemberName::Writer, MemberName::Node(NodeId::new(1))];
        issue_certificates(directory.path(), &members).expect("made");
        for member in members {
            let identity = Identity::load(directory.path(), member).expect("read");
            identity.client_config().expect("it can dial");
            identity.server_config().expect("it can be dialled");
            let key = fs::metadata(file_path(directory.path(), &member.to_string(), "key")).expect("a key");
            assert_eq!(key.permissions().mode() & 0o777, 0o600);
        }
        assert!(
            matches!(issue_certificates(directory.path(), &members), Err(QuicError::File { .. })),
            "never overwritten"
        );
        assert!(Identity::load(directory.path(), MemberName::Node(NodeId::new(2))).is_err());
    }
}
