//! Client credentials for etcd, and the certificate authorities that the client trusts.

use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use ureq::tls::{Certificate, ClientCert, PemItem, PrivateKey, RootCerts, TlsConfig, parse_pem};

/// Authentication and TLS options, named as in `etcdctl`. Files are in PEM format.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EtcdCredentials {
    /// The certificate authorities that sign etcd's certificates.
    pub cacert: Option<PathBuf>,
    /// This client's certificate chain.
    pub cert: Option<PathBuf>,
    /// This client's private key.
    pub key: Option<PathBuf>,
    /// The etcd user and password, as `NAME:PASSWORD`.
    pub user: Option<String>,
}

/// An error from setting up a metadata store client.
#[derive(Debug, thiserror::Error)]
pub enum SetupError {
    /// The URL is malformed.
    #[error("\"{0}\" is not of the form etcd[s]://HOST[:PORT],...[/NAME] or kubernetes://NAMESPACE/SECRET")]
    Url(String),
    /// The options are inconsistent.
    #[error("{0}")]
    InvalidOptions(&'static str),
    /// A certificate or key cannot be read.
    #[error("could not use \"{}\": {reason}", path.display())]
    File {
        /// The path of the file that cannot be read.
        path: PathBuf,
        /// The reason why the file cannot be used.
        reason: String,
    },
}

impl EtcdCredentials {
    /// Overrides each option whose `REDOUBT_ETCD_*` environment variable is set. An empty variable clears the option.
    pub fn with_env_overrides(self) -> Self {
        let variable = |name: &str| std::env::var(format!("REDOUBT_ETCD_{name}")).ok();
        let path = |name, own| variable(name).map_or(own, |path| std::path::absolute(path).ok());
        Self {
            cacert: path("CACERT", self.cacert),
            cert: path("CERT", self.cert),
            key: path("KEY", self.key),
            user: variable("USER").or(self.user).filter(|user| !user.is_empty()),
        }
    }

    pub(crate) fn check_user(&self) -> Result<(), SetupError> {
        let malformed = SetupError::InvalidOptions("REDOUBT_ETCD_USER is not of the form NAME:PASSWORD");
        if self.user.as_deref().is_none_or(|user| user.contains(':')) { Ok(()) } else { Err(malformed) }
    }

    pub(crate) fn tls_config(&self, is_secure: bool) -> Result<TlsConfig, SetupError> {
        let provider = Arc::new(redoubt_crypto::tls_provider());
        let config = TlsConfig::builder().unversioned_rustls_crypto_provider(Arc::clone(&provider));
        let authorities = match (is_secure, &self.cacert) {
            (true, Some(path)) => read_certificates(path)?,
            (true, None) => {
                return Err(SetupError::InvalidOptions("an etcds:// URL needs REDOUBT_ETCD_CACERT"));
            }
            (false, None) if self.cert.is_none() && self.key.is_none() => return Ok(config.build()),
            (false, _) => {
                return Err(SetupError::InvalidOptions("certificates for etcd need an etcds:// URL"));
            }
        };
        let own = match (&self.cert, &self.key) {
            (None, None) => None,
            (Some(chain), Some(path)) => {
                let chain = read_certificates(chain)?;
                let key = read_and_parse(path, |pem| {
                    let key = PrivateKey::from_pem(pem)?;
                    // Check the key here, because ureq panics on a key that does not match the certificate.
                    let ders = chain.iter().map(|certificate| certificate.der().to_vec().into()).collect();
                    rustls::sign::CertifiedKey::from_der(ders, key.der().to_vec().try_into()?, &provider)?;
                    Ok(key)
                })?;
                Some(ClientCert::new_with_certs(&chain, key))
            }
            _ => {
                return Err(SetupError::InvalidOptions(
                    "REDOUBT_ETCD_CERT and REDOUBT_ETCD_KEY must be set together",
                ));
            }
        };
        Ok(config.root_certs(RootCerts::new_with_certs(&authorities)).client_cert(own).build())
    }
}

fn read_certificates(path: &Path) -> Result<Vec<Certificate<'static>>, SetupError> {
    read_and_parse(path, |pem| {
        let mut found = Vec::new();
        for item in parse_pem(pem) {
            if let PemItem::Certificate(certificate) = item? {
                found.push(certificate);
            }
        }
        if found.is_empty() { Err("it holds no certificate".into()) } else { Ok(found) }
    })
}

fn read_and_parse<T>(
    path: &Path,
    parse: impl FnOnce(&[u8]) -> Result<T, Box<dyn std::error::Error>>,
) -> Result<T, SetupError> {
    let parsed = std::fs::read(path).map_err(Into::into).and_then(|pem| parse(&pem));
    parsed.map_err(|error| SetupError::File { path: path.into(), reason: error.to_string() })
}

/// Formats the credentials without the password.
impl std::fmt::Debug for EtcdCredentials {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Access")
            .field("cacert", &self.cacert)
            .field("cert", &self.cert)
            .finish_non_exhaustive()
    }
}
