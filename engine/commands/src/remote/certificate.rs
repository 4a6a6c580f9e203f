//! Verifies another server's certificate as libpq does.
//!
//! rustls applies the rules of the web. Those refuse what PostgreSQL's manual tells users to make: a certificate of
//! X.509 version 1, a server's certificate that is also an authority's, and a host name that is only the common name.
//! Only these cases are verified here.

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{self, WebPkiSupportedAlgorithms};
use rustls::pki_types::{CertificateDer, ServerName, SignatureVerificationAlgorithm, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};
use std::net::IpAddr;
use x509_cert::certificate::{CertificateInner, Raw, Version};
use x509_cert::der::asn1::{AnyRef, ObjectIdentifier};
use x509_cert::der::oid::AssociatedOid;
use x509_cert::der::{Decode, Encode};
use x509_cert::ext::pkix::name::GeneralName;
use x509_cert::ext::pkix::{BasicConstraints, ExtendedKeyUsage, KeyUsage, NameConstraints, SubjectAltName};

const MAX_CHAIN_LENGTH: usize = 8;
const COMMON_NAME: ObjectIdentifier = ObjectIdentifier::new_unwrap("2.5.4.3");
const SERVER_AUTHENTICATION: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.3.6.1.5.5.7.3.1");
/// The extensions that [`CertificateVerifier::verify_chain`] understands. No other may be critical.
const KNOWN_EXTENSIONS: [ObjectIdentifier; 4] =
    [BasicConstraints::OID, KeyUsage::OID, ExtendedKeyUsage::OID, SubjectAltName::OID];

/// Verifies the server's certificate to the extent that `sslmode` requires.
#[derive(Debug)]
pub(super) struct CertificateVerifier {
    pub trusted_certificates: Option<Vec<CertificateDer<'static>>>,
    pub checks_host_name: bool,
    pub algorithms: WebPkiSupportedAlgorithms,
}

#[derive(PartialEq)]
struct Certificate(CertificateInner<Raw>);

