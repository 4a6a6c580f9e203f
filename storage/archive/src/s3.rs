//! Buckets in S3 or an S3-compatible store.

use std::collections::BTreeMap;
use std::io;
use std::sync::LazyLock;
use std::time::Duration;

use parking_lot::Mutex;
use redoubt_s3::{Client, Config, Credentials, parse_endpoint};
use tokio::runtime::Runtime;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// A bucket's settings, parsed from a URL. They contain no secrets, so they can be displayed and archived.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Bucket {
    pub(crate) name: String,
    /// The URL's query string, as written.
    pub(crate) query_string: String,
    region: Option<String>,
    endpoint: Option<String>,
    credentials: CredentialSource,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
enum CredentialSource {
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
            return Err("a bucket name may contain only letters, digits, \"-\", \".\" and \"_\"".into());
        }
        let mut bucket = Self { name: name.into(), query_string: options.into(), ..Self::default() };
        for option in options.split_terminator('&') {
            match option.split_once('=').unwrap_or((option, "")) {
                ("region", region) if is_plain(region, "-") => bucket.region = Some(region.into()),
                ("endpoint", url) if has_host(url) && parse_endpoint(url).is_some() => {
                    bucket.endpoint = parse_endpoint(url)
                }
                ("credentials", "role") => bucket.credentials = CredentialSource::Role,
                ("credentials", "file") => bucket.credentials = CredentialSource::File,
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

    /// Returns the process-wide client for this bucket.
    pub(crate) fn client(&self) -> io::Result<Client> {
        static CLIENTS: Mutex<BTreeMap<Bucket, Client>> = Mutex::new(BTreeMap::new());
        let mut clients = CLIENTS.lock();
        if !clients.contains_key(self) {
            clients.insert(self.clone(), Client::new(self.config())?);
        }
        Ok(clients[self].clone())
    }

    fn config(&self) -> Config<'_> {
        Config {
            bucket: &self.name,
            region: self.region.as_deref(),
            endpoint: self.endpoint.as_deref(),
            credentials: match self.credentials {
                CredentialSource::Environment => Credentials::Environment,
                CredentialSource::File => Credentials::File,
                CredentialSource::Role => Credentials::Role,
            },
            kms_key: None,
            request_timeout: REQUEST_TIMEOUT,
        }
    }
}

/// Returns the async runtime for S3 connections, which is started on first use.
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

/// Whether a URL has a host. A URL parser would mistake the path of `http:///x` for a host.
fn has_host(url: &str) -> bool {
    url.split_once("://").is_some_and(|(_, rest)| !rest.starts_with('/'))
}
