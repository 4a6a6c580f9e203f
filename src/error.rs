//! The binary's single error type. Its text is the message that the user sees.

use redoubt_archive::{ArchiveError, PgLsn};
use redoubt_client::{MetadataError, OpenError};
use redoubt_error::PgError;
use redoubt_page::Lsn;
use serde::{Deserialize, Serialize};
use std::io;
use std::path::{Path, PathBuf};

pub(crate) type Result<T, E = Error> = std::result::Result<T, E>;

/// Why a command or a member has failed. Cases that callers must distinguish have their own variants.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    /// The request is not allowed by an option, a file or the state of the cluster. The string is a message for the
    /// user, and code should not match on it.
    #[error("{0}")]
    Rejected(String),
    /// The process that would handle the request is not running or is unreachable. A later attempt may succeed.
    #[error("{0}")]
    Unavailable(String),
    /// The process is running, but a request to it has timed out.
    #[error("{0} does not answer; its process hangs or is suspended")]
    NoResponse(&'static str),
    #[error("{}", not_running_message(name, directory, source))]
    NotRunning { name: &'static str, directory: PathBuf, source: io::Error },
    #[error("directory \"{}\" holds no cluster", .0.display())]
    NoCluster(PathBuf),
    #[error("directory \"{}\" is in use by another server", .0.display())]
    InUse(PathBuf),
    #[error("{member} is running already{}", .pid.map(|pid| format!(" (PID {pid})")).unwrap_or_default())]
    AlreadyRunning { member: String, pid: Option<u32> },
    #[error("{member} is running already at {address}; this directory or that one is a copy")]
    DuplicateMember { member: String, address: std::net::SocketAddr },
    #[error("{0} was removed from the cluster; join with a new directory")]
    MemberRemoved(String),
    #[error("the token has expired; redoubt cluster token prints a new one")]
    TokenExpired,
    #[error("the token was revoked; redoubt cluster token prints a new one")]
    TokenRevoked,
    #[error("directory \"{}\" belongs to another cluster", .0.display())]
    BelongsToOtherCluster(PathBuf),
    #[error("the cluster is not encrypted, but a master key is set")]
    UnexpectedMasterKey,
    #[error(
        "the cluster is encrypted with master key {0}; it must be the first key in REDOUBT_KEY_FILE or REDOUBT_KEY_COMMAND"
    )]
    WrongMasterKey(String),
    #[error("--advertise: \"{0}\" does not resolve to an address at which other machines can reach this one")]
    UnresolvedHost(String),
    #[error("a failover is in progress")]
    FailoverUnderWay,
    #[error("there is no reader to fail over to")]
    NoReaderToPromote,
    #[error(
        "the new binary has {installed}, and the cluster {running}; an upgrade under load works only from the \
         previous release, so stop all members, and start them with the new binary"
    )]
    IncompatibleFormats { installed: String, running: String },
    /// A standby may be missing commits of its primary, for the wrapped reason.
    #[error("{0}; --allow-data-loss promotes with the log received so far")]
    MayLoseData(Box<Error>),
    /// A backtrack was interrupted, so the volume has pages from two points in time. `origin` is the LSN at which it
    /// was last consistent.
    #[error("the backtrack is unfinished; run it again, or undo it with --lsn {}: {source}", PgLsn(*origin))]
    BacktrackUnfinished { origin: Lsn, source: Box<Error> },
    #[error("archive \"{0}\" is damaged")]
    ArchiveDamaged(String),
    #[error("the check has found damage")]
    DataDamaged,
    #[error(transparent)]
    Remote(#[from] RemoteError),
    #[error("could not start threads: {0}")]
    ThreadSpawn(io::Error),
    /// An error with a description of what was being done. See [`Context`].
    #[error("{context}: {source}")]
    Context { context: String, source: Box<Error> },
    #[error("{}", .0.message())]
    Engine(#[from] PgError),
    #[error(transparent)]
    Archive(#[from] ArchiveError),
    #[error(transparent)]
    Embedded(#[from] redoubt_embedded::ClusterError),
    #[error(transparent)]
    StoreSetup(#[from] redoubt_metadata::SetupError),
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    #[error(transparent)]
    Key(#[from] redoubt_crypto::KeyError),
    #[error(transparent)]
    Lock(#[from] redoubt_io::LockError),
    #[error(transparent)]
    Metadata(#[from] MetadataError),
    #[error(transparent)]
    Open(#[from] OpenError),
    #[error(transparent)]
    Quic(#[from] redoubt_quic::QuicError),
    #[error(transparent)]
    Random(#[from] getrandom::Error),
    #[error(transparent)]
    Shard(#[from] redoubt_node::ShardError),
    #[error(transparent)]
    Volume(#[from] redoubt_client::VolumeError),
}

/// The category of an error, which indicates how to react to it. The numbers are the exit codes of
/// `--detailed-exit-codes`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum ErrorClass {
    Unavailable = 10,
    NoCluster = 11,
    InUse = 12,
    NotAdmitted = 13,
    NeedsStop = 14,
    MayLoseData = 15,
    Damaged = 16,
    #[serde(other)]
    Other = 1,
}

/// An error in the serialisable form that is sent between processes.
#[derive(Debug, Serialize, Deserialize, thiserror::Error)]
#[serde(untagged)]
pub(crate) enum RemoteError {
    #[error("{message}")]
    Classified { class: ErrorClass, message: String },
    /// An error of the class [`ErrorClass::Other`].
    #[error("{0}")]
    Other(String),
}

impl Error {
    pub(crate) fn no_server_running(directory: &Path) -> Self {
        Self::Unavailable(format!("no server is running in \"{}\"", directory.display()))
    }

    /// Returns the error for a request to `process` that failed after connecting, or timed out.
    pub(crate) fn request_failed(process: &'static str, error: &io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut => Self::NoResponse(process),
            _ => Self::Unavailable(format!("{process} did not answer: {error}")),
        }
    }

    /// Returns the error for a failure to connect to the socket of `name`.
    pub(crate) fn connect_failed(name: &'static str, directory: &Path, source: io::Error) -> Self {
        match source.kind() {
            io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut => Self::NoResponse("the server"),
            _ => Self::NotRunning { name, directory: directory.into(), source },
        }
    }

    /// Returns the underlying error, without any context wrappers.
    pub(crate) fn cause(&self) -> &Self {
        match self {
            Self::Context { source, .. } => source.cause(),
            other => other,
        }
    }

    pub(crate) fn class(&self) -> ErrorClass {
        match self.cause() {
            Self::Remote(RemoteError::Classified { class, .. }) => *class,
            Self::Unavailable(_)
            | Self::FailoverUnderWay
            | Self::NoResponse(_)
            | Self::NotRunning { .. }
            | Self::NoReaderToPromote
            | Self::UnresolvedHost(_)
            | Self::Archive(ArchiveError::Store { .. })
            | Self::Metadata(MetadataError::Failed(_))
            | Self::Open(OpenError::Unavailable(_)) => ErrorClass::Unavailable,
            Self::BacktrackUnfinished { source, .. } => source.class(),
            Self::NoCluster(_) => ErrorClass::NoCluster,
            Self::InUse(_)
            | Self::DuplicateMember { .. }
            | Self::AlreadyRunning { .. }
            | Self::Lock(redoubt_io::LockError::Held { .. }) => ErrorClass::InUse,
            Self::MemberRemoved(_)
            | Self::TokenExpired
            | Self::TokenRevoked
            | Self::BelongsToOtherCluster(_)
            | Self::UnexpectedMasterKey
            | Self::WrongMasterKey(_) => ErrorClass::NotAdmitted,
            Self::IncompatibleFormats { .. } => ErrorClass::NeedsStop,
            Self::MayLoseData(_) => ErrorClass::MayLoseData,
            Self::ArchiveDamaged(_)
            | Self::DataDamaged
            | Self::Archive(ArchiveError::Damaged { .. } | ArchiveError::Inconsistent(_))
            | Self::Metadata(MetadataError::Damaged(_)) => ErrorClass::Damaged,
            _ => ErrorClass::Other,
        }
    }
}

impl From<Error> for RemoteError {
    fn from(error: Error) -> Self {
        match (error.class(), error.to_string()) {
            (ErrorClass::Other, message) => Self::Other(message),
            (class, message) => Self::Classified { class, message },
        }
    }
}

/// Converts a string into an error, because parsers report their errors as strings.
impl From<String> for Error {
    fn from(reason: String) -> Self {
        Self::Rejected(reason)
    }
}

impl From<&str> for Error {
    fn from(reason: &str) -> Self {
        Self::Rejected(reason.into())
    }
}

/// Adds a description of what was being done when an error occurred, and keeps the error as the source.
pub(crate) trait Context<T> {
    fn context(self, context: impl ToString) -> Result<T>;
}

impl<T, E: Into<Error>> Context<T> for Result<T, E> {
    fn context(self, context: impl ToString) -> Result<T> {
        self.map_err(|error| Error::Context { context: context.to_string(), source: Box::new(error.into()) })
    }
}

/// Formats the message for a failed connection. A missing or stale socket only means that its process is not running.
fn not_running_message(name: &str, directory: &Path, source: &io::Error) -> String {
    let directory = directory.display();
    match source.kind() {
        io::ErrorKind::NotFound | io::ErrorKind::ConnectionRefused => {
            format!("no {name} is running in \"{directory}\"")
        }
        _ => format!("no {name} answers in \"{directory}\": {source}"),
    }
}
