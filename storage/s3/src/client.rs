//! The client for one bucket.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::io;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey, Checksum};
use object_store::{ClientOptions, Result, RetryConfig};
use parking_lot::Mutex;
use url::Url;

use crate::credentials::Credentials;
use crate::error_response::ErrorCheckingConnector;
use crate::retry::RetryPolicy;
use crate::upload::AdaptiveUploadOptions;

/// The number of immediate retries of a request, which is enough for a busy store's transient errors.
/// [`Client::with_retries`] handles longer outages.
const MAX_QUICK_RETRIES: usize = 4;
const QUICK_RETRY_TIMEOUT: Duration = Duration::from_secs(10);
const MAX_ENDPOINT_BYTES: usize = 1024;

/// A bucket's location and connection settings. The strings go into requests unescaped, so the caller must have
/// validated them.
pub struct Config<'a> {
    /// The bucket's name.
    pub bucket: &'a str,
    /// The region that requests are signed for.
    pub region: Option<&'a str>,
    /// The endpoint, from [`parse_endpoint`]. Defaults to the AWS endpoint of the region.
    pub endpoint: Option<&'a str>,
    /// The source of the credentials.
    pub credentials: Credentials,
    /// The KMS key with which the store should encrypt uploads.
    pub kms_key: Option<&'a str>,
    /// The timeout of a request. It is extended for large transfers over a slow link.
    pub request_timeout: Duration,
}

/// A client for one bucket. Clones share the connections, and the upload settings that were found to work with the
/// object store.
#[derive(Clone)]
pub struct Client {
    pub(crate) shared: Arc<ClientShared>,
    pub(crate) retry_policy: Option<Arc<RetryPolicy>>,
}

pub(crate) struct ClientShared {
    builder: AmazonS3Builder,
    is_plain_http: bool,
    /// Whether credentials may be fetched, over HTTPS.
    has_role: bool,
    stores: Mutex<BTreeMap<RequestOptions, Arc<AmazonS3>>>,
    pub(crate) request_timeout: Duration,
    pub(crate) upload_tuning: Mutex<AdaptiveUploadOptions>,
    /// Whether any request has succeeded. Before the first success, a rejection or connection failure probably means a
    /// mistyped key or URL rather than an outage.
    pub(crate) has_succeeded: AtomicBool,
}

/// The options that an [`AmazonS3`] instance fixes for all its requests. Only uploads use non-default options.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct RequestOptions {
    pub(crate) has_checksum: bool,
    /// How many times the normal request timeout is doubled for this request.
    pub(crate) timeout_doublings: u32,
}

impl Client {
    /// Creates a client, without sending any request.
    ///
    /// # Errors
    /// When there are no valid credentials.
    pub fn new(config: Config<'_>) -> io::Result<Self> {
        // `reqwest` takes the process's provider.
        let _may_be_installed = redoubt_crypto::tls_provider().install_default();
        let has_role = matches!(config.credentials, Credentials::Role);
        let builder = config.credentials.builder()?.with_bucket_name(config.bucket).with_retry(RetryConfig {
            max_retries: MAX_QUICK_RETRIES,
            retry_timeout: QUICK_RETRY_TIMEOUT,
            ..RetryConfig::default()
        });
        let builder = config.region.into_iter().fold(builder, AmazonS3Builder::with_region);
        let builder = config.kms_key.into_iter().fold(builder, AmazonS3Builder::with_sse_kms_encryption);
        // This configuration key overrides any endpoint set in the environment.
        let builder = config
            .endpoint
            .into_iter()
            .fold(builder, |builder, url| builder.with_config(AmazonS3ConfigKey::S3Endpoint, url));
        let shared = ClientShared {
            builder,
            is_plain_http: config.endpoint.is_some_and(|url| url.starts_with("http://")),
            has_role,
            stores: Mutex::default(),
            request_timeout: config.request_timeout,
            upload_tuning: Mutex::default(),
            has_succeeded: AtomicBool::new(false),
        };
        Ok(Self { shared: Arc::new(shared), retry_policy: None })
    }

    /// Returns the store for listing, copying, deleting and small reads. Clones of the client return the same instance.
    ///
    /// # Errors
    /// When the HTTP client cannot be created.
    pub fn default_store(&self) -> Result<Arc<AmazonS3>> {
        self.store_with_options(RequestOptions::default())
    }

    pub(crate) fn store_with_options(&self, options: RequestOptions) -> Result<Arc<AmazonS3>> {
        match self.shared.stores.lock().entry(options) {
            Entry::Occupied(known) => Ok(known.get().clone()),
            Entry::Vacant(new) => Ok(new.insert(Arc::new(self.shared.build_s3_client(options)?)).clone()),
        }
    }
}

impl ClientShared {
    fn build_s3_client(&self, options: RequestOptions) -> Result<AmazonS3> {
        let limit = self.request_timeout * (1 << options.timeout_doublings);
        // A machine without certificates can still use plain HTTP.
        let http = ClientOptions::new()
            .with_allow_http(self.is_plain_http)
            .with_no_system_certificates(self.is_plain_http && !self.has_role)
            .with_timeout(limit);
        let builder =
            self.builder.clone().with_client_options(http).with_http_connector(ErrorCheckingConnector);
        if options.has_checksum { builder.with_checksum_algorithm(Checksum::SHA256) } else { builder }.build()
    }
}

/// Returns an endpoint URL in normalised form. Returns `None` unless it is an HTTP or HTTPS URL without a user, a
/// query, or characters that need escaping.
pub fn parse_endpoint(text: &str) -> Option<String> {
    let is_plain = text.len() <= MAX_ENDPOINT_BYTES
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._:/[]".contains(&byte));
    let url = Url::parse(text).ok().filter(|url| is_plain && matches!(url.scheme(), "http" | "https"))?;
    Some(url.as_str().trim_end_matches('/').into())
}
