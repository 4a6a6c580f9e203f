//! Metadata stores for a cluster on several machines: etcd and the Kubernetes API.
//!
//! Every call blocks. Reads are linearizable.

mod agent;
mod credentials;
mod etcd;
mod kubernetes;
mod resolver;

pub use credentials::{EtcdCredentials, SetupError};
pub use etcd::Etcd;
pub use kubernetes::{KubernetesStore, ServiceAccount};

use redoubt_client::{MetadataError, MetadataStore, ValueWithRevision};

/// A metadata store selected by URL.
pub enum RemoteStore {
    /// A store in etcd, selected by an `etcd://` or `etcds://` URL.
    Etcd(Etcd),
    /// A store in a Kubernetes Secret, selected by a `kubernetes://` URL.
    Kubernetes(KubernetesStore),
}

impl RemoteStore {
    /// Creates a client without sending any request. `access` applies to etcd only; Kubernetes is accessed as the pod's
    /// service account.
    ///
    /// # Errors
    /// Fails if the URL is malformed, or the credentials are not suitable for it.
    pub fn new(url: &str, access: &EtcdCredentials) -> Result<Self, SetupError> {
        match KubernetesStore::is_kubernetes_url(url) {
            true => KubernetesStore::new(url, &ServiceAccount::from_pod_environment()?).map(Self::Kubernetes),
            false => Etcd::new(url, access).map(Self::Etcd),
        }
    }

    /// Checks that a write would succeed, without storing anything.
    ///
    /// # Errors
    /// Fails if a real write would fail.
    pub fn check_writable(&self) -> Result<(), MetadataError> {
        match self {
            Self::Etcd(etcd) => etcd.check_writable(),
            Self::Kubernetes(kubernetes) => kubernetes.check_writable(),
        }
    }

    /// Returns the servers' addresses, each as `HOST:PORT`.
    pub fn servers(&self) -> &[String] {
        match self {
            Self::Etcd(etcd) => etcd.servers(),
            Self::Kubernetes(kubernetes) => kubernetes.servers(),
        }
    }

    fn as_metadata_store(&self) -> &dyn MetadataStore {
        match self {
            Self::Etcd(etcd) => etcd,
            Self::Kubernetes(kubernetes) => kubernetes,
        }
    }
}

impl MetadataStore for RemoteStore {
    fn read(&self, key: &str) -> Result<Option<ValueWithRevision>, MetadataError> {
        self.as_metadata_store().read(key)
    }

    fn read_range(&self, keys: &[String]) -> Result<Vec<Option<ValueWithRevision>>, MetadataError> {
        self.as_metadata_store().read_range(keys)
    }

    fn compare_and_set(&self, key: &str, expected: Option<u64>, value: &[u8]) -> Result<u64, MetadataError> {
        self.as_metadata_store().compare_and_set(key, expected, value)
    }
}

/// Extracts the error message from a server's response, shortened and cleaned up for one log line.
fn error_message(response: &serde_json::Value, body: &[u8]) -> String {
    let text = String::from_utf8_lossy(body);
    let reason = response["message"].as_str().or(response["error"].as_str()).unwrap_or(text.trim());
    reason.chars().filter(|letter| !letter.is_control()).take(300).collect()
}
