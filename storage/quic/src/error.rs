//! Errors in communication between cluster members.

use std::io;
use std::path::PathBuf;

use redoubt_protocol::DecodeError;

/// An error in setting up communication between members.
#[derive(Debug, thiserror::Error)]
pub enum QuicError {
    /// A certificate or key cannot be read or written.
    #[error("\"{}\": {source}", path.display())]
    File {
        /// The path of the certificate or key file.
        path: PathBuf,
        /// The underlying I/O error.
        source: io::Error,
    },
    /// A certificate or key is invalid.
    #[error("certificates: {0}")]
    Certificates(String),
    /// The socket cannot be opened.
    #[error("could not listen on {address}: {source}")]
    Listen {
        /// The address on which the socket was to listen.
        address: std::net::SocketAddr,
        /// The underlying I/O error.
        source: io::Error,
    },
    /// A thread or socket could not be created.
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// The reason why a connection ended. The member that had opened the connection then reconnects.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LinkError {
    #[error(transparent)]
    Connect(#[from] quinn_proto::ConnectError),
    #[error(transparent)]
    Connection(#[from] quinn_proto::ConnectionError),
    #[error("the connection was meant for this node before its restart")]
    NodeRestarted,
    #[error("it does not speak the protocol: {0}")]
    Decode(#[from] DecodeError),
    #[error("the peer's identity is wrong: {0}")]
    WrongIdentity(&'static str),
    #[error("protocol violation: {0}")]
    ProtocolViolation(&'static str),
    #[error("it closed the connection")]
    Closed,
}