impl ServerCertVerifier for CertificateVerifier {
    fn verify_server_cert(
        &self,
        own: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let Some(trusted) = &self.trusted_certificates else { return Ok(ServerCertVerified::assertion()) };
        let parsed = Certificate::parse(own);
        match parsed.as_ref().filter(|own| own.is_version_1() || own.is_authority()) {
            Some(own) => {
                self.verify_chain(own, &Certificate::parse_all(chain), &Certificate::parse_all(trusted), now)?
            }
            None => {
                let mut roots = RootCertStore::empty();
                roots.add_parsable_certificates(trusted.iter().cloned());
                let own = ParsedCertificate::try_from(own)?;
                rustls::client::verify_server_cert_signed_by_trust_anchor(
                    &own,
                    &roots,
                    chain,
                    now,
                    self.algorithms.all,
                )?;
            }
        }
        if self.checks_host_name
            && ParsedCertificate::try_from(own)
                .and_then(|own| rustls::client::verify_server_name(&own, name))
                .is_err()
        {
            // An authority's name constraints have been applied only to the alternative names of the host's kind.
            let is_constrained = || {
                [chain, trusted]
                    .iter()
                    .any(|list| Certificate::parse_all(list).iter().any(Certificate::has_name_constraints))
            };
            if !parsed.is_some_and(|own| own.is_for_host(&name.to_str())) || is_constrained() {
                return Err(Error::General(format!(
                    "server certificate does not match host name \"{}\"",
                    name.to_str()
                )));
            }
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        own: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let Some(own) = Certificate::parse(own).filter(Certificate::is_version_1) else {
            return crypto::verify_tls12_signature(message, own, signed, &self.algorithms);
        };
        let of_scheme = self.algorithms.mapping.iter().filter(|(scheme, _)| *scheme == signed.scheme);
        let mut algorithms = of_scheme.flat_map(|(_, algorithms)| *algorithms);
        match algorithms.any(|algorithm| own.has_signed(*algorithm, message, signed.signature())) {
            true => Ok(HandshakeSignatureValid::assertion()),
            false => Err(CertificateError::BadSignature.into()),
        }
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        own: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let Some(own) = Certificate::parse(own).filter(Certificate::is_version_1) else {
            return crypto::verify_tls13_signature(message, own, signed, &self.algorithms);
        };
        let key = own.0.tbs_certificate().subject_public_key_info().to_der();
        let key = key.map_err(|_| CertificateError::BadEncoding)?;
        crypto::verify_tls13_signature_with_raw_key(message, &key.into(), signed, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

impl CertificateVerifier {
    /// Follows the issuers of the server's certificate, among those that it has sent, up to a trusted one.
    fn verify_chain(
        &self,
        own: &Certificate,
        sent: &[Certificate],
        trusted: &[Certificate],
        now: UnixTime,
    ) -> Result<(), CertificateError> {
        let mut current = own;
        for depth in 0..MAX_CHAIN_LENGTH {
            current.check_usable(now)?;
            if trusted.contains(current) {
                return Ok(());
            }
            // An authority of version 1 cannot say that it is one, so only the user can.
            let trusted_authorities =
                trusted.iter().filter(|root| root.is_version_1() || root.is_authority());
            let sent_authorities = sent.iter().take(MAX_CHAIN_LENGTH).filter(|sent| sent.is_authority());
            let is_issuer =
                |issuer: &&Certificate| issuer.may_issue(depth) && self.has_issued(issuer, current);
            current = trusted_authorities
                .chain(sent_authorities)
                .find(is_issuer)
                .ok_or(CertificateError::UnknownIssuer)?;
        }
        Err(CertificateError::UnknownIssuer)
    }

    fn has_issued(&self, issuer: &Certificate, Certificate(issued): &Certificate) -> bool {
        let (Ok(contents), Some(signature)) =
            (issued.tbs_certificate().to_der(), issued.signature().as_bytes())
        else {
            return false;
        };
        issuer.0.tbs_certificate().subject() == issued.tbs_certificate().issuer()
            && self.algorithms.all.iter().any(|algorithm| {
                has_contents(issued.signature_algorithm(), &algorithm.signature_alg_id())
                    && issuer.has_signed(*algorithm, &contents, signature)
            })
    }
}

impl Certificate {
    fn parse(encoded: &CertificateDer<'_>) -> Option<Certificate> {
        CertificateInner::from_der(encoded).ok().map(Certificate)
    }

    fn parse_all(encoded: &[CertificateDer<'_>]) -> Vec<Certificate> {
        encoded.iter().filter_map(Certificate::parse).collect()
    }

    /// Returns `None` if the extension is absent, and `Some(None)` if it is malformed or repeated.
    fn extension<'a, T: Decode<'a> + AssociatedOid>(&'a self) -> Option<Option<T>> {
        let found = self.0.tbs_certificate().get_extension::<T>().transpose()?;
        Some(found.ok().map(|(_, value)| value))
    }

    fn is_version_1(&self) -> bool {
        self.0.tbs_certificate().version() == Version::V1
    }

    fn is_authority(&self) -> bool {
        self.extension::<BasicConstraints>().flatten().is_some_and(|constraints| constraints.ca)
    }

    fn has_name_constraints(&self) -> bool {
        self.extension::<NameConstraints>().is_some()
    }

    /// Whether this authority may sign a certificate, with `depth` other authorities between it and the server.
    fn may_issue(&self, depth: usize) -> bool {
        let most = self
            .extension::<BasicConstraints>()
            .flatten()
            .and_then(|constraints| constraints.path_len_constraint);
        let may_sign =
            self.extension::<KeyUsage>().is_none_or(|usage| usage.is_some_and(|usage| usage.key_cert_sign()));
        may_sign && most.is_none_or(|most| depth <= most.into())
    }

    fn check_usable(&self, now: UnixTime) -> Result<(), CertificateError> {
        let contents = self.0.tbs_certificate();
        let mut extensions = contents.extensions().into_iter().flatten();
        let purposes = self.extension::<ExtendedKeyUsage>();
        if now.as_secs() < contents.validity().not_before.to_unix_duration().as_secs() {
            Err(CertificateError::NotValidYet)
        } else if now.as_secs() > contents.validity().not_after.to_unix_duration().as_secs() {
            Err(CertificateError::Expired)
        } else if self.has_name_constraints()
            || extensions
                .any(|extension| extension.critical && !KNOWN_EXTENSIONS.contains(&extension.extn_id))
        {
            Err(CertificateError::UnhandledCriticalExtension)
        } else if purposes.is_some_and(|purposes| {
            purposes.is_none_or(|purposes| !purposes.0.contains(&SERVER_AUTHENTICATION))
        }) {
            Err(CertificateError::InvalidPurpose)
        } else {
            Ok(())
        }
    }

    fn has_signed(
        &self,
        algorithm: &dyn SignatureVerificationAlgorithm,
        message: &[u8],
        signature: &[u8],
    ) -> bool {
        let key = self.0.tbs_certificate().subject_public_key_info();
        has_contents(&key.algorithm, &algorithm.public_key_alg_id())
            && key
                .subject_public_key
                .as_bytes()
                .is_some_and(|key| algorithm.verify_signature(key, message, signature).is_ok())
    }

    /// Whether the certificate names a host. The common name counts only if there is no alternative name of the host's
    /// kind, which is an address or a DNS name.
    fn is_for_host(&self, host: &str) -> bool {
        let address = host.parse::<IpAddr>().ok().map(|address| match address {
            IpAddr::V4(address) => address.octets().to_vec(),
            IpAddr::V6(address) => address.octets().to_vec(),
        });
        let Some(SubjectAltName(names)) = self.extension().unwrap_or(Some(SubjectAltName(Vec::new()))) else {
            return false;
        };
        let mut has_name_of_its_kind = false;
        for name in &names {
            let (matches, is_address) = match name {
                GeneralName::DnsName(name) => (matches_host(name.as_bytes(), host), false),
                GeneralName::IpAddress(bytes) => (Some(bytes.as_bytes()) == address.as_deref(), true),
                _ => continue,
            };
            if matches {
                return true;
            }
            has_name_of_its_kind |= is_address == address.is_some();
        }
        let common_name =
            self.0.tbs_certificate().subject().iter().find(|attribute| attribute.oid == COMMON_NAME);
        !has_name_of_its_kind && common_name.is_some_and(|name| matches_host(name.value.value(), host))
    }
}

/// Whether a name in a certificate stands for a host. A leading `*.` stands for any one label.
fn matches_host(name: &[u8], host: &str) -> bool {
    let domain = host.split_once('.').filter(|(label, domain)| !label.is_empty() && !domain.is_empty());
    name.eq_ignore_ascii_case(host.as_bytes())
        || name
            .strip_prefix(b"*.")
            .zip(domain)
            .is_some_and(|(name, (_, domain))| name.eq_ignore_ascii_case(domain.as_bytes()))
}

/// Whether the encoding of a sequence, without its tag and length, is `expected`.
fn has_contents(sequence: &impl Encode, expected: &[u8]) -> bool {
    sequence.to_der().is_ok_and(|encoded| AnyRef::from_der(&encoded).is_ok_and(|any| any.value() == expected))
}
