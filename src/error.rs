//! The binary's one error type. Its text is the line that the user sees.

use redoubt_error::PgError;
use std::io;
use std::path::PathBuf;

pub(crate) type Result<T, E = Error> = std::result::Result<T, E>;

/// Why a command or a member has failed. What a caller has to tell apart gets a variant of its own.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    /// An option, a file or the state of the cluster does not allow the request. Only a person can act on the reason.
    #[error("{0}")]
    Refused(String),
    /// The process that would answer does not run, or cannot be reached. A later attempt may succeed.
    #[error("{0}")]
    Unavailable(String),
    #[error("directory \"{}\" holds no cluster", .0.display())]
    NoCluster(PathBuf),
    #[error("directory \"{}\" is in use by another server", .0.display())]
    InUse(PathBuf),
    #[error("{0} was removed from the cluster; join with a new directory")]
    Removed(String),
    #[error("could not start threads: {0}")]
    Threads(io::Error),
    /// See [`Context`].
    #[error("{context}: {source}")]
    Context { context: String, source: Box<Error> },
    #[error("{}", .0.message())]
    Engine(#[from] PgError),
    #[error(transparent)]
    Archive(#[from] redoubt_archive::ArchiveError),
    #[error(transparent)]
    Embedded(#[from] redoubt_embedded::ClusterError),
    #[error(transparent)]
    Etcd(#[from] redoubt_etcd::SetupError),
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    #[error(transparent)]
    Key(#[from] redoubt_crypto::KeyError),
    #[error(transparent)]
    Lock(#[from] redoubt_io::LockError),
    #[error(transparent)]
    Metadata(#[from] redoubt_client::MetadataError),
    #[error(transparent)]
    Open(#[from] redoubt_client::OpenError),
    #[error(transparent)]
    Quic(#[from] redoubt_quic::QuicError),
    #[error(transparent)]
    Random(#[from] getrandom::Error),
    #[error(transparent)]
    Shard(#[from] redoubt_node::ShardError),
    #[error(transparent)]
    Volume(#[from] redoubt_client::VolumeError),
}

/// Parsers give their reasons as text.
impl From<String> for Error {
    fn from(reason: String) -> Self {
        Self::Refused(reason)
    }
}

impl From<&str> for Error {
    fn from(reason: &str) -> Self {
        Self::Refused(reason.into())
    }
}

/// Says what was being done when an error arose, and keeps the error as the source.
pub(crate) trait Context<T> {
    fn context(self, context: impl ToString) -> Result<T>;
}

impl<T, E: Into<Error>> Context<T> for Result<T, E> {
    fn context(self, context: impl ToString) -> Result<T> {
        self.map_err(|error| Error::Context { context: context.to_string(), source: Box::new(error.into()) })
    }
}
