//! The connections to one bucket.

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

use crate::answer::Connector;
use crate::credentials::Credentials;
use crate::retrying::Patience;
use crate::upload::Learned;

/// Enough for a busy store's passing errors. Longer trouble is for [`Client::retrying`].
const QUICK_RETRIES: usize = 4;
const QUICK_RETRY_LIMIT: Duration = Duration::from_secs(10);
const MAX_ENDPOINT_BYTES: usize = 1024;

/// Where a bucket is and how it is reached. Its texts go into requests unescaped, so the caller has checked them.
pub struct Config<'a> {
    /// Its name.
    pub bucket: &'a str,
    /// The region that requests are signed for.
    pub region: Option<&'a str>,
    /// From [`parse_endpoint`]. Without one, it is that of AWS in the region.
    pub endpoint: Option<&'a str>,
    /// Where the keys come from.
    pub credentials: Credentials,
    /// The key with which the store is to encrypt uploads.
    pub kms_key: Option<&'a str>,
    /// How long a request may take. Large transfers over a slow link get longer.
    pub request_limit: Duration,
}

/// One bucket. Clones share the connections, and what has been learned of the store.
#[derive(Clone)]
pub struct Client {
    pub(crate) shared: Arc<Shared>,
    pub(crate) patience: Option<Arc<Patience>>,
}

pub(crate) struct Shared {
    builder: AmazonS3Builder,
    is_plain_http: bool,
    stores: Mutex<BTreeMap<RequestOptions, Arc<AmazonS3>>>,
    pub(crate) request_limit: Duration,
    pub(crate) learned: Mutex<Learned>,
    /// Until then, a refusal or a failure to connect more likely comes of a mistyped key or URL.
    pub(crate) has_answered: AtomicBool,
}

/// What an [`AmazonS3`] fixes for all its requests. Only uploads depart from the default.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct RequestOptions {
    pub(crate) has_checksum: bool,
    /// How often the time limit is doubled.
    pub(crate) doublings: u32,
}

impl Client {
    /// Sends nothing yet.
    ///
    /// # Errors
    /// When there are no valid keys.
    pub fn new(config: Config<'_>) -> io::Result<Self> {
        let builder = config.credentials.builder()?.with_bucket_name(config.bucket).with_retry(RetryConfig {
            max_retries: QUICK_RETRIES,
            retry_timeout: QUICK_RETRY_LIMIT,
            ..RetryConfig::default()
        });
        let builder = config.region.into_iter().fold(builder, AmazonS3Builder::with_region);
        let builder = config.kms_key.into_iter().fold(builder, AmazonS3Builder::with_sse_kms_encryption);
        // This key outranks every endpoint that the environment names.
        let builder = config
            .endpoint
            .into_iter()
            .fold(builder, |builder, url| builder.with_config(AmazonS3ConfigKey::S3Endpoint, url));
        let shared = Shared {
            builder,
            is_plain_http: config.endpoint.is_some_and(|url| url.starts_with("http://")),
            stores: Mutex::default(),
            request_limit: config.request_limit,
            learned: Mutex::default(),
            has_answered: AtomicBool::new(false),
        };
        Ok(Self { shared: Arc::new(shared), patience: None })
    }

    /// For listing, copying, deleting and small reads. Clones give the same one.
    ///
    /// # Errors
    /// When no HTTP client can be made.
    pub fn objects(&self) -> Result<Arc<AmazonS3>> {
        self.store(RequestOptions::default())
    }

    pub(crate) fn store(&self, options: RequestOptions) -> Result<Arc<AmazonS3>> {
        match self.shared.stores.lock().entry(options) {
            Entry::Occupied(known) => Ok(known.get().clone()),
            Entry::Vacant(new) => Ok(new.insert(Arc::new(self.shared.build(options)?)).clone()),
        }
    }
}

impl Shared {
    fn build(&self, options: RequestOptions) -> Result<AmazonS3> {
        let limit = self.request_limit * (1 << options.doublings);
        let http = ClientOptions::new().with_allow_http(self.is_plain_http).with_timeout(limit);
        let builder = self.builder.clone().with_client_options(http).with_http_connector(Connector);
        if options.has_checksum { builder.with_checksum_algorithm(Checksum::SHA256) } else { builder }.build()
    }
}

/// Its normal form. Nothing unless it is an HTTP or HTTPS URL without a user, a query or anything that needs escaping.
pub fn parse_endpoint(text: &str) -> Option<String> {
    let is_plain = text.len() <= MAX_ENDPOINT_BYTES
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._:/[]".contains(&byte));
    let url = Url::parse(text).ok().filter(|url| is_plain && matches!(url.scheme(), "http" | "https"))?;
    Some(url.as_str().trim_end_matches('/').into())
}
