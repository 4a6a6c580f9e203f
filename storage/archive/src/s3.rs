//! A bucket of S3, or of a store that speaks its protocol.

mod credentials;
mod upload;

use std::collections::BTreeMap;
use std::error::Error as _;
use std::sync::{Arc, LazyLock};
use std::time::Duration;
use std::{io, iter};

use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey, Checksum};
use object_store::client::{HttpError, HttpErrorKind};
use object_store::{ClientOptions, Error, RetryConfig, StaticCredentialProvider};
use parking_lot::Mutex;
use tokio::runtime::Runtime;

/// Enough for a busy store's passing errors. The archiver tries again by itself, and long jobs do in `store/retrying.rs`.
const RETRIES: usize = 4;
const RETRY_LIMIT: Duration = Duration::from_secs(10);
const REQUEST_LIMIT: Duration = Duration::from_secs(30);

/// What a client fixes for all its requests. Only uploads depart from the default.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct RequestOptions {
    has_checksum: bool,
    /// How often the time limit is doubled.
    doublings: u32,
}

/// What a URL says of a bucket. It holds no secret, so that it can be shown and archived.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Bucket {
    pub(crate) name: String,
    /// As they were written.
    pub(crate) options: String,
    region: Option<String>,
    endpoint: Option<String>,
    credentials: Credentials,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Credentials {
    #[default]
    Environment,
    File,
    Role,
}

impl Bucket {
    pub(crate) fn parse(name: &str, options: &str) -> Result<Self, String> {
        let is_plain = |text: &str, others: &str| {
            !text.is_empty() && text.chars().all(|c| c.is_ascii_alphanumeric() || others.contains(c))
        };
        if !is_plain(name, "-._") {
            return Err("a bucket's name has letters, digits, \"-\", \".\" and \"_\"".into());
        }
        let mut bucket = Self { name: name.into(), options: options.into(), ..Self::default() };
        for option in options.split_terminator('&') {
            match option.split_once('=').unwrap_or((option, "")) {
                ("region", region) if is_plain(region, "-") => bucket.region = Some(region.into()),
                ("endpoint", url) if is_plain(url, "-._:/[]") && is_http(url) => {
                    bucket.endpoint = Some(url.into())
                }
                ("credentials", "role") => bucket.credentials = Credentials::Role,
                ("credentials", "file") => bucket.credentials = Credentials::File,
                (key, _) => {
                    return Err(format!(
                        "invalid option \"{key}\"; expected region=NAME, endpoint=http[s]://HOST[:PORT], credentials=role or credentials=file"
                    ));
                }
            }
        }
        if bucket.region.is_none() && bucket.endpoint.is_none() {
            return Err("an s3:// location needs ?region=NAME or ?endpoint=URL".into());
        }
        Ok(bucket)
    }

    /// The process has one client, and so one pool of connections, for each bucket and set of options.
    pub(crate) fn client(&self, options: RequestOptions) -> io::Result<Arc<AmazonS3>> {
        static CLIENTS: Mutex<BTreeMap<(Bucket, RequestOptions), Arc<AmazonS3>>> =
            Mutex::new(BTreeMap::new());
        let (mut clients, key) = (CLIENTS.lock(), (self.clone(), options));
        if !clients.contains_key(&key) {
            clients.insert(key.clone(), Arc::new(self.builder(options)?.build()?));
        }
        Ok(clients[&key].clone())
    }

    fn builder(&self, options: RequestOptions) -> io::Result<AmazonS3Builder> {
        // A builder without credentials would ask the machine's metadata service, which only `credentials=role` may do.
        let builder = match self.credentials {
            Credentials::Role => AmazonS3Builder::from_env(),
            Credentials::File => {
                AmazonS3Builder::new().with_credentials(Arc::new(credentials::Profile::from_environment()?))
            }
            Credentials::Environment => AmazonS3Builder::new()
                .with_credentials(Arc::new(StaticCredentialProvider::new(credentials::in_environment()?))),
        };
        let builder =
            if options.has_checksum { builder.with_checksum_algorithm(Checksum::SHA256) } else { builder };
        let limit = REQUEST_LIMIT * (1 << options.doublings);
        let is_plain_http = self.endpoint.as_ref().is_some_and(|url| url.starts_with("http://"));
        let builder = builder
            .with_bucket_name(&self.name)
            .with_client_options(ClientOptions::new().with_allow_http(is_plain_http).with_timeout(limit))
            .with_retry(RetryConfig {
                max_retries: RETRIES,
                retry_timeout: RETRY_LIMIT,
                ..RetryConfig::default()
            });
        let builder = self.region.iter().fold(builder, AmazonS3Builder::with_region);
        // This key outranks every endpoint that the environment names.
        Ok(self
            .endpoint
            .iter()
            .fold(builder, |builder, url| builder.with_config(AmazonS3ConfigKey::S3Endpoint, url)))
    }
}

/// What drives the connections, from the first use of a bucket on.
pub(crate) fn runtime() -> io::Result<&'static Runtime> {
    static RUNTIME: LazyLock<io::Result<Runtime>> = LazyLock::new(|| {
        tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .thread_name("redoubt-s3")
            .enable_all()
            .build()
    });
    RUNTIME.as_ref().map_err(|error| io::Error::other(error.to_string()))
}

/// The client gives the status of an answer only as text.
pub(crate) fn status_of(error: &Error) -> Option<u16> {
    error.to_string().split_once("status code: ")?.1.get(..3)?.parse().ok()
}

/// Why there was no answer.
pub(crate) fn transport_error(error: &Error) -> Option<HttpErrorKind> {
    iter::successors(error.source(), |cause| (*cause).source())
        .find_map(|cause| cause.downcast_ref().map(HttpError::kind))
}

fn is_http(text: &str) -> bool {
    let rest = text.strip_prefix("http://").or(text.strip_prefix("https://"));
    rest.is_some_and(|rest| !rest.starts_with('/')) && url::Url::parse(text).is_ok()
}
