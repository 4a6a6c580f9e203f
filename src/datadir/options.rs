//! The options that a server is started with.

use crate::datadir::directory::ProcessMode;
use crate::error::{Error, Result};
use redoubt_protocol::CopyCount;
use redoubt_version::PostgresVersion;
use std::net::IpAddr;
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

/// A server's command-line options. They override the settings in its data directory.
#[derive(Clone, Default)]
pub(crate) struct ServerOptions {
    pub(crate) directory: PathBuf,
    pub(crate) port: Option<u16>,
    pub(crate) listen: Vec<IpAddr>,
    /// The settings given with `-c`, each as `NAME=VALUE`.
    pub(crate) settings: Vec<String>,
    /// The segment size in pages. Only for a new volume.
    pub(crate) segment_pages: Option<u64>,
    /// The number of copies of the data that a new volume gets. For an existing volume, this must match the number that
    /// it has.
    pub(crate) copies: Option<CopyCount>,
    /// The PostgreSQL version of a new volume. For an existing volume, it must match.
    pub(crate) postgres_version: Option<PostgresVersion>,
    /// Whether the cluster is to run as one process or several.
    pub(crate) mode: ProcessMode,
    pub(crate) readers: u16,
    /// Whether `--readers` was given, which distinguishes `--readers 0` from an omitted option.
    pub(crate) has_readers_option: bool,
    pub(crate) custom_endpoints: Vec<CustomEndpoint>,
    /// Whether a newly created directory gets `archive_mode = on`.
    pub(crate) enables_archiving_at_init: bool,
    /// Whether a newly created directory asks all TCP clients for a password.
    pub(crate) requires_tcp_password_at_init: bool,
    /// In a multi-machine cluster: how long a shutdown waits for sessions to end between transactions.
    pub(crate) drain_timeout: Option<Duration>,
}

/// `NAME:PORT=INSTANCE,...`: a port that routes to the listed instances, whatever their roles.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct CustomEndpoint {
    pub(crate) name: String,
    pub(crate) port: u16,
    pub(crate) instances: Vec<u16>,
}

impl FromStr for CustomEndpoint {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        let parts = text.split_once('=').and_then(|(address, list)| Some((address.split_once(':')?, list)));
        let ((name, port), instances) = parts.ok_or("expected NAME:PORT=INSTANCE,...")?;
        Ok(Self {
            name: name.to_owned(),
            port: port.parse().ok().filter(|port| *port > 0).ok_or(format!("\"{port}\" is not a port"))?,
            instances: instances.split(',').map(parse_instance).collect::<Result<_, _>>()?,
        })
    }
}

/// Parses an instance ID written as `instance-N` or `N`.
pub(crate) fn parse_instance(name: &str) -> Result<u16> {
    let number = name.strip_prefix("instance-").unwrap_or(name).parse().ok();
    let number = number.filter(|number| *number > 0);
    number.ok_or_else(|| format!("\"{name}\" is not the name of an instance").into())
}
