//! A bucket of S3, or of a store that speaks its protocol.

mod credentials;

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey, Checksum};
use object_store::{ClientOptions, RetryConfig, StaticCredentialProvider};
use parking_lot::Mutex;
use tokio::runtime::Runtime;

/// Enough for a busy store's passing errors. The archiver tries again by itself, and long jobs do in `store/retrying.rs`.
const RETRIES: usize = 4;
const RETRY_LIMIT: Duration = Duration::from_secs(10);

/// What a URL says of a bucket. It holds no secret, so that it can be shown and archived.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Bucket {
    pub(crate) name: String,
    /// As they were written.
    pub(crate) options: String,
    region: Option<String>,
    endpoint: Option<String>,
    credentials: Credentials,
    omits_checksums: bool,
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
                ("checksums", "off") => bucket.omits_checksums = true,
                (key, _) => {
                    return Err(format!(
                        "invalid option \"{key}\"; expected region=NAME, endpoint=http[s]://HOST[:PORT], credentials=role, credentials=file or checksums=off"
                    ));
                }
            }
        }
        if bucket.region.is_none() && bucket.endpoint.is_none() {
            return Err("an s3:// location needs ?region=NAME or ?endpoint=URL".into());
        }
        Ok(bucket)
    }

    /// The process has one client, and so one pool of connections, for each bucket.
    pub(crate) fn client(&self) -> io::Result<Arc<AmazonS3>> {
        static CLIENTS: Mutex<BTreeMap<Bucket, Arc<AmazonS3>>> = Mutex::new(BTreeMap::new());
        let mut clients = CLIENTS.lock();
        if !clients.contains_key(self) {
            clients.insert(self.clone(), Arc::new(self.builder()?.build()?));
        }
        Ok(clients[self].clone())
    }

    fn builder(&self) -> io::Result<AmazonS3Builder> {
        // A builder without credentials would ask the machine's metadata service, which only `credentials=role` may do.
        let builder = match self.credentials {
            Credentials::Role => AmazonS3Builder::from_env(),
            Credentials::File => {
                AmazonS3Builder::new().with_credentials(Arc::new(credentials::Profile::from_environment()?))
            }
            Credentials::Environment => AmazonS3Builder::new()
                .with_credentials(Arc::new(StaticCredentialProvider::new(credentials::in_environment()?))),
        };
        // A bucket with Object Lock takes no upload without one.
        let builder =
            if self.omits_checksums { builder } else { builder.with_checksum_algorithm(Checksum::SHA256) };
        let is_plain_http = self.endpoint.as_ref().is_some_and(|url| url.starts_with("http://"));
        let builder = builder
            .with_bucket_name(&self.name)
            .with_client_options(ClientOptions::new().with_allow_http(is_plain_http))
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

fn is_http(text: &str) -> bool {
    let rest = text.strip_prefix("http://").or(text.strip_prefix("https://"));
    rest.is_some_and(|rest| !rest.starts_with('/')) && url::Url::parse(text).is_ok()
}
