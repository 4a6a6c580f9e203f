//! A metadata store that keeps all of a cluster's keys in one Kubernetes Secret. Updates replace the Secret,
//! conditional on its `resourceVersion`.
//!
//! With a single object, a Role can grant exactly the access that members need: `get` and `update` on this Secret. The
//! store does not create the Secret.

mod records;

use crate::agent::ReloadingAgent;
use crate::credentials::{EtcdCredentials, SetupError};
use base64::prelude::{BASE64_STANDARD, Engine};
use parking_lot::Mutex;
use records::StoredKeyValues;
use redoubt_client::{MetadataError, MetadataStore, ValueWithRevision};
use serde_json::Value;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};
use ureq::http::{Method, Request};

const SCHEME: &str = "kubernetes://";
const SERVICE_ACCOUNT_DIR: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
/// The field in the Kubernetes Secret's `data` that holds all keys and values of the metadata store.
const RECORDS_FIELD: &str = "records";
/// The timeout of a read's first attempt. It is short because a pooled connection may lead to a server that no longer
/// exists, and the retry uses a new connection.
const FIRST_READ_TIMEOUT: Duration = Duration::from_secs(2);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a write is retried while it conflicts with writes to other keys, or while responses are lost.
const WRITE_RETRY_TIMEOUT: Duration = Duration::from_secs(10);
const MAX_RETRY_PAUSE_MS: u64 = 200;
/// How long a request is retried while the API server is rate limiting.
const RATE_LIMIT_RETRY_TIMEOUT: Duration = Duration::from_secs(20);

/// The address and credentials for the Kubernetes API.
#[derive(Clone, Debug)]
pub struct ServiceAccount {
    /// The API server's address, as `HOST:PORT`.
    pub api_server_address: String,
    /// The directory that holds `ca.crt` and `token`. The kubelet renews both in place.
    pub credentials_dir: PathBuf,
}

impl ServiceAccount {
    /// Returns the service account that Kubernetes provides to every container.
    pub(crate) fn from_pod_environment() -> Result<Self, SetupError> {
        let [Ok(host), Ok(port)] = ["KUBERNETES_SERVICE_HOST", "KUBERNETES_SERVICE_PORT"].map(std::env::var)
        else {
            return Err(SetupError::InvalidOptions(
                "a kubernetes:// URL works only in a pod: KUBERNETES_SERVICE_HOST is not set",
            ));
        };
        let api_server_address =
            if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") };
        Ok(Self { api_server_address, credentials_dir: SERVICE_ACCOUNT_DIR.into() })
    }
}

/// A metadata store kept in one Kubernetes Secret.
pub struct KubernetesStore {
    account: ServiceAccount,
    /// The Secret's URL.
    secret_url: String,
    agent: ReloadingAgent,
    /// The last text read from [`RECORDS_FIELD`], and its decoded form. Almost every read finds it unchanged.
    cached_records: Mutex<(String, Arc<StoredKeyValues>)>,
}

impl KubernetesStore {
    /// Whether `text` has the URL scheme of a Kubernetes store.
    pub fn is_kubernetes_url(text: &str) -> bool {
        text.starts_with(SCHEME)
    }

    /// Creates a client for `kubernetes://NAMESPACE/SECRET`. It sends no request yet.
    ///
    /// # Errors
    /// Fails if the URL is malformed, or the service account has no CA certificate for the API server.
    pub fn new(url: &str, account: &ServiceAccount) -> Result<Self, SetupError> {
        let is_name = |name: &str| {
            name.starts_with(char::is_alphanumeric)
                && name.chars().all(|letter| matches!(letter, 'a'..='z' | '0'..='9' | '-' | '.'))
        };
        let (namespace, name) = url
            .strip_prefix(SCHEME)
            .and_then(|rest| rest.split_once('/'))
            .filter(|(namespace, name)| is_name(namespace) && is_name(name))
            .ok_or_else(|| SetupError::Url(url.into()))?;
        let access = EtcdCredentials {
            cacert: Some(account.credentials_dir.join("ca.crt")),
            ..EtcdCredentials::default()
        };
        Ok(Self {
            account: account.clone(),
            secret_url: format!(
                "https://{}/api/v1/namespaces/{namespace}/secrets/{name}",
                account.api_server_address
            ),
            agent: ReloadingAgent::new(&access, true)?,
            cached_records: Mutex::default(),
        })
    }

    /// Does a dry run of a write, which goes through authorisation and admission but stores nothing.
    ///
    /// # Errors
    /// Fails if a real write would fail.
    pub fn check_writable(&self) -> Result<(), MetadataError> {
        match self.request_secret(Method::PUT, "?dryRun=All", &self.fetch()?.0.to_string(), REQUEST_TIMEOUT) {
            Ok(_) | Err(MetadataError::Conflict) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Returns the random ID of the most recent write, to any key, that an earlier read has seen. This call sends no
    /// request.
    pub fn last_seen_write_id(&self) -> Option<u64> {
        self.cached_records.lock().1.last_write_id()
    }

    pub(crate) fn servers(&self) -> &[String] {
        std::slice::from_ref(&self.account.api_server_address)
    }

    /// Sends a request for the Secret, and returns the Secret from the response.
    fn request_secret(
        &self,
        method: Method,
        query: &str,
        body: &str,
        timeout: Duration,
    ) -> Result<Value, MetadataError> {
        let path = self.account.credentials_dir.join("token");
        let token = std::fs::read_to_string(&path).map_err(|error| {
            MetadataError::Failed(format!("could not read \"{}\": {error}", path.display()))
        })?;
        let exchange = || -> Result<_, ureq::Error> {
            let request = Request::builder()
                .method(&method)
                .uri(format!("{}{query}", self.secret_url))
                .header("Authorization", format!("Bearer {}", token.trim()))
                .header("Content-Type", "application/json")
                .header("User-Agent", "redoubt");
            let agent = self.agent.current_agent();
            let mut response = match body {
                "" => agent
                    .run(agent.configure_request(request.body(())?).timeout_global(Some(timeout)).build()),
                _ => agent
                    .run(agent.configure_request(request.body(body)?).timeout_global(Some(timeout)).build()),
            }?;
            let retry_after_s =
                response.headers().get("Retry-After").and_then(|value| value.to_str().ok()?.parse().ok());
            Ok((response.status().as_u16(), retry_after_s, response.body_mut().read_to_vec()?))
        };
        let place = format!("Kubernetes' API at {}", self.account.api_server_address);
        let begun = Instant::now();
        let (status, body) = loop {
            let (status, retry_after_s, body) =
                exchange().map_err(|error| MetadataError::Failed(format!("{place}: {error}")))?;
            // A request rejected with 429 has had no effect.
            let Some(left) = RATE_LIMIT_RETRY_TIMEOUT.checked_sub(begun.elapsed()).filter(|_| status == 429)
            else {
                break (status, body);
            };
            std::thread::park_timeout(left.min(Duration::from_secs(retry_after_s.unwrap_or(1_u64).max(1))));
        };
        let answer: Value = serde_json::from_slice(&body).unwrap_or_default();
        // Without a version, the next write would be unconditional.
        let is_secret =
            answer["metadata"]["resourceVersion"].as_str().is_some_and(|version| !version.is_empty())
                && matches!(answer["data"], Value::Null | Value::Object(_));
        let reason = || format!("{place}: {} (HTTP {status})", crate::error_message(&answer, &body));
        match status {
            200 if is_secret => Ok(answer),
            200 => Err(MetadataError::Failed(format!("{place}: the answer is not a Secret"))),
            409 => Err(MetadataError::Conflict),
            401 | 403 => Err(MetadataError::Denied(reason())),
            _ => Err(MetadataError::Failed(reason())),
        }
    }

    /// Reads and decodes the Secret. The request has no `resourceVersion`, so it gets the newest state rather than a
    /// cached one.
    fn fetch(&self) -> Result<(Value, Arc<StoredKeyValues>), MetadataError> {
        let get = |patience| self.request_secret(Method::GET, "", "", patience);
        let secret = get(FIRST_READ_TIMEOUT).or_else(|_| get(REQUEST_TIMEOUT))?;
        let (text, mut decoded) =
            (secret["data"][RECORDS_FIELD].as_str().unwrap_or_default(), self.cached_records.lock());
        if decoded.0 != text {
            let records = BASE64_STANDARD.decode(text).ok().and_then(|bytes| StoredKeyValues::decode(&bytes));
            let damaged = || MetadataError::Damaged(format!("\"{RECORDS_FIELD}\" of {}", self.secret_url));
            *decoded = (text.into(), Arc::new(records.ok_or_else(damaged)?));
        }
        Ok((secret, decoded.1.clone()))
    }
}

impl MetadataStore for KubernetesStore {
    fn read(&self, key: &str) -> Result<Option<ValueWithRevision>, MetadataError> {
        Ok(self.fetch()?.1.get(key).cloned())
    }

    /// Reads several keys. Unlike the trait's contract, this implementation accepts any keys in any order.
    fn read_range(&self, keys: &[String]) -> Result<Vec<Option<ValueWithRevision>>, MetadataError> {
        let records = self.fetch()?.1;
        Ok(keys.iter().map(|key| records.get(key).cloned()).collect())
    }

    fn compare_and_set(&self, key: &str, expected: Option<u64>, value: &[u8]) -> Result<u64, MetadataError> {
        let receipt = getrandom::u64().map_err(|error| MetadataError::Failed(error.to_string()))?;
        // `in_doubt` is the revision of the first attempt that got no response and may have been
        // stored.
        let (begun, mut in_doubt, mut pause_ms) = (Instant::now(), None, 4);
        loop {
            let (mut secret, records) = self.fetch()?;
            if let Some(revision) = records.revision_of_write(receipt) {
                return Ok(revision);
            }
            if records.get(key).map(|found| found.revision) != expected {
                // The Secret has changed, so any attempt still in flight will be rejected.
                return Err(match in_doubt.is_none_or(|revision| records.has_write_ids_since(revision)) {
                    true => MetadataError::Conflict,
                    false => MetadataError::Failed(format!("it is not known whether {key} was written")),
                });
            }
            let (revision, bytes) = records.encode_with_write(key, value, receipt)?;
            secret["data"][RECORDS_FIELD] = BASE64_STANDARD.encode(bytes).into();
            let failure = match self.request_secret(Method::PUT, "", &secret.to_string(), REQUEST_TIMEOUT) {
                Ok(_) => return Ok(revision),
                Err(MetadataError::Conflict) => {
                    format!("could not write {key} because of repeated concurrent writes")
                }
                Err(MetadataError::Failed(reason)) => {
                    in_doubt.get_or_insert(revision);
                    reason
                }
                Err(error) => return Err(error),
            };
            if begun.elapsed() > WRITE_RETRY_TIMEOUT {
                return Err(MetadataError::Failed(failure));
            }
            // The random receipt provides jitter, so that competing writers do not collide again.
            std::thread::park_timeout(Duration::from_millis((pause_ms + receipt % pause_ms) / 2));
            pause_ms = MAX_RETRY_PAUSE_MS.min(2 * pause_ms);
        }
    }
}
